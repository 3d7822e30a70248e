"""From the manifests and the daemon of the last release to today's, with `kubectl apply` alone."""

import json
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from harness import builds
from harness.kubernetes.client import wait
from harness.kubernetes.trial import DAEMONS, RESOURCES, Trial
from harness.script import ROOT, expect

FOLDERS = ["deploy/kubernetes", "deploy/kubernetes-tls"]


def run(trial: Trial, variant: str) -> Sequence[str]:
    release = builds.last_release()
    old, new, is_encrypted = trial.folder / "old", trial.folder / "new", variant.endswith("tls")
    old.mkdir()
    archive = subprocess.check_output(["git", "archive", release, *FOLDERS], cwd=ROOT)
    subprocess.run(["tar", "--extract"], cwd=old, input=archive, check=True)
    for folder in FOLDERS:
        shutil.copytree(ROOT / folder, new / folder)
    if is_encrypted:
        trial.create_certificates()
    with trial.step(f"{variant}: apply the manifests of {release}"):
        apply(trial, old, variant, trial.images.released)
        trial.wait_for_daemons()
        # As the guide says, repeat it while servers start. They are ready only as members.
        wait(lambda: not trial.majorityd(DAEMONS, "cluster", "bootstrap", check=False).returncode, "it bootstraps")
        trial.wait_for_pods("redis", 3)
    trial.verify_through_service(is_encrypted)
    with trial.step(f"{variant}: apply today's"):
        servers = trial.uids("redis")
        apply(trial, new, variant, trial.images.majorityd)
        trial.wait_for_daemons()
        trial.wait_for_pods("example", 2)
        trial.wait_until_healthy()
        expect(trial.uids("redis") == servers, "servers were restarted")
    patch = (new / "deploy/kubernetes/sidecar/patch.yaml").read_text()
    # Without its kind and name, and with the image, which Kustomize would set.
    patch = patch[patch.index("spec:") :].replace("image: majorityd", f"image: {trial.images.majorityd}")
    trial.verify_through_sidecar(patch)
    with trial.step(f"{variant}: roll the servers"):
        # No server is outdated if the release had the same manifests for them.
        restarted = trial.roll("redis") or trial.roll("redis", "--all")
        expect(len(restarted) == 3, "not every server was restarted once")
        trial.expect_passwords("redis")
    with trial.step(f"{variant}: {'run the example with sidecars' if is_encrypted else 'change the password'}"):
        if is_encrypted:
            run_example(trial, new / "deploy/kubernetes")
        else:
            trial.change_password("redis", "token", [*trial.pods("majorityd"), "verify-sidecar"])
    with trial.step(f"{variant}: apply them again"):
        password = trial.get("secret/majorityd-password")["data"]
        apply(trial, new, variant, trial.images.majorityd)
        expect(trial.get("secret/majorityd-password")["data"] == password, "the password has changed")
        expect(not trial.roll("redis"), "servers were restarted")
    return trial.finish()


def image(name: str, replacement: str) -> dict[str, str]:
    repository, _, tag = replacement.rpartition(":")
    return {"name": name, "newName": repository, "newTag": tag}


def apply(trial: Trial, checkout: Path, variant: str, daemon: str) -> None:
    """Changes only the namespace, the images, and what one small node can't offer."""
    shrink = {"op": "replace", "path": "/spec/template/spec/containers/0/resources", "value": RESOURCES}
    gather = {"op": "remove", "path": "/spec/template/spec/affinity"}
    patch = {"target": {"kind": "StatefulSet|Deployment", "name": "redis|majorityd"}}
    kustomization = {
        "namespace": trial.namespace,
        "resources": [f"deploy/{variant}"],
        "images": [image("majorityd", daemon), image("redis", trial.images.redis)],
        "patches": [{**patch, "patch": json.dumps([shrink, gather])}],
    }
    (checkout / "kustomization.yaml").write_text(json.dumps(kustomization))
    trial.kubectl("apply", "--kustomize", checkout)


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
