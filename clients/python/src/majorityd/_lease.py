"""How long a lease is valid, and how it is extended. The rules are the same for locks and queue items.

A client must not believe in its lease for longer than the daemons do. So the time of a lease counts from the moment
*before* the request that was answered with it.
"""

from __future__ import annotations

import asyncio
import logging
import math
import threading
from collections.abc import Awaitable, Callable
from typing import Any, Generic, NoReturn, TypeVar

from google.protobuf.duration_pb2 import Duration

from _majorityd_shared.clock import TIMER_SPEED_MIN, now
from majorityd._endpoints import Metadata
from majorityd.errors import LockLost, Unavailable

log = logging.getLogger("majorityd")

Event = TypeVar("Event", asyncio.Event, threading.Event)

# Timers stand still while the machine sleeps, but leases expire. So no timer is longer than this.
TIMER_MAX = 1.0
# A slew delays a timer of this length too little to be worth another wake-up.
TIMER_SHORT = 0.02


def timer_length(left: float) -> float:
    """How long to sleep before reading the clock again. Even a slow timer then ends within 3 ms of `left`."""
    return left if left <= TIMER_SHORT else min(left * TIMER_SPEED_MIN, TIMER_MAX)


def seconds(duration: Duration) -> float:
    return duration.ToNanoseconds() / 1e9


class Lease(Generic[Event]):
    """A right that expires unless it is extended."""

    #: Set when the lease is lost. Then another client may have the lock or the item.
    lost: Event
    #: Higher than that of every earlier holder. Send it with each write, so that the resource can refuse lower ones.
    token: int

    _ttl: float
    _until = -math.inf
    _problem: LockLost | None = None
    # Why the lease could not be extended since it was last extended.
    _trouble: Exception | None = None
    # Whether an ack or nack may have ended the lease, or still may.
    _is_given_up = False
    # The header with the latest recovery that the lease has outlasted.
    _reclaim: Metadata = ()
    _is_confirming = False

    def check(self) -> None:
        """Raises LockLost if the lease is lost. Call it before each access to what the lease protects."""
        if self._problem is None and now() >= self._until:
            reason = f"; it was not extended: {describe(self._trouble)}" if self._trouble else ""
            self._problem = LockLost(f"the lease of {self} has ended{reason}")
            self._problem.__cause__ = self._trouble
        if self._problem is not None:
            raise self._problem

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            f"{self} can't be pickled, because a copy would not notice when the lease is lost: send the values that "
            "you need, such as `token`"
        )

    def __copy__(self) -> Any:
        return self

    @property
    def _attempt_timeout(self) -> float:
        """Seconds for one attempt to extend: short enough to ask another daemon before the lease expires."""
        # Before the work begins, a slow answer is better than none. No work would start on a slow network.
        return min(max(self._ttl / (2 if self._is_confirming else 4), 0.25), 5)

    def _granted(self, ttl: Duration, until: float) -> None:
        self._ttl, self._until, self._problem, self._trouble = seconds(ttl), until, None, None
        self._reclaim = ()

    def _lose(self, problem: LockLost) -> None:
        self._problem = self._problem or problem
        self.lost.set()

    async def _extend(self, timeout: float) -> Duration:
        """Asks the daemons to extend the lease. Returns how long it is valid."""
        raise NotImplementedError

    async def _extend_once(self, timeout: float) -> None:
        sent = now()
        self._until = sent + seconds(await self._extend(timeout))

    def _has_half_left(self) -> bool:
        return self._until - now() >= self._ttl / 2

    async def _extend_before_work(self, timeout: float) -> None:
        """Raises unless the lease is valid afterwards."""
        self._is_confirming = True
        try:
            await self._extend_once(timeout)
            # After retries or a slow write, a second extension leaves more.
            if not self._has_half_left():
                await self._extend_once(self._attempt_timeout)
            if now() >= self._until:
                raise Unavailable(f"extending {self} takes all of its {self._ttl:g} s: raise `ttl`")
        finally:
            self._is_confirming = False

    async def _reclaiming(self, extend: Callable[[Metadata, float], Awaitable[Duration]], timeout: float) -> Duration:
        """Makes one attempt to extend. After a restart of all servers, no daemon may know that the lease is valid.

        The error then has the id of the recovery. Repeating it means: "my lease was still valid after I got this id".
        """
        give_up = now() + timeout
        try:
            return await extend(self._reclaim, timeout)
        except Unavailable as error:
            is_certain = now() < self._until and not (self._is_given_up or self._problem)
            if error.reason != "RECOVERING" or "recovery" not in error.metadata or not is_certain:
                raise
            self._reclaim = (("majorityd-recovery", error.metadata["recovery"]),)
        return await extend(self._reclaim, max(give_up - now(), 0.001))

    def _time_to_extension(self) -> float:
        return self._until - self._ttl * 2 / 3 - now()

    async def _extend_until_lost(self) -> LockLost:
        """Extends the lease whenever a third of it has passed. Returns why it ended."""
        while True:
            while (pause := self._time_to_extension()) > 0:
                await asyncio.sleep(timer_length(pause))
            try:
                Lease.check(self)
                # The last attempt has to end in time even if its timer is slow.
                left = self._until - now()
                last_attempt = min(left, self._attempt_timeout / TIMER_SPEED_MIN)
                await self._extend_once(left - last_attempt * (1 - TIMER_SPEED_MIN))
                self._trouble = None
            except LockLost as problem:
                return problem
            except Exception as error:
                # Whatever it is, such as a token function that has failed: it may work until the lease expires.
                if self._trouble is None:
                    log.warning("%s is not extended, trying again: %s", self, describe(error))
                    # The last error may only say that no time was left.
                    self._trouble = error
                retry_at = min(now() + min(self._ttl / 20, TIMER_MAX), self._until)
                while (pause := retry_at - now()) > 0:
                    await asyncio.sleep(timer_length(pause))


class Extending(asyncio.Future[LockLost]):
    """Extends a lease until this is cancelled. The result says why the lease has ended.

    Most jobs end long before their first extension. So a timer, which costs less than a task, starts the task.
    """

    def __init__(self, lease: Lease[Any]) -> None:
        super().__init__()
        self._lease = lease
        pause = timer_length(lease._time_to_extension())
        self._step: asyncio.TimerHandle | asyncio.Task[LockLost] = self.get_loop().call_later(pause, self._start)

    def cancel(self, msg: Any = None) -> bool:
        self._step.cancel()
        return super().cancel(msg)

    def _start(self) -> None:
        self._step = asyncio.create_task(self._lease._extend_until_lost())
        self._step.add_done_callback(self._on_end)

    def _on_end(self, task: asyncio.Task[LockLost]) -> None:
        if self.done():
            return
        if task.cancelled():
            # The end of asyncio.run cancels all tasks, but the job may still run.
            self._start()
        elif (error := task.exception()) is not None:
            self.set_exception(error)
        else:
            self.set_result(task.result())


def describe(error: BaseException) -> str:
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:
        # The exception comes from the caller's code, and may have a broken __str__.
        return type(error).__name__


async def end_in_spite_of_cancellation(end: Callable[[], Awaitable[None]]) -> None:
    """Ends a lease in a task that was cancelled. The end of asyncio.run may cancel the task a second time."""
    try:
        await end()
    except asyncio.CancelledError:
        await end()
