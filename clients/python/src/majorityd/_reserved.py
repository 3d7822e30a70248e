"""Items that the caller reserves, extends and acks by itself."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
from typing import Any, TypeVar

from _majorityd_shared.clock import now
from majorityd._arguments import INT32, duration, integer, number
from majorityd._daemons import Daemon, Daemons
from majorityd._lease import Event, end_in_spite_of_cancellation, seconds, timer_length
from majorityd._leased import BaseItem, Command, check_effects, consumer_name, log_death, nack_of, settle_by_call
from majorityd._proto import queue_pb2
from majorityd._session import RETURN_TIMEOUT
from majorityd.errors import Error, LockLost, OutcomeUnknown

# The longest wait of one call. Proxies cut a silent one after 15 s or more.
WAIT_STEP = 10.0


class BaseReservedItem(BaseItem[Event]):
    """An item from `Queue.reserve`. Nothing extends its lease but `extend`. Any thread or task may end it."""

    # Whether no extension can bring the lease back.
    _is_gone = False
    _timer: asyncio.TimerHandle | None = None

    def _lose(self, problem: LockLost) -> None:
        self._is_gone = True
        super()._lose(problem)

    def _watch(self) -> None:
        """Sets `lost` when the lease expires."""
        self._unwatch()
        if (left := self._until - now()) > 0:
            self._timer = asyncio.get_running_loop().call_later(timer_length(left), self._watch)
        else:
            self.lost.set()

    def _unwatch(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    async def _renew(self) -> None:
        sent = now()
        try:
            remaining = seconds(await self._extend(self._daemons.timeout))
        except LockLost as problem:
            self._lose(problem)
            raise
        # An expired lease can be extended until another worker takes the item.
        if not self._is_gone and not self._is_given_up:
            self._until, self._problem = sent + remaining, None
            self.lost.clear()
            self._watch()

    async def _ack(self) -> None:
        result, was_repeated = await self._settle(self._lease)
        if result.outcome == queue_pb2.LEASE_OUTCOME_OK or result.ending == queue_pb2.ITEM_ENDING_ACKED:
            is_own = was_repeated or result.outcome == queue_pb2.LEASE_OUTCOME_OK
            if is_own and isinstance(result, queue_pb2.AckThenResponse):
                await check_effects(self, result)
            return
        if was_repeated and result.outcome == queue_pb2.LEASE_OUTCOME_NO_SUCH_ITEM:
            raise OutcomeUnknown(f"{self} is gone, perhaps by an attempt of this ack that had no answer")
        raise self._lost_by(result)

    async def _nack(self, reason: str, delay: float | None, without_attempt: bool, dead: bool, details: str) -> None:
        nack = nack_of(self, reason, delay, without_attempt, dead, details)
        result, was_repeated = await self._settle(nack)
        if result.outcome == queue_pb2.LEASE_OUTCOME_BURIED:
            log_death(self, nack)
        if result.outcome in (queue_pb2.LEASE_OUTCOME_OK, queue_pb2.LEASE_OUTCOME_BURIED):
            return
        if was_repeated:
            raise OutcomeUnknown(f"the lease of {self} has ended, perhaps by an attempt of this nack without an answer")
        raise self._lost_by(result)

    async def _settle(self, command: Command) -> tuple[queue_pb2.SettleResult | queue_pb2.AckThenResponse, bool]:
        """Also returns whether an earlier attempt may have been applied."""
        was_repeated = False

        async def attempt(daemon: Daemon, seconds: float) -> queue_pb2.SettleResult | queue_pb2.AckThenResponse:
            nonlocal was_repeated
            try:
                if command is not self._lease or not self._then._request.ListFields():
                    return await settle_by_call(daemon, self._queue, command, seconds)
                request = queue_pb2.AckThenRequest(queue=self._queue, lease=self._lease, allow_pending=True)
                request.MergeFrom(self._then._request)
                return await daemon.call("QueueService/AckThen", request, queue_pb2.AckThenResponse, seconds)
            except OutcomeUnknown:
                was_repeated = True
                raise

        # From now on, another worker may have the item at any moment.
        was_given_up, self._is_given_up, self._until = self._is_given_up, True, -math.inf
        self._unwatch()
        try:
            return await self._daemons.repeat(attempt), was_repeated
        except Error:
            # After a refusal, such as QUEUE_FULL, `extend` makes the lease reliable again.
            self._is_given_up = was_given_up or was_repeated
            raise

    def _lost_by(self, result: queue_pb2.SettleResult | queue_pb2.AckThenResponse) -> Exception:
        if result.outcome not in queue_pb2.LeaseOutcome.values():
            return OutcomeUnknown(f"{self} has the outcome {result.outcome}, which this client does not know")
        problem = LockLost(f"{self} was removed or returned, or another worker has it")
        self._lose(problem)
        return problem


class ReservedItem(BaseReservedItem[asyncio.Event]):
    __doc__ = BaseReservedItem.__doc__
    _event = asyncio.Event

    async def ack(self) -> None:
        """Marks the item as done, with what `then` has noted. Raises LockLost if it is no longer this caller's.

        If the item was acked before, also by another worker, this changes nothing. If it is done but an effect is
        missing, raises an Error that says so: OutcomeUnknown if the effect is still to come.
        """
        await self._ack()

    async def nack(
        self,
        reason: str = "",
        *,
        delay: float | None = None,
        without_attempt: bool = False,
        dead: bool = False,
        details: str = "",
    ) -> None:
        """Returns the item. If it has attempts left, it comes again after `delay` seconds or the queue's back-off.

        With `without_attempt`, this delivery does not count. With `dead`, the item is dead at once. It keeps the end
        of `details`, such as a traceback. Raises LockLost like `ack`.

        At a stop, pass `delay=0` with `without_attempt`, so that another worker gets the item at once.
        """
        await self._nack(reason, delay, without_attempt, dead, details)

    async def extend(self) -> None:
        """Starts the lease's `ttl` again. Raises LockLost if the item was removed, or another worker has it."""
        await self._renew()


