"""Runs steps in turn for a given time, and prints what they have covered."""

import time
from collections import Counter, defaultdict
from collections.abc import Sequence

from harness.gate import runner
from harness.gate.results import EXIT_FAILED, EXIT_INCOMPLETE, Results
from harness.gate.steps import Step


class Soak:
    def __init__(self, steps: Sequence[Step], results: Results, minutes: float) -> None:
        self.steps = steps
        self.results = results
        self.minutes = minutes
        self.has_ended = False
        # By the name of the step.
        self.passes: Counter[str] = Counter()
        self.seconds: defaultdict[str, float] = defaultdict(float)

    def run(self) -> None:
        end = time.monotonic() + 60 * self.minutes
        due = [step for step in self.steps if step.is_search or self.results.of(step).state != "passed"]
        while due:
            step = min(due, key=self.rank)
            start = time.monotonic()
            try:
                states = runner.run([step], self.results, end)
            finally:
                self.seconds[step.name] += time.monotonic() - start
            has_passed = states == ["passed"]
            self.passes[step.name] += has_passed
            if not (has_passed and step.is_search):
                due.remove(step)
            if time.monotonic() >= end:
                break
        self.has_ended = True

    def rank(self, step: Step) -> tuple[bool, float]:
        """First a step that has failed. Then the one that has waited longest, also across soaks."""
        result = self.results.of(step)
        # Only once, or a step that is too long for the soak would keep out all others.
        is_urgent = result.seed is not None and runner.OUT_OF_TIME not in result.why
        return not is_urgent, result.started

    def report(self, allow_skips: bool) -> int:
        """Prints the table, and returns the exit code. A step for which no time was left is no failure."""
        print(f"\n{'STEP':30} {'RESULT':8} MINUTES  COVERED")
        states = []
        for step in self.steps:
            result = self.results.of(step)
            passes = self.passes[step.name]
            state = result.state
            notes = [f"{passes} × {step.covers}" if passes and step.is_search else "", result.why]
            if step.name not in self.seconds:
                why = "no time was left" if self.has_ended else "the soak was interrupted"
                notes = [why if state == "not run" else "in an earlier run"]
            elif passes and state == "not run" and result.why in (runner.OUT_OF_TIME, runner.INTERRUPTED):
                state, notes = "passed", notes[:1]
            minutes = self.seconds.get(step.name, 0) / 60
            print(f"{step.name:30} {state:8} {minutes:7.1f}  {'; '.join(filter(None, notes))}".rstrip())
            states.append(state)
        print(f"runs: {self.passes.total()} passed; steps: {states.count('FAILED')} failed")
        if "FAILED" in states:
            return EXIT_FAILED
        has_covered = self.passes.total() > 0 or not self.seconds
        has_skips = "skipped" in states and not allow_skips
        return 0 if self.has_ended and has_covered and not has_skips else EXIT_INCOMPLETE
