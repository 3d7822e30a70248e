"""Extends and ends all leases of a process, on a thread of its own.

So no task is too long, and no call holds up Celery's loop. The keeper outlives connections, because a task goes on
when its worker connects again.
"""

from __future__ import annotations

import functools
import logging
import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, TypeVar

from _majorityd_shared import clock
from majorityd_celery import _native
from majorityd_celery._daemons import BATCH_MAX, Caller, Daemons, Json, failure
from majorityd_celery._errors import Failure, log
from majorityd_celery._leases import Lease, Owner, Stage, seconds

Entry = TypeVar("Entry")

# Seconds between two checks of all leases.
TICK = 0.2
# Seconds between two batches of acks. The first ack after a pause is sent at once.
ACK_INTERVAL = 0.02
TRY_TIMEOUT_MIN, TRY_TIMEOUT_MAX = 0.5, 5.0
WITHOUT_ATTEMPT = {"delay": "0s", "withoutAttempt": True}


@dataclass(eq=False)
class _Verdict:
    lease: Lease
    #: The fields of a nack, or None for an ack.
    nack: Json | None
    give_up: float


class Keeper:
    def __init__(self, daemons: Daemons) -> None:
        #: Also protects the leases and their owners.
        self.lock = _native.Lock()
        self._daemons, self._caller = daemons, Caller(daemons)
        self._leases: set[Lease] = set()
        self._verdicts: dict[Lease, _Verdict] = {}
        self._alarm = _native.Alarm()
        self._is_started = False
        self._next_check = self._next_extension = 0.0
        # When the next running task has to stop, unless its lease is extended.
        self._next_stop = math.inf
        self._failures = 0

    def start(self) -> None:
        with self.lock:
            if not self._is_started:
                self._is_started = True
                _native.start_thread(self._run)

    def add(self, lease: Lease) -> None:
        with self.lock:
            if not self._leases:
                self._alarm.ring()
            self._leases.add(lease)

    def ack(self, lease: Lease) -> None:
        self._end(lease, None)

    def nack(self, lease: Lease, **fields: object) -> None:
        self._end(lease, fields)

    def give_back(self, lease: Lease) -> None:
        """Returns an item that is not at fault."""
        if lease.has_failed:
            self.nack(lease, reason="its consumer has raised an exception; see the log of that")
        else:
            self.nack(lease, **WITHOUT_ATTEMPT)

    def has_verdicts(self, owner: Owner) -> bool:
        """Whether acks or nacks are still on their way."""
        with self.lock:
            return any(lease.owner is owner for lease in self._verdicts)

    def _end(self, lease: Lease, nack: Json | None) -> None:
        with self.lock:
            if lease.stage is Stage.ENDED:
                return
            lease.stage = Stage.ENDED
            self._leases.discard(lease)
            if not lease.is_lost:
                self._verdicts[lease] = _Verdict(lease, nack, time.monotonic() + lease.ttl)
                self._alarm.ring()
            lease.owner.on_end(lease)

    # ----------------------------------------------------------------------------
    # The thread

    def _run(self) -> None:
        while True:
            try:
                self._make_round()
            except Exception:
                log.exception("keeping the leases has failed; trying again")
                _native.sleep(TICK)

    def _make_round(self) -> None:
        """One thread sends both extensions and acks, so that no promise to a recovery follows an ack."""
        began, failures = time.monotonic(), self._failures
        calls = [*self._extensions(), *self._settlements()]
        for call in calls:
            call()
            self._check()
        if self._failures > failures:
            _native.sleep(self._daemons.pause(self._failures))
        elif calls:
            self._failures = 0
            _native.sleep(max(began + ACK_INTERVAL - time.monotonic(), 0))
        else:
            self._alarm.wait(TICK if self._leases else None)
        self._check()

    def _check(self) -> None:
        """Acts on leases whose time is up, and on tasks that Celery has dropped."""
        now = time.monotonic()
        if now < self._next_check:
            return
        self._next_check, self._next_stop = now + TICK / 2, math.inf
        timed_out = []
        with self.lock:
            for lease in list(self._leases):
                if lease.is_dropped and lease.is_dropped():
                    self.give_back(lease)
                elif lease.is_lost or lease.has_timed_out:
                    continue
                elif (rest := lease.time_to_stop()) > 0:
                    self._next_stop = min(self._next_stop, now + rest)
                elif lease.stage is Stage.WAITING:
                    self.give_back(lease)
                else:
                    lease.has_timed_out = True
                    lease.owner.on_time_out(lease)
                    timed_out.append(lease)
        for lease in timed_out:
            log.error("the lease of %s could not be extended in time, so it may run twice", lease)

    def _extensions(self) -> Iterator[Callable[[], None]]:
        # Looking at thousands of leases after each ack would be costly.
        if time.monotonic() < self._next_extension and not self._failures:
            return
        self._next_extension = time.monotonic() + TICK / 2
        with self.lock:
            due = [lease for lease in self._leases if lease.needs_extension()]
        # The promise to a recovery covers all leases of a call.
        for (queue, recovery), leases in _batches(due, lambda it: (it.queue, it.recovery if it.left() > 0 else "")):
            yield functools.partial(self._extend, queue, recovery, leases)

    def _settlements(self) -> Iterator[Callable[[], None]]:
        with self.lock:
            verdicts = list(self._verdicts.values())
        for (queue, is_ack), batch in _batches(verdicts, lambda it: (it.lease.queue, it.nack is None)):
            yield functools.partial(self._settle, queue, is_ack, batch)

    def _extend(self, queue: str, recovery: str, leases: list[Lease]) -> None:
        asked, headers = clock.now(), {"majorityd-recovery": recovery} if recovery else {}
        request = {"queue": queue, "leases": [lease.name() for lease in leases]}
        results, recovery = self._try("Extend", request, len(leases), headers)
        for lease, result in zip(leases, results, strict=True):
            if isinstance(result, Failure):
                if recovery and lease.left() > 0:
                    lease.recovery = recovery
            elif "extended" in result:
                with self.lock:
                    lease.until = asked + seconds(result["extended"]["remaining"])
                    lease.has_timed_out = False
            else:
                self._lose(lease)

    def _lose(self, lease: Lease) -> None:
        with self.lock:
            lease.is_lost, stage = True, lease.stage
            if stage is Stage.WAITING:
                self._end(lease, None)
        consequence = "it does not start here" if stage is Stage.WAITING else "it may run twice"
        log.error("the lease of %s is lost: it was removed, or another worker has it. So %s", lease, consequence)

    def _settle(self, queue: str, is_ack: bool, verdicts: list[_Verdict]) -> None:
        entries = [{**verdict.lease.name(), **(verdict.nack or {})} for verdict in verdicts]
        request = {"queue": queue, "leases" if is_ack else "items": entries}
        results, _ = self._try("Ack" if is_ack else "Nack", request, len(entries), {})
        for verdict, result in zip(verdicts, results, strict=True):
            if not isinstance(result, Failure):
                _report(verdict, result.get("outcome"))
            elif time.monotonic() < verdict.give_up:
                continue
            else:
                level = logging.ERROR if is_ack else logging.WARNING
                log.log(level, "the outcome of %s was not stored, so it comes again: %s", verdict.lease, result)
            with self.lock:
                del self._verdicts[verdict.lease]

    def _try(self, method: str, request: Json, count: int, headers: dict[str, str]) -> tuple[list[Json | Failure], str]:
        """Returns a result for each entry, and the id of a recovery if there is one."""
        timeout = min(max(self._daemons.settings.lease_ttl / 6, TRY_TIMEOUT_MIN), TRY_TIMEOUT_MAX)
        timeout = min(timeout, max(self._next_stop - time.monotonic(), TICK))
        results: list[Json | Failure]
        try:
            answer = self._caller.try_once(f"QueueService/{method}", request, timeout, headers)
            results = [failure(entry["error"]) if "error" in entry else entry for entry in answer.body["results"]]
            recovery = answer.recovery
        except Failure as error:
            results, recovery = [error] * count, getattr(error, "recovery", "")
        if problem := next((result for result in results if isinstance(result, Failure)), None):
            self._failures += 1
            if self._failures == len(self._daemons.settings.endpoints) + 1:
                log.warning("%s in queue %r has failed; trying again: %s", method, request["queue"], problem)
        return results, recovery


def _report(verdict: _Verdict, outcome: object) -> None:
    lease = verdict.lease
    if outcome == "LEASE_OUTCOME_BURIED" and verdict.nack:
        # Celery never hears of this.
        reason = verdict.nack.get("reason")
        advice = "`majorityd queue redrive` lets it run again"
        log.error("%s is dead after attempt %d: %s. %s", lease, lease.attempt, reason, advice)
    elif outcome == "LEASE_OUTCOME_LEASE_LOST" and verdict.nack is None:
        log.error("the lease of %s had ended before its ack, so it may run twice", lease)


def _batches(entries: Iterable[Entry], key: Callable[[Entry], Any]) -> Iterator[tuple[Any, list[Entry]]]:
    groups = defaultdict(list)
    for entry in entries:
        groups[key(entry)].append(entry)
    for name, group in groups.items():
        for first in range(0, len(group), BATCH_MAX):
            yield name, group[first : first + BATCH_MAX]
