"""kubectl and Helm, for one namespace of one cluster."""

import builtins
import json
import os
import subprocess
import time
from collections.abc import Callable, Mapping
from typing import Any

from harness.script import Failure, Result, expect

# Seconds until a wait fails. On a busy machine, a pod may need minutes to start.
PATIENCE = 600
DAEMONS = "deployment/majorityd"

Resource = dict[str, Any]
Done = subprocess.CompletedProcess[str]


def run(*command: object, env: Mapping[str, str] | None = None, stdin: str = "", check: bool = True) -> Done:
    words = [str(word) for word in command]
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, env={**os.environ, **(env or {})})
    expect(not (check and done.returncode), f"{' '.join(words)} ended with {done.returncode}:\n{output(done)}")
    return done


def output(done: Done) -> str:
    return done.stdout + done.stderr


def wait(condition: Callable[[], Result | None], what: str) -> Result:
    """Returns the first true result of the condition."""
    give_up = time.monotonic() + PATIENCE
    while not (result := condition()):
        if time.monotonic() > give_up:
            raise Failure(f"waited {PATIENCE} s in vain until {what}")
        time.sleep(1)
    return result


def is_ready(pod: Resource) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Client:
    def __init__(self, environment: Mapping[str, str], namespace: str) -> None:
        """The environment has KUBECONFIG, so that no command falls back on the user's own cluster."""
        self.environment, self.namespace = environment, namespace
        # For commands in the pod of a daemon with our own access rules.
        self.token = ""

    def run(self, program: object, *words: object, stdin: str = "", check: bool = True) -> Done:
        """Runs a program that has the flag --namespace."""
        return run(program, f"--namespace={self.namespace}", *words, env=self.environment, stdin=stdin, check=check)

    def kubectl(self, *words: object, stdin: str = "") -> str:
        return self.run("kubectl", *words, stdin=stdin).stdout

    def helm(self, *words: object) -> str:
        return self.run("helm", *words).stdout

    def apply(self, *resources: Mapping[str, object]) -> None:
        listed = {"apiVersion": "v1", "kind": "List", "items": resources}
        self.kubectl("apply", "--filename=-", stdin=json.dumps(listed))

    def get(self, name: str) -> Resource:
        resource: Resource = json.loads(self.kubectl("get", name, "--output=json"))
        return resource

    def list(self, kind: str, *flags: str) -> builtins.list[Resource]:
        return [*json.loads(self.kubectl("get", kind, "--output=json", *flags))["items"]]

    def pods(self, name: str) -> dict[str, Resource]:
        """The pods with this value of the label app.kubernetes.io/name, by their own names."""
        return {pod["metadata"]["name"]: pod for pod in self.list("pods", f"--selector=app.kubernetes.io/name={name}")}

    def wait_for_pods(self, name: str, count: int) -> builtins.list[str]:
        """Waits until there are exactly so many, and all are ready. Returns their names."""

        def names() -> builtins.list[str]:
            pods = self.pods(name)
            return sorted(pods) if len(pods) == count and all(map(is_ready, pods.values())) else []

        return wait(names, f"{count} pods of {name} are ready")

    def majorityd(self, pod: str, *words: str, check: bool = True) -> Done:
        """Runs a command in the first container of a pod."""
        token = self.token if pod == DAEMONS else ""
        flags, own = (["--stdin"], ["--token-file=/dev/stdin"]) if token else ([], [])
        command = ["exec", "--quiet", *flags, pod, "--", "/usr/local/bin/majorityd", *words, *own]
        return self.run("kubectl", *command, stdin=token, check=check)
