"""The life of one release of the chart, from its first install to the loss of all its data."""

import base64
import json
import re
import shutil
import time
from collections.abc import Sequence

from harness.kubernetes import client
from harness.kubernetes.client import DAEMONS, is_ready, output, wait
from harness.kubernetes.trial import CHART, GENERATED, Trial
from harness.script import ROOT, expect

SERVERS = "majorityd-redis"
# No registry has it.
MISSING_IMAGE = "missing.invalid/redis:0"
# Seconds in which a controller or a hook would have done what it must not do.
OBSERVATION = 15
# On a cluster that enforces network policies, the pod `scraper` needs this.
VALUES = {"metrics": {"from": [{"podSelector": {"matchLabels": {"app.kubernetes.io/name": "scraper"}}}]}}
# `helm template` generates nothing, so it needs these values.
FOR_TEMPLATE = {
    "password": {"secret": "majorityd-password"},
    "tls": {"secret": "majorityd-credentials"},
    "settings": {"access": {"allow_anyone": True}},
}


def run(trial: Trial) -> Sequence[str]:
    with trial.step("install"):
        install(trial)
    trial.verify_through_service(GENERATED)
    trial.verify_through_sidecar()
    for title, action in [
        ("change nothing", observe),
        ("roll the daemons", roll_daemons),
        ("roll the servers", roll_servers),
        ("roll the servers with one of them down", roll_with_one_down),
        ("roll the servers while daemons refuse one", roll_with_one_refused),
        ("roll out a broken image, and go back", roll_broken_image),
        ("delete a server's volume", delete_volume),
        ("change the password", change_password),
        # Before the long leases of the next step, which a recovery would have to wait for.
        ("stop two servers, and start them again", lose_quorum),
        ("delete a pod that holds a lock and an item", delete_holder),
        ("run the example, and let its Job finish", run_example),
        ("the same with the example in plain YAML", run_plain_example),
        ("scrape the metrics", scrape),
        ("try to change the number of servers", change_count),
    ]:
        with trial.step(title):
            action(trial)
    lines = trial.finish()
    with trial.step("lose all volumes, then upgrade, roll back and sync"):
        lose_all_volumes(trial)
    with trial.step("install again, over each kind of remains"):
        reinstall(trial)
    return [*lines, *trial.finish()]


def install(trial: Trial) -> None:
    notes = trial.deploy("install", VALUES, "--wait")
    trial.wait_for_pods(SERVERS, 3)
    trial.majorityd(DAEMONS, "lock", "first", "--", "majorityd", "--version")
    trial.expect_passwords(SERVERS)
    trial.expect_refusal("majorityd-client")
    fetch = "\n".join(line for line in notes.splitlines() if "get secret" in line)
    client.run("sh", "-euc", f"cd {trial.folder}\n{fetch}", env=trial.environment)
    for name, content in files_of(trial, "majorityd-client").items():
        expect((trial.folder / name).read_text() == content, f"the notes do not fetch {name}:\n{notes}")
        expect(content not in notes, f"the notes show {name}")


def files_of(trial: Trial, secret: str) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in trial.get(f"secret/{secret}")["data"].items()}


def generated(trial: Trial) -> list[dict[str, str]]:
    return [files_of(trial, f"majorityd-{name}") for name in ("password", "credentials", "client")]


def observe(_: Trial) -> None:
    time.sleep(OBSERVATION)


def upgrade(trial: Trial, **values: object) -> None:
    trial.deploy("upgrade", values, "--reuse-values")


def roll_daemons(trial: Trial) -> None:
    secrets, daemons = generated(trial), trial.uids("majorityd")
    upgrade(trial, settings={"queues": {"payload_bytes_max": 2_000_000}})
    trial.wait_for_daemons()
    expect(not daemons & trial.uids("majorityd"), "new settings have not replaced the daemons")
    expect(generated(trial) == secrets, "the upgrade has changed a generated Secret")
    expect(not trial.roll(SERVERS), "settings of the daemons have restarted servers")


