"""The manifests for Kustomize, from their first install to a new password."""

import hashlib
import json
import secrets
import shutil
from collections.abc import Sequence
from pathlib import Path

from harness.kubernetes.client import DAEMONS, wait
from harness.kubernetes.trial import RESOURCES, Trial
from harness.script import ROOT, expect

RULES = """
[[identity]]
name = "tester"
token_sha256 = ["{digest}"]
[[identity.grants]]
services = ["cluster", "locks", "queues", "keys"]
prefixes = [""]
rights = ["read", "use", "force", "admin"]
"""
# What a client mounts.
CREDENTIALS = {"majorityd-tls": {"MAJORITYD_TLS_CA": "ca.crt"}, "example-token": {"MAJORITYD_TOKEN_FILE": "token"}}


def run(trial: Trial) -> Sequence[str]:
    manifests = copy(trial)
    with trial.step("create the Secrets, and apply the manifests"):
        trial.create_certificates()
        create_rules(trial)
        install(trial, manifests, trial.images.majorityd)
        trial.expect_refusal("majorityd-tls")
    trial.verify_through_service(CREDENTIALS)
    patch = (manifests / "sidecar/patch.yaml").read_text()
    # Without its kind and name, and with the image, which Kustomize would set.
    patch = patch[patch.index("spec:") :].replace("image: majorityd", f"image: {trial.images.majorityd}")
    trial.verify_through_sidecar(patch)
    with trial.step("run the example with sidecars"):
        run_example(trial, manifests)
    with trial.step("change the password"):
        trial.expect_passwords("redis")
        trial.change_password("redis", "token", [*trial.pods("majorityd"), "verify-sidecar"])
    with trial.step("apply the manifests again"):
        password = trial.get("secret/majorityd-password")["data"]
        apply(trial, manifests, trial.images.majorityd)
        expect(trial.get("secret/majorityd-password")["data"] == password, "the password has changed")
        expect(not trial.roll("redis"), "servers were restarted")
    return trial.finish()


def copy(trial: Trial) -> Path:
    return Path(shutil.copytree(ROOT / "deploy/kubernetes", trial.folder / "new/kubernetes"))


def create_rules(trial: Trial) -> None:
    """Creates the Secrets majorityd-access and example-token."""
    trial.token = secrets.token_hex()
    digest = hashlib.sha256(trial.token.encode()).hexdigest()
    trial.secret("majorityd-access", {"access.toml": RULES.format(digest=digest)})
    trial.secret("example-token", {"token": trial.token})


def install(trial: Trial, manifests: Path, daemon: str) -> None:
    apply(trial, manifests, daemon)
    trial.wait_for_daemons()
    # As the guide says, repeat it while servers start. They are ready only as members.
    wait(lambda: not trial.majorityd(DAEMONS, "cluster", "bootstrap", check=False).returncode, "it bootstraps")
    trial.wait_for_pods("redis", 3)
    wait_for_example(trial)


def wait_for_example(trial: Trial) -> None:
    trial.kubectl("rollout", "status", "deployment/example", "--timeout=10m")
    pods = trial.wait_for_pods("example", 2)

    def leads() -> bool:
        holders = trial.majorityd(DAEMONS, "lock", "get", "example/leader", check=False).stdout
        return any(pod in holders for pod in pods)

    wait(leads, "a pod of the example leads")


def image(name: str, replacement: str) -> dict[str, str]:
    repository, _, tag = replacement.rpartition(":")
    return {"name": name, "newName": repository, "newTag": tag}


def apply(trial: Trial, manifests: Path, daemon: str) -> None:
    """Changes only the namespace, the images, and what one small node can't offer."""
    shrink = {"op": "replace", "path": "/spec/template/spec/containers/0/resources", "value": RESOURCES}
    gather = {"op": "remove", "path": "/spec/template/spec/affinity"}
    patch = {"target": {"kind": "StatefulSet|Deployment", "name": "redis|majorityd"}}
    kustomization = {
        "namespace": trial.namespace,
        "resources": [manifests.name],
        "images": [image("majorityd", daemon), image("redis", trial.images.redis)],
        "patches": [{**patch, "patch": json.dumps([shrink, gather])}],
    }
    (manifests.parent / "kustomization.yaml").write_text(json.dumps(kustomization))
    trial.kubectl("apply", "--kustomize", manifests.parent)


def run_example(trial: Trial, manifests: Path) -> None:
    folder = trial.folder / "application"
    shutil.copytree(manifests / "sidecar", folder / "sidecar")
    images = [image("majorityd", trial.images.majorityd)]
    kustomization = {"resources": ["sidecar/example.yaml"], "components": ["sidecar"], "images": images}
    (folder / "kustomization.yaml").write_text(json.dumps(kustomization))
    trial.kubectl("apply", "--kustomize", folder)
    trial.wait_for_job("report")
    wait(lambda: "plain/leader" in trial.majorityd(DAEMONS, "lock", "ls").stdout, "a pod of the example leads")
    trial.kubectl("delete", "--kustomize", folder)
