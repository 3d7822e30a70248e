"""Leases on a machine whose time service slews the clock. No real time passes."""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from google.protobuf.duration_pb2 import Duration

from _majorityd_shared.clock import FastClock, now
from majorityd import LockLost, Unavailable
from majorityd._lease import Lease

pytestmark = pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="imitates the clocks of Linux")

SLOW, FAST = 11 / 12, 13 / 12


class Machine:
    def __init__(self) -> None:
        self.boot, self.raw, self.speed = 900.0, 700.0, 1.0
        # The time that passes before each read.
        self.delays: Iterator[float] = iter(())

    def run(self, seconds: float) -> None:
        self.raw += seconds
        self.boot += seconds * self.speed

    async def sleep(self, seconds: float) -> None:
        self.run(seconds / self.speed + 1e-6)

    def read(self, clock: int) -> float:
        self.run(next(self.delays, 0))
        return self.raw if clock == time.CLOCK_MONOTONIC_RAW else self.boot


def in_this_thread(fake: Callable[..., Any], real: Callable[..., Any]) -> Callable[..., Any]:
    """The clients of other tests may still run in their thread."""
    thread = threading.get_ident()
    return lambda *arguments: (fake if threading.get_ident() == thread else real)(*arguments)


@pytest.fixture
def machine() -> Machine:
    return Machine()


@pytest.fixture
def clock(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> FastClock:
    """Makes leases use the clocks and timers of `machine`."""
    monkeypatch.setattr(time, "clock_gettime", in_this_thread(machine.read, time.clock_gettime))
    monkeypatch.setattr(asyncio, "sleep", in_this_thread(machine.sleep, asyncio.sleep))
    clock = FastClock()
    monkeypatch.setattr("majorityd._lease.now", in_this_thread(clock.now, now))
    return clock


class UnansweredLease(Lease[threading.Event]):
    """A lease whose daemon hangs."""

    def __init__(self, machine: Machine, clock: FastClock, ttl: int) -> None:
        self._machine, self._clock = machine, clock
        self._granted(Duration(seconds=ttl), clock.now() + ttl)

    async def _extend(self, timeout: float) -> Duration:
        give_up = self._clock.now() + timeout
        while (left := give_up - self._clock.now()) > 0:
            await self._machine.sleep(min(left, self._attempt_timeout))
        raise Unavailable("no answer")


def test_clock_follows_the_faster_one_through_slews_in_both_directions(machine: Machine, clock: FastClock) -> None:
    for machine.speed, expected in (FAST, 65), (SLOW, 60), (1, 60), (SLOW, 60), (FAST, 65):
        start = clock.now()
        machine.run(60)
        assert clock.now() - start == pytest.approx(expected)


def test_clock_counts_suspend(machine: Machine, clock: FastClock) -> None:
    start = clock.now()
    machine.boot += 3600
    assert clock.now() - start == pytest.approx(3600)
    machine.speed = SLOW
    machine.run(60)
    assert clock.now() - start == pytest.approx(3660)


def test_time_between_reads_does_not_add_up(machine: Machine, clock: FastClock) -> None:
    offset = clock.now() - machine.raw
    machine.delays = itertools.cycle([1e-7, 3e-7, 0.01, 2e-7, 1e-6])
    for _ in range(10_000):
        clock.now()
    machine.delays = iter(())
    assert clock.now() - machine.raw == pytest.approx(offset, abs=1e-6)


@pytest.mark.parametrize("missing", [["CLOCK_BOOTTIME"], ["CLOCK_BOOTTIME", "CLOCK_MONOTONIC_RAW"]])
def test_system_without_these_clocks_uses_the_monotonic_one(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, missing: list[str]
) -> None:
    for name in missing:
        monkeypatch.delattr(time, name)
    monkeypatch.setattr(time, "monotonic", in_this_thread(lambda: machine.boot, time.monotonic))
    monkeypatch.setattr(time, "clock_gettime", in_this_thread(lambda _: machine.raw, time.clock_gettime))
    clock = FastClock()
    start = clock.now()
    machine.run(60)
    assert clock.now() - start == pytest.approx(60)


def test_clock_that_the_kernel_refuses_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "CLOCK_MONOTONIC_RAW", 1_000_000)
    assert FastClock().now() > 0


def test_check_fails_in_time_on_a_slow_clock(machine: Machine, clock: FastClock) -> None:
    machine.speed = SLOW
    lease = UnansweredLease(machine, clock, 30)
    machine.run(29.99)
    lease.check()
    machine.run(0.02)
    with pytest.raises(LockLost):
        lease.check()


@pytest.mark.parametrize("ttl", [1, 6, 20, 30, 300])
@pytest.mark.parametrize("speed", [0.9, SLOW, 1])
def test_loss_is_reported_when_the_lease_ends(machine: Machine, clock: FastClock, speed: float, ttl: int) -> None:
    machine.speed, end = speed, machine.raw + ttl
    asyncio.run(UnansweredLease(machine, clock, ttl)._extend_until_lost())
    assert 0 <= machine.raw - end < 0.003