AnyReserved = TypeVar("AnyReserved", bound=BaseReservedItem[Any])


async def give_back(items: list[AnyReserved]) -> None:
    """Returns items of one queue that the caller has not seen."""
    if not items:
        return
    request = queue_pb2.NackRequest(queue=items[0]._queue)
    for item in items:
        item._unwatch()
        request.items.append(nack_of(item, "", delay=0, without_attempt=True))
    with contextlib.suppress(Error):
        await items[0]._daemons.call("QueueService/Nack", request, queue_pb2.NackResponse, timeout=RETURN_TIMEOUT)


async def reserve(
    daemons: Daemons, queue: str, kind: type[AnyReserved], count: int, ttl: float | None, wait: float
) -> list[AnyReserved]:
    request = queue_pb2.ReserveRequest(
        queue=queue, max_items=integer("count", count, INT32), lease_ttl=duration("ttl", ttl), consumer=consumer_name()
    )
    until = now() + number("wait", wait)

    async def attempt(daemon: Daemon, timeout: float) -> list[AnyReserved]:
        sent = now()
        step = min(max(until - sent, 0), WAIT_STEP)
        request.wait_timeout.FromNanoseconds(math.ceil(step * 1e9))
        answer = await daemon.call("QueueService/Reserve", request, queue_pb2.ReserveResponse, step + timeout)
        return [kind(daemons, queue, reserved, sent) for reserved in answer.items]

    with daemons.waiting():
        while True:
            items = await daemons.repeat(attempt, timeout=max(until - now(), 0) + daemons.timeout)
            try:
                # After a wait, little or nothing is left if the time counts from the request. So start it again.
                late = [item for item in items if item._until - now() < item._ttl * 0.9]
                await asyncio.gather(*(item._confirm(item._ttl) for item in late))
                trouble = next((item._trouble for item in items if item._trouble), None)
                items = [item for item in items if not item.lost.is_set()]
                # While one extension is slow, the leases of the other items run out.
                while expiring := [item for item in items if item._until - now() < item._ttl / 3]:
                    await give_back(expiring)
                    items = [item for item in items if item not in expiring]
                daemons.check_open()
            except (asyncio.CancelledError, RuntimeError):
                await end_in_spite_of_cancellation(functools.partial(give_back, items))
                raise
            for item in items:
                item._watch()
            if items or not now() < until:
                # An empty list would say that no item was ready.
                if trouble and not items:
                    raise trouble
                return items
