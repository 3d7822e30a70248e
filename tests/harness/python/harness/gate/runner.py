"""Runs steps in two lanes: the main one, and one for those that mostly wait."""

import contextlib
import math
import os
import re
import secrets
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence

from harness.gate.results import Result, Results, State
from harness.gate.steps import FUNCTIONS, Step

# Seconds in which a step may remove its containers and servers.
GRACE = 60
SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP
INTERRUPTED = "it was interrupted"
OUT_OF_TIME = "the time ran out"
# How the simulation and `majorityd verify` report a violation before they end.
FINDING = re.compile(r"^seed \d+: |\bVIOLATED  ", re.MULTILINE)
# A Rust test. When tests/run is stopped, it prints the output so far before it passes the signal on.
FAILED_TEST = re.compile(r" (---|\.\.\.) FAILED$", re.MULTILINE)
# Variables that change what the tests do. A result under them would pass for that of the whole step.
OVERRIDES = re.compile(r"(SIM|CRON|PROPTEST|PYTEST)_.*|SERVERS|DAEMON|SETTINGS|SHARD|TRANSCRIPTS|RELEASED|MAJORITYD.*")


class Run:
    """A step that is running, in a process group of its own."""

    def __init__(self, step: Step, results: Results) -> None:
        self.step, self.results, self.log = step, results, results.file(step, "log")
        self.start, self.digest = time.monotonic(), step.digest(results.root)
        self.started = time.time()
        self.before = results.of(step)
        self.seed = 1 + secrets.randbits(40) if self.before.seed is None else self.before.seed
        self.store("not run", "it has not finished", self.seed)
        env = {name: value for name, value in os.environ.items() if not OVERRIDES.fullmatch(name)}
        env |= {"SEED": str(self.seed), "CARGO_TARGET_DIR": str(results.root / "target")}
        print(f"{time.strftime('%X')}  {step.name} ...", flush=True)
        with self.log.open("w") as log:
            self.shell = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", f"source {FUNCTIONS}\n{step.run}"],
                cwd=results.root,
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def store(self, state: State, why: str, seed: int | None) -> None:
        seconds = time.monotonic() - self.start
        self.results.store(self.step, Result(state, why, seconds, self.digest, seed, self.started))

    def keep_log(self, cause: str) -> str:
        """A fault may not come back, so the next run must not overwrite its log. Returns the words for the table."""
        kept = self.results.file(self.step, "failed.log")
        shutil.copy(self.log, kept)
        return f"{cause}: see {kept.relative_to(self.results.root)}"

    def poll(self) -> State | None:
        """Stores and returns the result, once there is one."""
        code = self.shell.poll()
        if code is None and time.monotonic() - self.start < 60 * self.step.minutes_max:
            return None
        self.stop()
        output = self.log.read_text(errors="replace")
        skipped = dict.fromkeys(re.findall(r"^ *SKIPPED: (.*)", output, re.MULTILINE))
        state: State = "FAILED" if code != 0 else "skipped" if skipped else "passed"
        why = "; ".join(skipped)
        if code != 0:
            cause = f"no end after {self.step.minutes_max} min" if code is None else f"exit code {code}"
            why = self.keep_log(cause)
            print(output)
        elif self.digest != self.step.digest(self.results.root):
            state, why = "not run", "its inputs changed while it ran"
        seed = self.seed if state == "FAILED" else None if state == "passed" else self.before.seed
        self.store(state, why, seed)
        print(f"{time.strftime('%X')}  {self.step.name}: {state}", flush=True)
        return state

    def cut_off(self, why: str) -> None:
        """Ends the step early. That must not hide a failure, of this run or of the last one."""
        # The signal may cause failures of its own, so read the log first.
        has_found = FINDING.search(self.log.read_text(errors="replace"))
        self.stop()
        if has_found or FAILED_TEST.search(self.log.read_text(errors="replace")):
            self.store("FAILED", self.keep_log(f"before {why}"), self.seed)
        elif self.before.state == "FAILED":
            self.store("FAILED", f"in an earlier run; this time {why}", self.seed)
        else:
            self.store("not run", why, self.before.seed)

    def stop(self) -> None:
        """Also ends what the step has left running."""
        give_up = time.monotonic() + GRACE
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.shell.pid, signal.SIGTERM)
            while time.monotonic() < give_up:
                self.shell.poll()
                os.killpg(self.shell.pid, 0)
                time.sleep(0.1)
            os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.wait()


def next_step(waiting: Sequence[Step], running: Sequence[Step]) -> Step | None:
    """A quiet step begins after all earlier ones, and ends before all later ones."""
    if any(step.quiet for step in running):
        return None
    for step in waiting:
        if step.quiet:
            return None if running else step
        if all(step.background != other.background for other in running):
            return step
        # A background step does not overtake the main lane.
        if not step.background:
            return None
    return None


@contextlib.contextmanager
def deferred_interrupt() -> Iterator[list[int]]:
    """Collects signals, and raises KeyboardInterrupt only at the end. Earlier, it could lose a new step."""
    received: list[int] = []
    # nohup ignores SIGHUP.
    numbers = [number for number in SIGNALS if signal.getsignal(number) != signal.SIG_IGN]
    handlers = {number: signal.signal(number, lambda number, _: received.append(number)) for number in numbers}
    try:
        yield received
    finally:
        for number, handler in handlers.items():
            signal.signal(number, signal.SIG_IGN if received else handler)
    if received:
        raise KeyboardInterrupt


def run(steps: Sequence[Step], results: Results, end: float = math.inf) -> list[State]:
    """Returns the results of the steps that have finished before `end`, a time of the monotonic clock."""
    waiting = list(steps)
    runs: list[Run] = []
    states: list[State] = []
    with deferred_interrupt() as signals:
        try:
            while (waiting or runs) and not signals:
                while step := next_step(waiting, [run.step for run in runs]):
                    waiting.remove(step)
                    runs.append(Run(step, results))
                time.sleep(0.05)
                for run in list(runs):
                    if state := run.poll():
                        runs.remove(run)
                        states.append(state)
                        if state == "FAILED" and run.step.required:
                            waiting.clear()
                if time.monotonic() >= end:
                    break
        finally:
            for run in runs:
                run.cut_off(INTERRUPTED if signals else OUT_OF_TIME)
    return states
