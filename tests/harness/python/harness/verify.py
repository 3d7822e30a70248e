"""`majorityd verify` as the clients and the judge of a script, which then only has to inflict its faults."""

import contextlib
import json
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from harness.processes import Process
from harness.script import PATIENCE, expect

# The run counts this far before the next step of a script.
INCREMENTS_PER_STEP = 15


class Verify(Process):
    """A run that lasts until `finish`."""

    def __init__(self, stack: ExitStack, program: Path, endpoints: Sequence[str], *flags: str) -> None:
        self._program, self._endpoint = program.resolve(), f"--endpoint={','.join(endpoints)}"
        super().__init__(stack, self._program, "verify", self._endpoint, "--duration=24h", "--output=json", *flags)
        self._prefix = self.wait_for_log(r'on names under "(.*)"')[1]

    def _count(self) -> int:
        get = [str(self._program), "kv", "get", f"{self._prefix}counter", self._endpoint]
        with contextlib.suppress(ValueError):
            return int(subprocess.run(get, capture_output=True, timeout=PATIENCE).stdout)
        return 0

    def progress(self) -> None:
        """Waits until its clients have done some more."""
        before = self.wait_for(self._count, "count", pause=0.2)
        self.wait_for(lambda: self._count() >= before + INCREMENTS_PER_STEP, "go on", pause=0.2)

    def finish(self) -> None:
        """Ends the run, checks that all guarantees have held, and prints the events with the longest gaps."""
        self.wait_for(lambda: "Each guarantee has enough checks" in self.log(), "make enough checks", pause=0.2)
        self.stop()
        log = self.log()
        expect("\n{\n" in log, f"verify has printed no report:\n{log}")
        report = json.loads(log[log.index("\n{\n") :])
        wrong = [it for it in report["guarantees"] if it["verdict"] != "held"]
        expect(not wrong and not report["problems"], json.dumps(wrong + report["problems"], indent=2))
        print(f"  verify: {report['answered']} answers, {report['failed']} failures; the longest gaps:")
        longest = sorted(report["events"], key=lambda event: -event["gapSeconds"])[:5]
        for event in sorted(longest, key=lambda event: event["atSeconds"]):
            print(f"    {event['gapSeconds']:6.3f} s at {event['atSeconds']:3.0f} s: {event['text']}", flush=True)
