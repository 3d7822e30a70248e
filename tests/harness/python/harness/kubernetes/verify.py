"""`majorityd verify` in a pod."""

import contextlib
import json
import re
import time

from harness.kubernetes.client import Client, wait
from harness.script import expect

ARGUMENTS = ["verify", "--duration=24h", "--rate=40", "--output=json"]
# The run counts this far before the next step.
INCREMENTS_PER_STEP = 4


class Verify:
    """Follows a pod whose container `application` runs with `ARGUMENTS`, until `finish`."""

    def __init__(self, client: Client, pod: str) -> None:
        self._client, self._pod = client, pod
        self._prefix = wait(lambda: re.search(r'on names under "(.*)"', self._log()), f"{pod} verifies")[1]
        self._start = time.monotonic()
        self._gaps: list[tuple[float, float, float]] = []

    def _log(self) -> str:
        return self._client.run("kubectl", "logs", self._pod, "--container=application", check=False).stdout

    def _count(self) -> int:
        with contextlib.suppress(ValueError):
            return int(self._client.majorityd(self._pod, "kv", "get", f"{self._prefix}counter", check=False).stdout)
        return 0

    def _has_ended(self) -> bool:
        (container,) = self._client.get(f"pod/{self._pod}")["status"]["containerStatuses"]
        return "terminated" in container["state"]

    def progress(self) -> None:
        """Waits until its clients have done some more."""
        expect("VIOLATED" not in self._log(), f"{self._pod}:\n{self._log()}")
        before = wait(self._count, f"{self._pod} counts")
        wait(lambda: self._count() >= before + INCREMENTS_PER_STEP, f"{self._pod} goes on")

    def finish(self) -> None:
        """Ends the run, and checks that all guarantees have held."""
        wait(lambda: "Each guarantee has enough checks" in self._log(), f"{self._pod} has enough checks")
        sidecars = self._client.get(f"pod/{self._pod}")["status"].get("initContainerStatuses", [])
        expect(not any(sidecar["restartCount"] for sidecar in sidecars), f"the sidecar of {self._pod} has restarted")
        # The deadline stops the pod with SIGTERM. Deleting it would also remove its log, and with it the report.
        self._client.kubectl("patch", "pod", self._pod, '--patch={"spec": {"activeDeadlineSeconds": 1}}')
        wait(self._has_ended, f"{self._pod} has ended")
        # The end of the log can come after the container has ended.
        printed = wait(lambda: re.search(r"(?ms)^\{$.*^\}$", self._log()), f"{self._pod} has printed its report")
        self._client.kubectl("delete", "pod", self._pod)
        report = json.loads(printed[0])
        wrong = [it for it in report["guarantees"] if it["verdict"] != "held"] + report["problems"]
        expect(report["verdict"] == "held", f"{self._pod}: {json.dumps(wrong, indent=2)}")
        print(f"{self._pod}: all guarantees held; {report['answered']} answers, failures: {report['failures']}")
        length = report["sliceSeconds"]
        for number, part in enumerate(report["slices"]):
            begin = self._start + number * length
            self._gaps.append((begin, begin + length, part["gapSeconds"]))

    def gap(self, begin: float, end: float) -> float | None:
        """After `finish`: the longest time without an answer that ended in this part of `time.monotonic()`."""
        return max((gap for first, last, gap in self._gaps if begin < (first + last) / 2 <= end), default=None)