def roll_servers(trial: Trial) -> None:
    upgrade(trial, servers={"maxmemory": "400mb"})
    expect(len(trial.roll(SERVERS)) == 3, "not every server was restarted once")
    for pod in trial.pods(SERVERS):
        answer = trial.kubectl("exec", pod, "--", "redis-cli", "config", "get", "maxmemory")
        expect(str(400 << 20) in answer, f"{pod} has old settings: {answer}")


def roll_with_one_down(trial: Trial) -> None:
    broken = f"{SERVERS}-1"
    trial.kubectl("set", "image", f"pod/{broken}", f"redis={MISSING_IMAGE}")
    wait(lambda: not is_ready(trial.get(f"pod/{broken}")), f"{broken} is down")
    before = trial.uids(SERVERS)
    upgrade(trial, servers={"maxmemory": "300mb"})
    observe(trial)
    expect(trial.uids(SERVERS) == before, "the upgrade has restarted a server while another one was down")
    order = trial.roll(SERVERS)
    expect(len(order) == 3 and order[0] == broken, f"{broken} had to go first: {order}")


def roll_with_one_refused(trial: Trial) -> None:
    """Daemons refuse a server that may evict keys, but its pod stays ready."""
    refused = f"{SERVERS}-2"
    trial.kubectl("exec", refused, "--", "redis-cli", "config", "set", "maxmemory-policy", "allkeys-lru")
    order = trial.roll(SERVERS, "--all")
    expect(len(order) == 3 and order[0] == refused, f"{refused} had to go first: {order}")


def roll_broken_image(trial: Trial) -> None:
    upgrade(trial, servers={"image": MISSING_IMAGE})
    broken = trial.roll(SERVERS, f"--timeout={2 * OBSERVATION}", check=False)
    expect(len(broken) == 1, f"the broken image has reached {broken}")
    trial.helm("rollback", "majorityd")
    expect(trial.roll(SERVERS) == broken, "the rollback had to restart only the broken server")


def delete_volume(trial: Trial) -> None:
    pod = f"{SERVERS}-2"
    before = trial.get(f"pvc/data-{pod}")["spec"]["volumeName"]
    trial.kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
    trial.kubectl("delete", "pod", pod)
    trial.wait_for_pods(SERVERS, 3)
    trial.wait_until_healthy()
    expect(trial.get(f"pvc/data-{pod}")["spec"]["volumeName"] != before, f"{pod} still has its volume")


def change_password(trial: Trial) -> None:
    trial.change_password(SERVERS, "password", [*trial.pods("majorityd"), "verify-sidecar"])
    secrets = generated(trial)
    trial.helm("rollback", "majorityd", "1")
    trial.wait_for_daemons()
    expect(generated(trial) == secrets, "a rollback has changed a generated Secret")


def delete_holder(trial: Trial) -> None:
    """The work on the item lasts until the lock `gate` is free. No lease expires during this step."""

    def call(*words: str) -> str:
        return trial.majorityd(DAEMONS, *words, "--output=json").stdout

    def is_stopping() -> bool:
        return "waiting for" in trial.kubectl("logs", "holder", "--container=application")

    trial.majorityd(DAEMONS, "lock", "gate", "--ttl=5m", "--min-hold=5m", "--", "majorityd", "--version")
    call("queue", "put", "work", "payload", "--id=item")
    work = ["majorityd", "lock", "gate", "--wait=5m", "--", "majorityd", "--version"]
    worker = ["majorityd", "queue", "work", "work", "--ttl=5m", "--", *work]
    trial.apply(trial.with_sidecar(trial.pod("holder", ["lock", "held", "--ttl=5m", "--", *worker])))
    wait(lambda: "LEASED" in call("queue", "item", "work", "item"), "the pod has the item")
    # The kubelet shows no logs of a container that it has not seen running yet.
    trial.wait_for_pods("holder", 1)
    trial.kubectl("delete", "pod", "holder", "--wait=false")
    wait(is_stopping, "the application has got SIGTERM")
    observe(trial)
    token = re.findall(r'"fencingToken": *"(\d+)"', call("lock", "get", "gate"))[0]
    call("lock", "release", "gate", f"--fencing-token={token}")
    wait(lambda: not trial.pods("holder"), "the pod is gone")
    item = json.loads(call("queue", "item", "work", "item"))
    expect("DONE" in json.dumps(item), f"the application could not ack its item: {item}")
    trial.majorityd(DAEMONS, "lock", "held", "--", "majorityd", "--version")


