"""From the last release to today's and back, by the steps of the changelog."""

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness import builds
from harness.kubernetes import manifests
from harness.kubernetes.client import DAEMONS, output, wait
from harness.kubernetes.trial import GENERATED, Trial
from harness.script import ROOT, expect

ANYONE = {"access": {"allow_anyone": True}}
DATA_LOSS = {"nodes": {"allow_data_loss": True}}


def released(trial: Trial) -> Path:
    """The folder deploy/ of the last release."""
    archive = subprocess.check_output(["git", "archive", builds.last_release(), "deploy"], cwd=ROOT)
    subprocess.run(["tar", "--extract"], cwd=trial.folder, input=archive, check=True)
    return trial.folder / "deploy"


def expect_daemons(trial: Trial, image: str) -> None:
    trial.wait_for_daemons()
    images = {pod["spec"]["containers"][0]["image"] for pod in trial.pods("majorityd").values()}
    expect(images == {image}, f"the daemons have {images}, and not {image}")
    trial.wait_until_healthy()


# The manifests


def of_open_manifests(trial: Trial) -> Sequence[str]:
    old, new = released(trial) / "kubernetes", manifests.copy(trial)
    with trial.step("apply the manifests of the release"):
        manifests.install(trial, old, trial.images.released)
    trial.verify_through_service({})
    with trial.step("apply today's, without a choice of access"):
        daemons = trial.uids("majorityd")
        manifests.apply(trial, new, trial.images.majorityd)
        wait(lambda: "majorityd-tls" in trial.kubectl("events", "--types=Warning"), "a new pod lacks its Secret")
        expect(daemons < trial.uids("majorityd"), "daemons of the release were stopped")
    file = new / "kustomization.yaml"
    file.write_text(file.read_text().replace("# components:", "components:"))
    return there_and_back(trial, old, new, is_open=True)


def of_tls_manifests(trial: Trial) -> Sequence[str]:
    old, new = released(trial) / "kubernetes-tls", manifests.copy(trial)
    with trial.step("apply the manifests of the release, with TLS"):
        trial.create_certificates()
        manifests.install(trial, old, trial.images.released)
    # Daemons without rules ignore a token, so clients can get theirs first.
    manifests.create_rules(trial)
    trial.verify_through_service(manifests.CREDENTIALS)
    return there_and_back(trial, old, new, is_open=False)


def there_and_back(trial: Trial, old: Path, new: Path, is_open: bool) -> Sequence[str]:
    servers = trial.uids("redis")
    with trial.step("upgrade"):
        manifests.apply(trial, new, trial.images.majorityd)
        expect_daemons(trial, trial.images.majorityd)
        manifests.wait_for_example(trial)
        expect(trial.uids("redis") == servers, "servers were restarted")
        if not is_open:
            trial.expect_refusal("majorityd-tls")
    with trial.step("roll the servers"):
        trial.roll("redis")
    with trial.step("roll back"):
        manifests.apply(trial, old, trial.images.released)
        expect_daemons(trial, trial.images.released)
        manifests.wait_for_example(trial)
    return trial.finish()


# The chart


def of_chart(trial: Trial) -> Sequence[str]:
    """With `everysec`, so that the upgrade needs both new settings."""
    with trial.step("install the chart of the release"):
        values = {"image": trial.images.released, "servers": {"appendfsync": "everysec"}}
        trial.deploy("install", values, "--wait", chart=released(trial) / "helm/majorityd")
        trial.wait_for_pods("majorityd-redis", 3)
    old_patch = trial.get("configmap/majorityd-sidecar")["data"]["patch.yaml"]
    trial.verify_through_service({})
    trial.verify_through_sidecar()
    with trial.step("try to upgrade without a choice"):
        expect_refusal(trial, {"settings": DATA_LOSS}, "would lock out the running clients")
        expect_refusal(trial, {"settings": ANYONE}, "settings.nodes.allow_data_loss=true")
    with trial.step("upgrade for anyone, and with a possible loss of data"):
        trial.deploy("upgrade", {"settings": ANYONE | DATA_LOSS}, "--reuse-values")
        expect_daemons(trial, trial.images.majorityd)
    with trial.step("start sidecars of both versions"):
        for name, patch in ("old", old_patch), ("new", None):
            trial.expect_success(trial.with_sidecar(trial.pod(name, ["kv", "set", name, "written"]), patch))
    with trial.step("roll back"):
        roll_back(trial)
    lines = trial.finish()
    with trial.step("upgrade to generated credentials and `always`"):
        safe = {"access": {"generate": True}, "servers": {"appendfsync": "always"}}
        expect_refusal(trial, safe, "run deploy/roll-servers")
        trial.deploy("upgrade", {**safe, "settings": DATA_LOSS}, "--reuse-values")
        expect_daemons(trial, trial.images.majorityd)
        expect(len(trial.roll("majorityd-redis")) == 3, "not every server was restarted once")
        trial.deploy("upgrade", {"settings": {"nodes": {"allow_data_loss": False}}}, "--reuse-values")
        expect_daemons(trial, trial.images.majorityd)
        trial.expect_refusal("majorityd-client")
        trial.expect_success(trial.client("with-token", ["kv", "set", "safe", "written"], GENERATED))
    with trial.step("roll back from them"):
        roll_back(trial)
        trial.expect_success(trial.client("without-token", ["kv", "get", "safe"], {}))
        expect_refusal(trial, {"settings": DATA_LOSS}, "would lock out the running clients")
    return [*lines, *trial.finish()]


def expect_refusal(trial: Trial, values: Mapping[str, object], message: str) -> None:
    before = trial.helm("history", "majorityd")
    done = trial.release("upgrade", values, "--reuse-values")
    expect(done.returncode and message in done.stderr, f"Helm has not said {message!r}:\n{output(done)}")
    expect(trial.helm("history", "majorityd") == before, "a refused upgrade has changed the release")


def roll_back(trial: Trial) -> None:
    trial.helm("rollback", "majorityd", "1")
    expect_daemons(trial, trial.images.released)
    expect(trial.majorityd(DAEMONS, "kv", "get", "new").stdout.strip() == "written", "a key is lost")
