"""What the parts of tests/deploy/try-kubernetes share: namespaces, pods, steps and their gaps."""

import base64
import contextlib
import json
import secrets
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from harness.kubernetes import verify
from harness.kubernetes.client import DAEMONS, Client, Done, Resource, output, run, wait
from harness.processes import temporary_folder
from harness.script import ROOT, expect

CHART = ROOT / "deploy" / "helm" / "majorityd"
# Small enough for a node with two cores.
RESOURCES = {"requests": {"cpu": "100m", "memory": "64Mi"}}

# The Secrets that a client mounts, each with its variables and the keys that they name.
Credentials = Mapping[str, Mapping[str, str]]
GENERATED = {"majorityd-client": {"MAJORITYD_TLS_CA": "ca.crt", "MAJORITYD_TOKEN_FILE": "token"}}


class Images(NamedTuple):
    majorityd: str
    released: str
    redis: str


class Trial(Client):
    """A new namespace, which the stack deletes."""

    def __init__(self, stack: ExitStack, environment: Mapping[str, str], images: Images) -> None:
        super().__init__(environment, f"majorityd-trial-{secrets.token_hex(3)}")
        self.stack, self.images, self.folder = stack, images, temporary_folder(stack)
        self._verifiers: dict[str, verify.Verify] = {}
        self._steps: list[tuple[str, float, float]] = []
        stack.push(self._leave)
        metadata = {"name": self.namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        wait(lambda: self.list("serviceaccounts"), "the namespace can have pods")

    def _leave(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind and issubclass(kind, Exception):
            for words in ["get", "pods"], ["events", "--types=Warning"], ["logs", DAEMONS, "--tail=10"]:
                print(output(self.run("kubectl", *words, check=False))[-3000:], file=sys.stderr)
        self.run("kubectl", "delete", "namespace", self.namespace, "--timeout=3m", check=False)

    # Steps

    @contextlib.contextmanager
    def step(self, title: str) -> Iterator[None]:
        print(f"{title} ...", flush=True)
        begin = time.monotonic()
        yield
        for verifier in self._verifiers.values():
            verifier.progress()
        self._steps.append((title, begin, time.monotonic()))

    def verify_through_service(self, credentials: Credentials) -> None:
        self.apply(self.client("verify-service", verify.ARGUMENTS, credentials))
        self._verifiers["Service"] = verify.Verify(self, "verify-service")

    def verify_through_sidecar(self, patch: str | None = None) -> None:
        self.apply(self.with_sidecar(self.pod("verify-sidecar", verify.ARGUMENTS), patch))
        self._verifiers["sidecar"] = verify.Verify(self, "verify-sidecar")

    def finish(self) -> Sequence[str]:
        """Ends `majorityd verify`. Returns a line for each step, with its duration and its longest gaps."""
        verifiers, self._verifiers = self._verifiers, {}
        for verifier in verifiers.values():
            verifier.finish()
        lines = []
        for title, begin, end in self._steps:
            gaps = [verifiers[name].gap(begin, end) if name in verifiers else None for name in ("sidecar", "Service")]
            lines.append(row(title, f"{end - begin:.0f} s", *("-" if gap is None else f"{gap:.2f} s" for gap in gaps)))
        self._steps = []
        return lines

    # Pods

    def pod(self, name: str, arguments: Sequence[str], env: Mapping[str, str] | None = None) -> Resource:
        """A pod that runs a command of majorityd, as another user than the sidecar's."""
        container = {
            "name": "application",
            "image": self.images.majorityd,
            "args": arguments,
            "env": [{"name": name, "value": value} for name, value in (env or {}).items()],
            "volumeMounts": [],
            "resources": RESOURCES,
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        }
        security = {"runAsUser": 1000, "runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
        spec = {
            "containers": [container],
            "volumes": [],
            "securityContext": security,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 120,
        }
        metadata = {"name": name, "labels": {"app.kubernetes.io/name": name}}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

    def client(self, name: str, arguments: Sequence[str], credentials: Credentials) -> Resource:
        """A pod that calls the Service. It uses TLS if it has credentials."""
        pod = self.pod(name, arguments, {"MAJORITYD_ENDPOINT": f"http{'s' if credentials else ''}://majorityd:7480"})
        pod["metadata"]["labels"]["majorityd-client"] = "true"
        for secret, variables in credentials.items():
            mount_secret(pod, secret, variables)
        return pod

    def complete(self, pod: Resource) -> tuple[bool, str]:
        """Runs a pod to its end, and deletes it. Returns whether it has succeeded, and its log."""
        name = pod["metadata"]["name"]
        self.apply(pod)
        wait(lambda: self.get(f"pod/{name}")["status"]["phase"] in ("Succeeded", "Failed"), f"{name} has ended")
        has_succeeded = self.get(f"pod/{name}")["status"]["phase"] == "Succeeded"
        log = self.kubectl("logs", name, "--container=application")
        self.kubectl("delete", "pod", name)
        return has_succeeded, log

    def expect_success(self, pod: Resource) -> None:
        has_succeeded, log = self.complete(pod)
        expect(has_succeeded, f"{pod['metadata']['name']} has failed: {log}")

    def expect_refusal(self, authority: str) -> None:
        """The daemons refuse a client that has only the ca.crt of this Secret."""
        pod = self.client(
            "stranger", ["kv", "get", "any", "--output=json"], {authority: {"MAJORITYD_TLS_CA": "ca.crt"}}
        )
        _, log = self.complete(pod)
        expect("NO_CREDENTIALS" in log, f"a daemon has served a call without a token: {log}")

    def with_sidecar(self, pod: Resource, patch: str | None = None) -> Resource:
        """Applies a patch for workloads to a single pod. By default it is the chart's."""
        (container,) = pod["spec"]["containers"]
        container["env"].append({"name": "MAJORITYD_ENDPOINT", "value": "unix:///run/majorityd/majorityd.sock"})
        container["volumeMounts"].append({"name": "majorityd-socket", "mountPath": "/run/majorityd"})
        template = {"metadata": pod["metadata"], "spec": pod["spec"]}
        job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "any"}, "spec": {"template": template}}
        patch = patch or self.get("configmap/majorityd-sidecar")["data"]["patch.yaml"]
        words = ["patch", "--local", "--filename=-", f"--patch={patch}", "--output=json"]
        return {**pod, **json.loads(self.kubectl(*words, stdin=json.dumps(job)))["spec"]["template"]}

    def wait_for_job(self, name: str) -> None:
        wait(lambda: self.get(f"job/{name}")["status"].get("succeeded"), f"the Job {name} is complete")

    # The cluster

    def release(
        self, verb: str, values: Mapping[str, object], *flags: str, name: str = "majorityd", chart: Path = CHART
    ) -> Done:
        """Runs a command of Helm with the chart, and does not check its exit code."""
        small = {
            "image": self.images.majorityd,
            "daemons": {"resources": RESOURCES},
            "servers": {"image": self.images.redis, "onePerHost": False, "resources": RESOURCES},
        }
        (self.folder / "small.json").write_text(json.dumps(small))
        words = [verb, name, chart, f"--values={self.folder / 'small.json'}", "--values=-", *flags]
        return self.run("helm", *words, stdin=json.dumps(values), check=False)

    def deploy(
        self, verb: str, values: Mapping[str, object], *flags: str, name: str = "majorityd", chart: Path = CHART
    ) -> str:
        """Installs or upgrades the chart. Returns its notes."""
        done = self.release(verb, values, "--timeout=10m", *flags, name=name, chart=chart)
        expect(done.returncode == 0, f"helm {verb} has failed:\n{output(done)}")
        return done.stdout

    def wait_for_daemons(self) -> None:
        self.kubectl("rollout", "status", DAEMONS, "--timeout=10m")
        self.wait_for_pods("majorityd", 2)

    def wait_until_healthy(self) -> None:
        self.majorityd(DAEMONS, "status", "--wait=10m")

    def roll(self, servers: str, *flags: str, check: bool = True) -> Sequence[str]:
        """Runs deploy/roll-servers, and returns the pods that it has restarted."""
        done = self.run(ROOT / "deploy" / "roll-servers", servers, "--timeout=600", *flags, check=check)
        expect(check or done.returncode, f"roll-servers has reported success:\n{output(done)}")
        return [line.split()[1] for line in done.stdout.splitlines() if line.startswith("restarting ")]

    def uids(self, name: str) -> set[str]:
        pods = (pod["metadata"] for pod in self.pods(name).values())
        return {pod["uid"] for pod in pods if "deletionTimestamp" not in pod}

    def expect_passwords(self, servers: str) -> None:
        for pod in self.pods(servers):
            answer = self.kubectl("exec", pod, "--", "sh", "-c", "unset REDISCLI_AUTH; redis-cli ping")
            expect("NOAUTH" in answer, f"{pod} answers without a password: {answer}")

    def change_password(self, servers: str, key: str, daemons: Sequence[str]) -> None:
        """As docs/reference/kubernetes.md describes it."""

        def patch(data: Mapping[str, str | None]) -> None:
            words = ["patch", "secret", "majorityd-password", "--patch-file=/dev/stdin"]
            self.kubectl(*words, stdin=json.dumps({"data": data}))

        def logins(pod: str) -> int:
            return self.kubectl("logs", pod, "--container=majorityd").count("node accepts the current credentials")

        old = self.get("secret/majorityd-password")["data"][key]
        # With a line break, like the output of `openssl rand`.
        new = base64.b64encode(f"{secrets.token_hex()}\n".encode()).decode()
        patch({"other-password": new})
        count = len(self.roll(servers, "--all"))
        before = {pod: logins(pod) for pod in daemons}
        patch({key: new, "other-password": old})
        wait(lambda: all(logins(pod) >= before[pod] + count for pod in daemons), "all daemons use the new password")
        patch({"other-password": None})
        self.roll(servers, "--all")
        for pod in self.pods(servers):
            words = ["exec", "--stdin", pod, "--", "sh", "-c", "REDISCLI_AUTH=$(cat) redis-cli ping"]
            answer = self.kubectl(*words, stdin=base64.b64decode(old).decode())
            expect("NOAUTH" in answer, f"{pod} still accepts the old password")

    # Secrets

    def secret(self, name: str, files: Mapping[str, str]) -> None:
        self.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": files})

    def create_certificates(self) -> None:
        """Creates the Secrets majorityd-tls and client-tls."""
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        ca, ca_key, certificate, key = (self.folder / name for name in ("ca.crt", "ca.key", "tls.crt", "tls.key"))
        run(*request, "-subj", "/CN=authority", "-keyout", ca_key, "-out", ca)
        for secret, names in ("majorityd-tls", "DNS:localhost,DNS:majorityd"), ("client-tls", "DNS:client"):
            extensions = ["-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE"]
            files: list[str | Path] = ["-CA", ca, "-CAkey", ca_key, "-keyout", key, "-out", certificate]
            run(*request, "-subj", f"/CN={secret}", *extensions, *files)
            self.secret(secret, {file.name: file.read_text() for file in (ca, certificate, key)})


def mount_secret(pod: Resource, secret: str, variables: Mapping[str, str]) -> None:
    """Sets each variable to the path of a key of the Secret."""
    (container,) = pod["spec"]["containers"]
    pod["spec"]["volumes"].append({"name": secret, "secret": {"secretName": secret}})
    container["volumeMounts"].append({"name": secret, "mountPath": f"/etc/{secret}"})
    container["env"] += [{"name": name, "value": f"/etc/{secret}/{key}"} for name, key in variables.items()]


def row(title: str, *cells: str) -> str:
    return f"{title:<58}" + "".join(f"{cell:>10}" for cell in cells)
