"""Working on a queue: the part that is the same with and without asyncio.

A `Consume` stream delivers items and takes their acks. The leases are extended only by calls, which any daemon answers.
So when the stream breaks, functions finish their items, and calls ack them. And a process that hangs loses its items,
also behind a proxy.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Generic, TypeVar

from google.protobuf.message import Message

from majorityd._arguments import UINT32, duration, integer, number, text
from majorityd._clock import now
from majorityd._connection import heartbeat_interval
from majorityd._daemons import Daemon, Daemons, Streams, back_off
from majorityd._endpoints import Metadata
from majorityd._functions import NotRunError
from majorityd._lease import Pauses, describe, end_in_spite_of_cancellation, log
from majorityd._leased import BaseItem, Command, Settled, nack_of, settle_by_call
from majorityd._proto import queue_pb2
from majorityd._queue import Queue
from majorityd.errors import Error, LockLost, Retry, is_temporary

# How long a daemon may take to end a stream that the worker has closed.
CLOSE_GRACE = 2.0
# The longest delay of a nack.
DELAY_MAX = 7 * 86_400.0
# How long a stream may take to answer an ack or nack. The daemon tries for 10 s.
SETTLE_TIMEOUT = 15.0
# How long a worker waits to learn the outcome of effects that are still to come.
EFFECTS_WAIT = 10.0


AnyItem = TypeVar("AnyItem", bound=BaseItem[Any])


class Delivery:
    """One `Consume` stream."""

    def __init__(self, daemon: Daemon, request: queue_pb2.ConsumeRequest.Open, metadata: Metadata) -> None:
        self._commands: asyncio.Queue[queue_pb2.ConsumeRequest | None] = asyncio.Queue()
        self._commands.put_nowait(queue_pb2.ConsumeRequest(open=request))
        self.daemon = daemon
        self._is_closed = False
        self._answers: dict[str, asyncio.Future[queue_pb2.ConsumeResponse.Settled | None]] = {}
        self.ended = asyncio.Event()
        self.stream = daemon.exchange("QueueService/Consume", self._requests(), queue_pb2.ConsumeResponse, metadata)

    async def _requests(self) -> AsyncIterator[Message]:
        while (command := await self._commands.get()) is not None:
            yield command

    async def read(self) -> queue_pb2.ConsumeResponse:
        event = await self.stream.read()
        if event.HasField("settled"):
            answer = self._answers.pop(event.settled.lease.lease_id, None)
            if answer is not None and not answer.done():
                answer.set_result(event.settled)
        return event

    async def settle(self, command: Command) -> Settled | None:
        """Sends an ack or nack. Returns None if that failed, and a call has to do it."""
        if self._is_closed:
            return None
        answer = self._answers[command.lease_id] = asyncio.get_running_loop().create_future()
        if isinstance(command, queue_pb2.ItemLease):
            self._commands.put_nowait(queue_pb2.ConsumeRequest(ack=command))
        else:
            self._commands.put_nowait(queue_pb2.ConsumeRequest(nack=command))
        settled = answer.result() if (await asyncio.wait({answer}, timeout=SETTLE_TIMEOUT))[0] else None
        return settled if settled is not None and settled.HasField("outcome") else None

    def close(self) -> None:
        """Asks the daemon for no more items. It then ends the stream."""
        self._is_closed = True
        self._commands.put_nowait(None)

    def end(self) -> None:
        self.close()
        self.stream.cancel()
        self.ended.set()
        for answer in self._answers.values():
            if not answer.done():
                answer.set_result(None)


class Work(Generic[AnyItem]):
    """Calls a function for each item of a queue, for up to `concurrency` items at a time."""

    def __init__(
        self,
        daemons: Daemons,
        queue: str,
        kind: type[AnyItem],
        function: Callable[[AnyItem], Awaitable[object]],
        *,
        concurrency: int,
        ttl: float | None,
    ) -> None:
        self._daemons, self._queue, self._kind, self._function = daemons, text("queue", queue), kind, function
        self._open = queue_pb2.ConsumeRequest.Open(
            queue=self._queue,
            max_in_flight=integer("concurrency", concurrency, UINT32),
            lease_ttl=duration("ttl", ttl),
            client_extends=True,
            heartbeat_interval=heartbeat_interval(),
        )
        self._concurrency = concurrency
        # Why the function can't be used.
        self._misuse: NotRunError | None = None
        self._stopping = asyncio.Event()
        self._delivery: Delivery | None = None
        self._extending: dict[str, tuple[AnyItem, asyncio.Task[LockLost]]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def stop(self) -> None:
        """Takes no more items. `run` returns when the functions have finished."""
        self._stopping.set()
        if self._delivery is not None:
            self._delivery.close()

    async def run(self) -> None:
        """Works until `stop`. If it is cancelled, it cancels the functions and returns their items."""
        self._slots, self._misuse = asyncio.Semaphore(self._concurrency), None
        self._pauses = Pauses()
        watching = asyncio.create_task(self._pauses.watch())
        consuming = asyncio.create_task(self._consume())
        stopping = asyncio.create_task(self._stopping.wait())
        try:
            await asyncio.wait({consuming, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if self._delivery is not None:
                await asyncio.wait({consuming}, timeout=CLOSE_GRACE)
            self._stopping.set()
            consuming.cancel()
            await asyncio.wait({consuming, *self._tasks})
            if not consuming.cancelled():
                consuming.result()
            if self._misuse is not None:
                raise self._misuse
        finally:
            # An ack must not wait for room any more.
            self._stopping.set()
            for task in (watching, consuming, stopping, *self._tasks):
                task.cancel()
            await asyncio.wait({consuming, *self._tasks})
            # Another run may be on another event loop.
            self._stopping = asyncio.Event()

    async def _consume(self) -> None:
        """Reads one stream after the other."""

        async def attempt(daemon: Daemon, seconds: float) -> Delivery:
            delivery = Delivery(daemon, self._open, await daemon.metadata(seconds))
            try:
                await delivery.stream.wait_for_daemon(seconds)
            except BaseException:
                delivery.end()
                raise
            return delivery

        streams = Streams(self._daemons)
        while not self._stopping.is_set():
            # A new stream does not count the items of earlier ones. Each cut would add items that wait for a slot.
            if len(self._tasks) >= self._concurrency > 0:
                await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
                continue
            self._delivery = delivery = await streams.open(attempt)
            try:
                while True:
                    self._on_event(await delivery.read(), delivery)
                    streams.on_progress()
            except Error as error:
                if not (is_temporary(error) or (error.retry_after and streams.count > 1)):
                    raise
                if not self._stopping.is_set():
                    log.info("queue %r: %s; connecting again", self._queue, error)
            finally:
                self._delivery = None
                delivery.end()
            if not self._stopping.is_set():
                await streams.on_end(delivery.daemon, delivery.stream)

    def _on_event(self, event: queue_pb2.ConsumeResponse, delivery: Delivery) -> None:
        if event.HasField("item"):
            item = self._kind(self._daemons, self._queue, event.item)
            task = asyncio.create_task(self._work(item, delivery))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        elif event.HasField("lost") and event.lost.lease.lease_id in self._extending:
            item, extending = self._extending[event.lost.lease.lease_id]
            item._lose(LockLost(f"{item} was removed, or another worker has it"))
            extending.cancel()

    async def _work(self, item: AnyItem, delivery: Delivery) -> None:
        """Handles one item, from its arrival to its ack or nack."""
        if self._pauses.is_recent():
            # Another worker may have the item by now.
            await item._confirm()
        extending = asyncio.create_task(item._extend_until_lost())
        self._extending[item._lease.lease_id] = item, extending
        try:
            async with self._slots:
                if self._stopping.is_set():
                    await self._return_unbegun(item, delivery)
                else:
                    await self._handle(item, extending, delivery)
        except Exception:
            log.exception("the worker has failed on %s, which comes again if it has attempts left", item)
            delivery.close()
        finally:
            extending.cancel()
            del self._extending[item._lease.lease_id]

    async def _return_unbegun(self, item: AnyItem, delivery: Delivery) -> None:
        # On an open stream, the daemon could deliver the item here again.
        await delivery.ended.wait()
        await self._settle(item, _stopped(item), delivery)

    async def _handle(self, item: AnyItem, extending: asyncio.Task[LockLost], delivery: Delivery) -> None:
        with contextlib.suppress(LockLost):
            item.check()
        if item._problem is not None or extending.done():
            await self._give_up(item, extending, delivery)
            return
        working = asyncio.ensure_future(self._function(item))

        async def give_back() -> None:
            working.cancel()
            await asyncio.wait({working})
            # A thread can't be cancelled, so its function may have finished.
            await self._settle(item, _stopped(item) if working.cancelled() else _result(item, working), delivery)

        try:
            await asyncio.wait({working, extending}, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            await end_in_spite_of_cancellation(give_back)
            raise
        error = working.exception() if working.done() and not working.cancelled() else None
        if isinstance(error, NotRunError):
            self._misuse = error
            self.stop()
            await self._return_unbegun(item, delivery)
        elif working.done():
            await self._settle(item, _result(item, working), delivery)
        else:
            item._lose(item._problem or extending.result())
            working.cancel()
            await asyncio.wait({working})
            await self._give_up(item, extending, delivery)

    async def _give_up(self, item: AnyItem, extending: asyncio.Task[LockLost], delivery: Delivery) -> None:
        """Returns an item whose lease has ended.

        That is certain only if a daemon has said so. After a pause of this process, the item may still be in flight on
        the stream, and a daemon that ignores `client_extends` extends its lease.
        """
        problem = item._problem or extending.result()
        log.warning("%s", problem)
        await self._settle(item, nack_of(item, str(problem), delay=0), delivery)

    async def _ack_then(self, item: AnyItem) -> Command:
        """Acks with effects. Returns what frees the item's place on the stream: an ack only if the lease has ended."""
        request = queue_pb2.AckThenRequest(queue=self._queue, lease=item._lease, allow_pending=True)
        request.MergeFrom(item._then._request)
        try:
            answer = await self._ack_when_there_is_room(item, request)
        except Exception as error:
            log.error("the ack of %s is not confirmed; the item is returned unless it is done: %s", item, error)
            may_pass = isinstance(error, Error) and (is_temporary(error) or _lacks_room(error, request))
            return nack_of(item, describe(error), without_attempt=may_pass)
        if answer.outcome not in queue_pb2.LeaseOutcome.values():
            # A plain ack could finish the item without its effects.
            return nack_of(item, f"the ack has the outcome {answer.outcome}, which this client does not know")
        for position in await self._left_out(request, answer):
            key = request.effects[position].increment.key
            log.warning("%s is done, but the increment of %r was left out: the key changed during the ack", item, key)
        return item._lease

    async def _left_out(self, request: queue_pb2.AckThenRequest, answer: queue_pb2.AckThenResponse) -> list[int]:
        """The positions of the effects that will never happen. Waits a while for those that are still to come."""
        positions = {at for at, outcome in enumerate(answer.effects) if outcome == queue_pb2.EFFECT_OUTCOME_LEFT_OUT}
        # The answer to a repeated ack says nothing about effects.
        if answer.ending == queue_pb2.ITEM_ENDING_ACKED or queue_pb2.EFFECT_OUTCOME_PENDING in answer.effects:
            with contextlib.suppress(Error):
                done = await Queue(self._daemons, self._queue).wait_for_item(request.lease.id, EFFECTS_WAIT)
                positions.update(done.left_out_effects)
        return sorted(at for at in positions if at < len(request.effects))

    async def _ack_when_there_is_room(
        self, item: AnyItem, request: queue_pb2.AckThenRequest
    ) -> queue_pb2.AckThenResponse:
        """Repeats an ack while a queue or the servers are full. `_work` extends the lease meanwhile."""
        refusals = 0
        while True:
            timeout = max(item._until - now(), self._daemons.timeout)
            try:
                return await self._daemons.call(
                    "QueueService/AckThen", request, queue_pb2.AckThenResponse, timeout=timeout, is_lasting=True
                )
            except Error as error:
                # Only workers of this queue can make room in it, so they must not wait for that.
                is_own = error.reason == "QUEUE_FULL" and error.metadata.get("queue") == self._queue
                if is_own or not _lacks_room(error, request) or self._stopping.is_set():
                    raise
                if not refusals:
                    log.warning("%s is done, and its ack waits for room: %s", item, error)
                await back_off(refusals, error.retry_after or 1)
                refusals += 1

    async def _settle(self, item: AnyItem, command: Command, delivery: Delivery) -> None:
        def attempt(daemon: Daemon, seconds: float) -> Awaitable[Settled]:
            return settle_by_call(daemon, self._queue, command, seconds)

        item._is_given_up = True
        if isinstance(command, queue_pb2.ItemLease) and item._then._request.ListFields():
            try:
                command = await self._ack_then(item)
            except asyncio.CancelledError:
                await end_in_spite_of_cancellation(lambda: self._settle(item, _stopped(item), delivery))
                raise
        settled = await delivery.settle(command)
        try:
            if settled is None:
                # While the lease lasts, no other worker gets the item.
                timeout = max(item._until - now(), self._daemons.timeout)
                settled = await self._daemons.repeat(attempt, timeout=timeout, is_lasting=True)
        except Exception as error:
            log.warning("the result of %s was not stored, so it comes again if it has attempts left: %s", item, error)
            # The stream may have refused it, too. Then the item may stay in flight until the stream ends.
            delivery.close()
            return
        is_ack = isinstance(command, queue_pb2.ItemLease)
        if settled.outcome == queue_pb2.LEASE_OUTCOME_BURIED:
            log.warning("%s is dead after attempt %d", item, item.attempt)
        if is_ack and settled.outcome == queue_pb2.LEASE_OUTCOME_LEASE_LOST:
            log.warning("%s was done, but its lease had ended before, so it may be done twice", item)
        if is_ack and settled.HasField("ending") and settled.ending != queue_pb2.ITEM_ENDING_ACKED:
            log.warning("%s was cancelled or purged before its ack, so it has no result and no effects", item)