def run_example(trial: Trial) -> None:
    # In a copy, because Helm writes the dependency into the chart.
    example = shutil.copytree(CHART.parent, trial.folder / "helm") / "example"
    trial.helm("dependency", "update", "--skip-refresh", example)
    trial.helm("install", "example", example, f"--set=sidecar.image={trial.images.majorityd}")
    trial.wait_for_job("example-report-1")
    expect(trial.majorityd(DAEMONS, "kv", "get", "example/report").stdout.strip() == "done", "the Job wrote no key")
    trial.wait_for_pods("example", 2)
    wait(lambda: "example-" in trial.majorityd(DAEMONS, "lock", "ls").stdout, "a pod of the example leads")
    trial.helm("uninstall", "example", "--wait")


def run_plain_example(trial: Trial) -> None:
    """As docs/reference/kubernetes.md describes it."""
    text = (ROOT / "deploy/kubernetes/sidecar/example.yaml").read_text()
    text = text.replace("image: majorityd", f"image: {trial.images.majorityd}")
    patch = trial.get("configmap/majorityd-sidecar")["data"]["patch.yaml"]
    patched = trial.kubectl("patch", "--local", "--filename=-", f"--patch={patch}", "--output=json", stdin=text)
    trial.kubectl("apply", "--filename=-", stdin=patched)
    trial.wait_for_job("report")
    wait(lambda: "plain/leader" in trial.majorityd(DAEMONS, "lock", "ls").stdout, "a pod of the example leads")
    trial.kubectl("delete", "--filename=-", "--cascade=foreground", stdin=text)


def scrape(trial: Trial) -> None:
    """Takes the way of a ServiceMonitor: from another pod to each address of the Service for metrics."""
    pod = trial.pod("scraper", ["sleep", "1h"])
    pod["spec"]["containers"][0]["image"] = trial.images.redis
    pod["spec"]["terminationGracePeriodSeconds"] = 1
    trial.apply(pod)
    trial.wait_for_pods("scraper", 1)
    (found,) = trial.list("endpointslices", "--selector=kubernetes.io/service-name=majorityd-metrics")
    expect(len(found["endpoints"]) == 2, f"the Service for metrics lacks a daemon: {found}")
    port = found["ports"][0]["port"]

    def get(host: str, path: str, header: str = "") -> str:
        request = f"GET {path} HTTP/1.1\r\nHost: {host}:{port}\r\n{header}Connection: close\r\n\r\n"
        send = f"exec 3<>/dev/tcp/{host}/{port}; cat >&3; cat <&3"
        return trial.kubectl("exec", "--stdin", "scraper", "--", "bash", "-c", send, stdin=request)

    trial.majorityd(DAEMONS, "queue", "put", "scraped", "private payload", "--id=item")
    bearer = f"Authorization: Bearer {files_of(trial, 'majorityd-credentials')['prometheus.token']}\r\n"

    def wait_for_queue(host: str) -> None:
        wait(lambda: 'queue="scraped"' in get(host, "/metrics", bearer), f"{host} shows Prometheus the queue")

    for host in (endpoint["addresses"][0] for endpoint in found["endpoints"]):
        answer = get(host, "/metrics")
        expect("majorityd_cluster_serves 1" in answer, f"{host} has no metrics: {answer[:500]}")
        wait_for_queue(host)
        expect("private payload" not in get(host, "/queue?name=scraped&id=item"), f"{host} shows a payload to anyone")
    trial.kubectl("delete", "pod", "scraper")


