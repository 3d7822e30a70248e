"""Keeps the latest result of each step in a file, and prints the table."""

import dataclasses
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

from harness.gate.steps import Step
from harness.script import expect

EXIT_FAILED, EXIT_INCOMPLETE = 1, 3

State = Literal["passed", "FAILED", "skipped", "not run"]


@dataclasses.dataclass(frozen=True)
class Result:
    state: State = "not run"
    why: str = ""
    seconds: float = 0
    digest: str = ""
    # Kept from a failure until the step passes. With a new seed, a second run would hide what the first has found.
    seed: int | None = None
    # Unix time.
    started: float = 0


class Results:
    def __init__(self, root: Path) -> None:
        self.root, self.folder = root, root / "target" / "gate"
        self.folder.mkdir(parents=True, exist_ok=True)

    def file(self, step: Step, ending: str) -> Path:
        return self.folder / f"{step.name}.{ending}"

    def of(self, step: Step) -> Result:
        """The result for today's inputs."""
        try:
            result = Result(**json.loads(self.file(step, "json").read_text()))
        except (OSError, ValueError, TypeError):
            return Result()
        if result.digest == step.digest(self.root):
            return result
        return Result(why="its inputs have changed", seed=result.seed, started=result.started)

    def store(self, step: Step, result: Result) -> None:
        self.file(step, "new").write_text(json.dumps(dataclasses.asdict(result)))
        self.file(step, "new").replace(self.file(step, "json"))

    def forget(self, step: Step, seed: int | None) -> None:
        """Makes the step run again, with this seed if there is one."""
        result = self.of(step)
        seed = result.seed if seed is None else seed
        expect(result.seed in (None, seed), f"{step.name} must first pass with the seed {result.seed}")
        if result.state != "FAILED":
            self.store(step, Result(digest=step.digest(self.root), seed=seed, started=result.started))

    def report(self, steps: Sequence[Step], allow_skips: bool) -> int:
        """Prints the table, and returns the exit code."""
        results = [self.of(step) for step in steps]
        print(f"\n{'STEP':30} {'RESULT':8} MINUTES")
        for step, result in zip(steps, results, strict=True):
            print(f"{step.name:30} {result.state:8} {result.seconds / 60:7.1f}  {result.why}".rstrip())
        states = [result.state for result in results]
        passed, failed = states.count("passed"), states.count("FAILED")
        print(f"steps: {passed} passed, {failed} failed, {len(steps) - passed - failed} skipped")
        is_incomplete = "not run" in states or ("skipped" in states and not allow_skips)
        return EXIT_FAILED if failed else EXIT_INCOMPLETE if is_incomplete else 0
