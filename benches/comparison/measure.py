"""Puts the load of a case on a system."""

import json
import time
from contextlib import ExitStack
from dataclasses import dataclass

from comparison.cases import Case
from comparison.systems import System
from harness import Process, expect, until

# A fault comes this many seconds after the warm-up. The load goes on for at least the second number.
FAULT_AFTER, AFTER_FAULT = 0.5, 5.0


@dataclass(frozen=True)
class Measurement:
    """One system in one round."""

    syncs: str
    rate: float
    p50_ms: float
    p99_ms: float
    # The longest time in which one caller had no success. At a fixed rate, the latency of the slowest call.
    gap_ms: float
    failed: int
    # CPU time for each operation, by group of processes.
    cpu_us: dict[str, float]


def measure(system: System, case: Case, warm_up: float, seconds: float) -> Measurement:
    seconds = max(seconds, FAULT_AFTER + AFTER_FAULT) if case.fault else seconds
    connections = min(case.callers, max(4, case.daemons))
    flags = [f"--callers={case.callers}", f"--connections={connections}", f"--names={case.names}"]
    flags += [f"--payload={case.payload_bytes}"]
    flags += [f"--rate={case.rate}"] if case.rate else []
    if system.command[1] == "bench":
        flags += [f"--duration={seconds * 1e3:.0f}ms", f"--warm-up={warm_up * 1e3:.0f}ms"]
    else:
        flags += [f"--seconds={seconds}", f"--warm-up={warm_up}"]
    with ExitStack() as stack:
        generator = Process(stack, *system.command, *flags)
        if case.has_backlog:
            until(lambda: "the backlog is ready" in generator.log(), generator.log, patience=300)
        time.sleep(warm_up)
        if case.fault:
            _inflict(stack, system, case)
        cores = {} if case.fault else _cores(system.groups | {"clients": [generator]}, seconds)
        expect(generator.wait(seconds + 120) == 0, f"the load has failed: {generator.log()}")
        log = generator.log()
    report, _ = json.JSONDecoder().raw_decode(log[log.index("{") :])
    # Failed calls take time and count for nothing, so they would favour the other system.
    expect(bool(case.fault) or not report["failed"], f"calls have failed without a fault: {report['failed']}")
    rate, latency = report["per_second"], report["latency_us"]
    return Measurement(
        syncs=system.syncs,
        rate=rate,
        p50_ms=latency["p50"] / 1e3,
        p99_ms=latency["p99"] / 1e3,
        gap_ms=(latency["max"] if case.rate else report["longest_gap_us"]) / 1e3,
        failed=sum(report["failed"].values()),
        cpu_us={group: 1e6 * busy / max(rate, 1) for group, busy in cores.items()},
    )


def _inflict(stack: ExitStack, system: System, case: Case) -> None:
    assert system.victim, "only majorityd and etcd have cases with faults"
    time.sleep(FAULT_AFTER)
    stack.callback(system.victim.kill)
    if case.fault == "kill":
        system.victim.kill()
    else:
        system.victim.hang()


def _cores(groups: dict[str, list[Process]], seconds: float) -> dict[str, float]:
    """How many cores each group keeps busy. The last reading comes before the generator ends."""

    def spent() -> dict[str, float]:
        return {group: sum(process.cpu_seconds() for process in members) for group, members in groups.items()}

    began, before = time.monotonic(), spent()
    time.sleep(seconds * 0.9)
    return {group: (after - before[group]) / (time.monotonic() - began) for group, after in spent().items()}
