"""The chart in a namespace with a quota and the policy `restricted`, as a user that no image knows."""

import json
from collections.abc import Sequence

from harness.kubernetes.client import DAEMONS, Resource, output, wait
from harness.kubernetes.trial import RESOURCES, Trial
from harness.script import ROOT, expect

# Kubernetes refuses a container that lacks one of these four.
QUOTA = {"requests.cpu": "4", "requests.memory": "4Gi", "limits.cpu": "20", "limits.memory": "16Gi"}
APPLICATION = {**RESOURCES, "limits": {"cpu": "1", "memory": "512Mi"}}
SIDECAR_MEMORY = "64Mi"
# OpenShift would add such ids to each pod.
PODS = {"resources": {"limits": {"cpu": "1"}}, "podSecurityContext": {"runAsUser": 1000660000, "fsGroup": 1000660000}}
VALUES = {
    "openshift": True,
    "daemons": PODS,
    "servers": PODS,
    "sidecar": {"resources": {"limits": {"memory": SIDECAR_MEMORY}}},
    # The daemons then listen on [::], also in a cluster that has only IPv4.
    "service": {"ipFamilyPolicy": "PreferDualStack"},
}
# For `majorityd bench`. The values of the first one are more than the sidecar's memory.
LOADS = ["set --names=1000 --payload=100000", "get --payload=100000", "queue --payload=100000", "locks --names=1000000"]


def run(trial: Trial) -> Sequence[str]:
    for title, action in [
        ("install under a quota, as an arbitrary user", install),
        ("give a CronJob a sidecar", create_cronjob),
        # Meanwhile, the minute of the CronJob comes.
        ("helm test", helm_test),
        ("let a Job of the CronJob finish", finish_cronjob),
        ("upgrade with a wrong setting", upgrade_wrongly),
        (f"put load on a sidecar with {SIDECAR_MEMORY}", load_sidecar),
    ]:
        with trial.step(title):
            action(trial)
    return trial.finish()


def install(trial: Trial) -> None:
    """The namespace of every trial has the policy already."""
    trial.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "all"}, "spec": {"hard": QUOTA}})
    wait(lambda: trial.get("resourcequota/all").get("status", {}).get("used"), "Kubernetes has seen the quota")
    unlimited, unrestricted = trial.pod("unlimited", ["--version"]), trial.pod("unrestricted", ["--version"])
    unrestricted["spec"]["containers"][0] |= {"resources": APPLICATION, "securityContext": {}}
    for pod, reason in (unlimited, "must specify limits.cpu"), (unrestricted, "violates PodSecurity"):
        done = trial.run("kubectl", "create", "--dry-run=server", "--filename=-", stdin=json.dumps(pod), check=False)
        expect(done.returncode and reason in done.stderr, f"Kubernetes has not said {reason!r}:\n{output(done)}")
    trial.deploy("install", VALUES, "--wait")
    trial.wait_for_pods("majorityd-redis", 3)
    trial.wait_until_healthy()


def create_cronjob(trial: Trial) -> None:
    """As docs/reference/kubernetes.md describes it, but for every minute."""
    text = (ROOT / "deploy/kubernetes/sidecar/cronjob.yaml").read_text()
    patch = trial.get("configmap/majorityd-sidecar")["data"]["cronjob-patch.yaml"]
    words = ["patch", "--local", "--filename=-", f"--patch={patch}", "--output=json"]
    cronjob: Resource = json.loads(trial.kubectl(*words, stdin=text))
    cronjob["spec"] |= {"schedule": "* * * * *", "concurrencyPolicy": "Forbid"}
    (container,) = cronjob["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    container |= {"image": trial.images.majorityd, "resources": APPLICATION}
    trial.apply(cronjob)


def helm_test(trial: Trial) -> None:
    log = trial.helm("test", "majorityd", "--logs", "--timeout=10m")
    expect("HELD: all" in log, f"helm test has not verified the guarantees:\n{log}")


def finish_cronjob(trial: Trial) -> None:
    wait(lambda: trial.get("cronjob/nightly").get("status", {}).get("lastSuccessfulTime"), "a Job is complete")
    expect(trial.majorityd(DAEMONS, "kv", "get", "plain/nightly").stdout.strip() == "done", "the Job wrote no key")
    trial.kubectl("delete", "cronjob", "nightly")


def upgrade_wrongly(trial: Trial) -> None:
    def state() -> object:
        return trial.helm("history", "majorityd"), [found.get("data") for found in trial.list("configmaps")]

    before = state()
    for name, value in ("ttl_maxx", "1m"), ("ttl_max", "5 minuets"):
        done = trial.release("upgrade", {"settings": {"locks": {name: value}}}, "--reuse-values")
        expect(done.returncode and name in done.stderr, f"Helm has not refused {name} = {value}:\n{output(done)}")
    expect(state() == before, "a refused upgrade has changed the release or a ConfigMap")


def load_sidecar(trial: Trial) -> None:
    """The application holds a lock meanwhile. It would end if it lost that lock."""

    def sidecar_id() -> str:
        """A restart changes it at once, but the status of the pod only seconds later."""
        done = trial.majorityd("holder", "status", "--output=json", check=False)
        expect(done.stdout, f"the sidecar does not answer:\n{output(done)}")
        return str(json.loads(done.stdout)["status"]["daemon"]["proposerId"])

    pod = trial.pod("holder", ["lock", "held", "--wait=1m"])
    pod["spec"]["containers"][0]["resources"] = APPLICATION
    trial.apply(trial.with_sidecar(pod))
    trial.wait_for_pods("holder", 1)
    (sidecar,) = trial.get("pod/holder")["spec"]["initContainers"]
    expect(sidecar["resources"]["limits"]["memory"] == SIDECAR_MEMORY, f"the sidecar has {sidecar['resources']}")
    wait(lambda: "held" in trial.majorityd(DAEMONS, "lock", "ls").stdout.split(), "the pod holds its lock")
    before = sidecar_id()
    for load in LOADS:
        done = trial.majorityd("holder", "bench", *load.split(), "--duration=10s", "--output=json", check=False)
        expect(sidecar_id() == before, f"the sidecar has restarted under the load `{load}`")
        expect(done.returncode == 0, f"the load `{load}` has failed:\n{output(done)}")
        print(f"  {load}: {json.loads(done.stdout)['per_second']:.0f} per second", flush=True)
    expect(trial.get("pod/holder")["status"]["phase"] == "Running", "the application has lost its lock")
