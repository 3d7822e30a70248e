"""The chart with five servers, TLS, access rules and a second namespace, and then with existing servers."""

import hashlib
import secrets
from collections.abc import Sequence

from harness.kubernetes.client import DAEMONS, output, wait
from harness.kubernetes.trial import Trial, mount_secret
from harness.script import expect

RULES = """
[[identity]]
name = "tester"
token_sha256 = ["{digest}"]
grants = [{{ services = ["locks", "queues", "keys"], prefixes = [""], rights = ["read", "use", "force", "admin"] }}]
"""


def run(trial: Trial) -> Sequence[str]:
    other = Trial(trial.stack, trial.environment, trial.images)
    token = secrets.token_hex()
    with trial.step("install five servers with TLS and access rules"):
        trial.create_certificates()
        for each in trial, other:
            each.secret("rules", {"access.toml": RULES.format(digest=hashlib.sha256(token.encode()).hexdigest())})
            each.secret("token", {"token": token})
        values = {
            "servers": {"count": 5},
            "tls": {"secret": "majorityd-tls", "clientCertificates": "required"},
            "access": {"secret": "rules"},
            "sidecarNamespaces": [other.namespace],
            "metrics": {"dashboard": {"enabled": True}},
            "test": {"tokenSecret": "token", "certificateSecret": "client-tls"},
        }
        trial.deploy("install", values, "--wait")
        trial.wait_for_pods("majorityd-redis", 5)
    with trial.step("helm test"):
        log = trial.helm("test", "majorityd", "--logs", "--timeout=10m")
        expect("HELD: all" in log, f"helm test has not verified the guarantees:\n{log}")
    with trial.step("hold a lock through a sidecar in another namespace"):
        use_sidecar(trial, other)
    with trial.step("roll five servers, without a token"):
        expect(len(trial.roll("majorityd-redis", "--all")) == 5, "not every server was restarted once")
    with trial.step("install daemons for existing servers"):
        use_existing_servers(trial, values)
    return trial.finish()


def use_sidecar(trial: Trial, other: Trial) -> None:
    password = trial.get("secret/majorityd-password")["data"]
    other.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "majorityd-password"}, "data": password})
    pod = other.pod("holder", ["lock", "elsewhere", "--wait=1m"])
    mount_secret(pod, "token", {"MAJORITYD_TOKEN_FILE": "token"})
    other.apply(other.with_sidecar(pod))
    other.wait_for_pods("holder", 1)
    wait(lambda: "elsewhere" in other.majorityd("holder", "lock", "ls").stdout, "the pod holds its lock")
    _, answer = other.complete(other.with_sidecar(other.pod("stranger", ["kv", "get", "any", "--output=json"])))
    expect("NO_CREDENTIALS" in answer, f"a sidecar has served a call without a token: {answer}")
    # The access rules would answer NO_CREDENTIALS. Without a certificate, the call must not get that far.
    done = trial.majorityd(DAEMONS, "kv", "get", "any", check=False)
    is_refused = "https://localhost" in output(done) and "NO_CREDENTIALS" not in output(done)
    expect(done.returncode and is_refused, f"a daemon has not asked for a client certificate: {output(done)}")


def use_existing_servers(trial: Trial, first: dict[str, object]) -> None:
    """The servers of the first release stand in for them."""
    trial.deploy("upgrade", {**first, "networkPolicy": {"enabled": False}})
    addresses = [f"redis://majorityd-redis-{number}.majorityd-redis.{trial.namespace}.svc" for number in range(5)]
    values = {"existingServers": {"addresses": addresses}, "password": {"secret": "majorityd-password"}}
    notes = trial.deploy("install", values, "--wait", name="second")
    expect("the existing servers may have had a cluster" in notes, f"the chart has bootstrapped them:\n{notes}")
    locks = trial.majorityd("deployment/second-majorityd", "lock", "ls").stdout
    expect("elsewhere" in locks, f"the new daemons do not see the lock of the first ones: {locks}")