def change_count(trial: Trial) -> None:
    five = {**FOR_TEMPLATE, "servers": {"count": 5}}
    done = trial.release("upgrade", five)
    expect(done.returncode and "the cluster has 3 servers" in done.stderr, f"Helm has not refused:\n{output(done)}")
    manifest = trial.release("template", five, "--show-only=templates/redis.yaml").stdout
    done = trial.run("kubectl", "apply", "--dry-run=server", "--filename=-", stdin=manifest, check=False)
    expect(done.returncode and "Forbidden" in done.stderr, f"Kubernetes has not refused:\n{output(done)}")


def lose_quorum(trial: Trial) -> None:
    trial.kubectl("scale", f"statefulset/{SERVERS}", "--replicas=1")
    wait(lambda: len(trial.pods(SERVERS)) == 1, "two servers are gone")
    observe(trial)
    expect(all(map(is_ready, trial.pods("majorityd").values())), "daemons have left the Service")
    for pod in "verify-service", "verify-sidecar":
        answer = output(trial.majorityd(pod, "kv", "get", "any", "--output=json", check=False))
        expect("NO_QUORUM" in answer, f"{pod} has not heard NO_QUORUM: {answer}")
    trial.kubectl("scale", f"statefulset/{SERVERS}", "--replicas=3")
    trial.wait_until_healthy()


def expect_no_locks(trial: Trial, when: str) -> None:
    trial.wait_for_daemons()
    observe(trial)
    expect(not trial.list("jobs"), f"{when}, there is a Job")
    done = trial.majorityd(DAEMONS, "lock", "early", "--", "majorityd", "--version", check=False)
    status = output(trial.majorityd(DAEMONS, "status", check=False))
    expect(done.returncode and "all servers are empty" in status, f"{when}, there is a cluster:\n{status}")


def lose_all_volumes(trial: Trial) -> None:
    trial.kubectl("scale", f"statefulset/{SERVERS}", "--replicas=0")
    trial.kubectl("delete", "pvc", "--all")
    trial.kubectl("scale", f"statefulset/{SERVERS}", "--replicas=3")
    wait(lambda: "all servers are empty" in output(trial.majorityd(DAEMONS, "status", check=False)), "servers answer")
    expect_no_locks(trial, "after the loss")
    upgrade(trial, settings={"log": {"format": "text"}})
    expect_no_locks(trial, "after an upgrade")
    trial.helm("rollback", "majorityd", "1")
    expect_no_locks(trial, "after a rollback")
    manifest = trial.release("template", FOR_TEMPLATE, "--skip-tests").stdout
    trial.kubectl("apply", "--filename=-", stdin=manifest)
    expect_no_locks(trial, "after a sync")


def reinstall(trial: Trial) -> None:
    def expect_reason(reason: str) -> None:
        plan = trial.deploy("install", VALUES, "--dry-run=server")
        expect("kind: Job" not in plan and reason in plan, f"an install would bootstrap, or not say {reason!r}")

    trial.apply(trial.with_sidecar(trial.pod("survivor", ["status", "--wait=1h"])))
    trial.wait_for_pods("survivor", 1)
    secrets = generated(trial)
    trial.helm("uninstall", "majorityd", "--wait")
    wait(lambda: not trial.pods("majorityd"), "the daemons are gone")
    expect_reason("shows an earlier install")
    trial.kubectl("delete", "configmap", "majorityd-installed")
    expect_reason("have volumes from an earlier install")
    trial.kubectl("delete", "pvc", "--all")
    expect_reason("survivor may have used an earlier cluster")
    trial.deploy("install", VALUES, "--wait")
    expect(generated(trial) == secrets, "a new install has changed a generated Secret")
    expect_no_locks(trial, "after a new install")
    trial.majorityd(DAEMONS, "cluster", "bootstrap")
    trial.wait_until_healthy()