async def run_all(works: Sequence[Work[Any]]) -> None:
    """Works on several queues. If one of them fails, the others finish their items."""
    if not works:
        raise RuntimeError("this client has no workers; make one with `client.worker`")
    tasks = [asyncio.create_task(work.run()) for work in works]
    try:
        await asyncio.gather(*tasks)
    finally:
        for work, task in zip(works, tasks, strict=True):
            if not task.done():
                work.stop()
        await asyncio.wait(tasks)


def _result(item: AnyItem, working: asyncio.Future[object]) -> Command:
    """The ack of an item whose function has ended, or the nack if it has raised an exception."""
    error = asyncio.CancelledError("cancelled") if working.cancelled() else working.exception()
    if error is None:
        return item._lease
    if isinstance(error, Retry):
        return nack_of(item, str(error), delay=_allowed_delay(item, error.delay), without_attempt=error.without_attempt)
    log.error("%s failed in attempt %d", item, item.attempt, exc_info=error)
    return nack_of(item, describe(error))


def _allowed_delay(item: AnyItem, delay: float | None) -> float | None:
    """The nearest delay that daemons accept."""
    if delay is None:
        return None
    delay = number("delay", delay)
    if delay > DELAY_MAX:
        log.warning("%s comes again after 7 days, the longest delay, instead of %s s", item, delay)
    return min(max(delay, 0), DELAY_MAX)


def _lacks_room(error: Error, request: queue_pb2.AckThenRequest) -> bool:
    """Whether the ack may succeed when others have made room for its effects."""
    if error.reason != "QUEUE_FULL":
        return error.reason == "OUT_OF_MEMORY"
    full = error.metadata.get("queue")
    puts = sum(effect.put.queue == full for effect in request.effects) - (full == request.queue)
    return puts <= int(error.metadata.get("items_max", puts))


def _stopped(item: AnyItem) -> queue_pb2.ItemNack:
    return nack_of(item, "the worker was stopped", delay=0, without_attempt=True)
