"""Working on a queue: the part that is the same with and without asyncio.

A `Consume` stream delivers items and takes their acks. The leases are extended only by calls, which any daemon answers.
So when the stream breaks, functions finish their items, and calls ack them. And a process that hangs loses its items,
also behind a proxy.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import weakref
from collections.abc import Awaitable, Callable
from typing import Any, Generic, NoReturn, TypeVar

from _majorityd_shared.clock import now
from majorityd import _process, _verdicts
from majorityd._arguments import UINT32, duration, integer, number, text
from majorityd._connection import heartbeat_interval
from majorityd._daemons import Daemon, Daemons, Streams, back_off
from majorityd._delivery import Delivery
from majorityd._functions import NotRunError
from majorityd._lease import TIMER_MAX, Extending, describe, end_in_spite_of_cancellation, log
from majorityd._leased import (
    BaseItem,
    Command,
    Settled,
    check_effects,
    consumer_name,
    log_death,
    nack_of,
    settle_by_call,
)
from majorityd._proto import queue_pb2
from majorityd._threads import Call
from majorityd.errors import Error, LockLost, is_temporary

# How long a daemon may take to end a stream that the worker has closed.
CLOSE_GRACE = 2.0
# How long a function in a thread may take to notice its timeout. Then it gets an exception.
TIMEOUT_GRACE = 5.0
# How long a function that has timed out may take to clean up.
END_GRACE = 30.0
# How long a function may take to end after the loss of its item. Then it is stuck.
LOSS_GRACE = 1.0
# Seconds between two checks whether the process can end.
EXIT_INTERVAL = 0.1
# How long a worker may overlook its stop while it tries to extend the lease of a new item.
CONFIRM_STEP = 6.0


AnyItem = TypeVar("AnyItem", bound=BaseItem[Any])

all_works: weakref.WeakSet[Work[Any]] = weakref.WeakSet()
# Set for good when a function that has timed out does not end.
_is_process_ending = False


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
        timeout: float | None,
        details: bool,
    ) -> None:
        self._daemons, self._queue, self._kind, self._function = daemons, text("queue", queue), kind, function
        self._open = queue_pb2.ConsumeRequest.Open(
            queue=self._queue,
            max_in_flight=integer("concurrency", concurrency, UINT32),
            lease_ttl=duration("ttl", ttl),
            client_extends=True,
            heartbeat_interval=heartbeat_interval(),
            batches=True,
        )
        self.timeout = None if timeout is None else number("timeout", timeout)
        self._details = details
        if self.timeout is not None and not self.timeout > 0:
            raise ValueError(f"timeout must be more than 0 seconds, not {timeout}")
        self._concurrency = concurrency
        # Why the function can't be used.
        self._misuse: NotRunError | None = None
        self._stopping = asyncio.Event()
        self._delivery: Delivery | None = None
        self._extending: dict[str, tuple[AnyItem, Extending]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        # Those of the tasks that have a slot.
        self._begun: set[asyncio.Task[Any]] = set()
        # The items whose function does not end, although they are lost or have timed out.
        self._stuck: set[AnyItem] = set()
        self._is_suspended = False
        # Wakes what waits for a slot or a stop.
        self._change = asyncio.Event()
        #: The number of items so far, and the event loop during a run.
        self.received = 0
        self.loop: asyncio.AbstractEventLoop | None = None
        #: The ids of the items whose job has begun in this run, and has no confirmed ack. Only a drain keeps them.
        self.unfinished: set[str] | None = None
        all_works.add(self)

    @property
    def is_idle(self) -> bool:
        """Whether no item is here. While the work is suspended, none is on its way either."""
        return len(self._tasks) <= len(self._stuck) and not (self._is_suspended and self._delivery)

    @property
    def _usable(self) -> int:
        return self._concurrency - len(self._stuck)

    @property
    def _has_finished(self) -> bool:
        """Whether it has stopped, and only stuck functions are left."""
        return self._stopping.is_set() and self._delivery is None and self.is_idle

    def stop(self) -> None:
        """Takes no more items. `run` returns when the functions have finished."""
        self._stopping.set()
        for item, _ in self._extending.values():
            item.stopping.set()
        self._on_change()

    def suspend(self, is_suspended: bool) -> None:
        """Asks for no items for now, but works on those that still arrive."""
        self._is_suspended = is_suspended
        self._on_change()

    def _on_change(self) -> None:
        self._change.set()
        self._change.clear()
        if self._delivery is not None and not self._wants(self._delivery):
            self._delivery.close()

    def _wants(self, delivery: Delivery) -> bool:
        return delivery.size == self._usable and not self._is_suspended and not self._stopping.is_set()

    async def run(self) -> None:
        """Works until `stop`. If it is cancelled, it cancels the functions, waits for them, and returns their items."""
        self.loop, self._change, self._misuse = asyncio.get_running_loop(), asyncio.Event(), None
        self._is_suspended = False
        if _is_process_ending:
            self.stop()
        consuming = asyncio.create_task(self._consume())
        stopping = asyncio.create_task(self._stopping.wait())

        async def finish() -> None:
            self.stop()
            if self._delivery is not None:
                # Items may be on their way.
                await asyncio.wait({consuming}, timeout=CLOSE_GRACE)
            consuming.cancel()
            # Until it has ended, an item may still arrive and add a task.
            await asyncio.wait({consuming})
            await asyncio.wait({consuming, *self._tasks})

        try:
            await asyncio.wait({consuming, stopping}, return_when=asyncio.FIRST_COMPLETED)
            await finish()
            if _is_process_ending:
                # The caller might close the client that extends the stuck item, or exit with success.
                await asyncio.sleep(math.inf)
        except asyncio.CancelledError:
            for task in self._begun:
                task.cancel()
            # A further cancellation must not hide running functions from `_end_process`.
            while True:
                with contextlib.suppress(asyncio.CancelledError):
                    await finish()
                    break
            raise
        finally:
            for task in (consuming, stopping):
                task.cancel()
            # Another run may be on another event loop.
            self._stopping, self.loop = asyncio.Event(), None
        if not consuming.cancelled():
            consuming.result()
        if self._misuse is not None:
            raise self._misuse

    async def _consume(self) -> None:
        """Reads one stream after the other."""

        async def attempt(daemon: Daemon, seconds: float) -> Delivery:
            metadata = await daemon.metadata(seconds)
            self._open.max_in_flight, self._open.consumer = self._usable, consumer_name()
            self._delivery = delivery = Delivery(daemon, self._open, metadata)
            self._on_change()
            try:
                await delivery.stream.wait_for_daemon(seconds)
            except BaseException:
                self._delivery = None
                delivery.end()
                raise
            return delivery

        async def read(delivery: Delivery) -> NoReturn:
            while True:
                self._on_event(await delivery.read(), delivery)
                streams.on_progress()

        streams = Streams(self._daemons)
        while not self._stopping.is_set():
            # A new stream does not count the items of earlier ones. Each cut would add items that wait for a slot.
            if self._is_suspended or len(self._tasks) >= self._concurrency > 0:
                with self._daemons.waiting():
                    await self._change.wait()
                continue
            delivery = await streams.open(attempt)
            try:
                await delivery.stream.watch(read(delivery))
            except Error as error:
                if not (is_temporary(error) or (error.retry_after and streams.count > 1)):
                    raise
                if self._wants(delivery):
                    log.info("queue %r: %s; connecting again", self._queue, error)
            finally:
                self._delivery = None
                delivery.end()
            if self._wants(delivery):
                await streams.on_end(delivery.daemon, delivery.stream)

    def _on_event(self, event: queue_pb2.ConsumeResponse, delivery: Delivery) -> None:
        if event.HasField("item"):
            item = self._kind(self._daemons, self._queue, event.item, delivery.events_after)
            task = asyncio.create_task(self._work(item, delivery))
            self._tasks.add(task)
            self.received += 1
            task.add_done_callback(self._on_done)
        elif event.HasField("lost") and event.lost.lease.lease_id in self._extending:
            item, extending = self._extending[event.lost.lease.lease_id]
            item._lose(LockLost(f"{item} was removed, or another worker has it"))
            extending.cancel()

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._begun.discard(task)
        self._on_change()

    async def _work(self, item: AnyItem, delivery: Delivery) -> None:
        """Handles one item, from its arrival to its ack or nack."""
        if item._time_to_extension() <= 0:
            # The stream was idle, or the event is late. In that case, another worker may have the item by now.
            await self._confirm(item)
        extending = Extending(item)
        self._extending[item._lease.lease_id] = item, extending
        try:
            if await self._take_slot(delivery):
                await self._handle(item, extending, delivery)
            else:
                await self._return_unbegun(item, delivery)
        except Exception:
            log.exception("the worker has failed on %s, which comes again if it has attempts left", item)
            delivery.close()
        finally:
            extending.cancel()
            del self._extending[item._lease.lease_id]

    async def _confirm(self, item: AnyItem) -> None:
        """Tries to extend the lease until a daemon answers, the lease has certainly expired, or the worker stops."""
        give_up = now() + item._ttl
        while not self._stopping.is_set() and now() < give_up:
            await item._confirm(min(item._ttl, CONFIRM_STEP))
            if item._trouble is None:
                return
            await asyncio.sleep(min(item._ttl / 20, TIMER_MAX))

    async def _take_slot(self, delivery: Delivery) -> bool:
        """Returns False if this worker won't get to the item: it stops, or has asked for it with a stuck slot."""
        while not self._stopping.is_set():
            if len(self._begun) < self._concurrency and (task := asyncio.current_task()):
                self._begun.add(task)
                return True
            if delivery.size > self._usable:
                break
            await self._change.wait()
        return False

    async def _return_unbegun(self, item: AnyItem, delivery: Delivery) -> None:
        # On an open stream, the daemon could deliver the item here again.
        await delivery.ended.wait()
        await self._settle(item, _verdicts.stopped(item), delivery)

    async def _handle(self, item: AnyItem, extending: Extending, delivery: Delivery) -> None:
        with contextlib.suppress(LockLost):
            item.check()
        if item._problem is not None or extending.done():
            await self._give_up(item, extending, delivery, has_begun=False)
            return
        if self.unfinished is not None:
            self.unfinished.add(item.id)
        working = asyncio.ensure_future(self._function(item))
        deadline = _after(self.timeout or math.inf)
        is_cancelled = await _wait({working, extending}, deadline, on_cancel=working.cancel)
        error = working.exception() if working.done() and not working.cancelled() else None
        if isinstance(error, NotRunError):
            self._misuse = error
            self.stop()
            await self._return_unbegun(item, delivery)
        elif is_cancelled and working.cancelled():
            await self._settle(item, _verdicts.stopped(item), delivery)
        elif working.done():
            await self._settle(item, _verdicts.ended(item, working, self._details), delivery)
        elif extending.done():
            item._lose(item._problem or extending.result())
            await self._end_lost(item, working, deadline)
            await self._give_up(item, extending, delivery)
        else:
            await self._settle(item, await self._end_timed_out(item, working), delivery)

    async def _end_lost(self, item: AnyItem, working: asyncio.Future[Any], deadline: float) -> None:
        """Returns when the function has ended. Its slot takes no items meanwhile, and its timeout still applies."""
        working.add_done_callback(_ignore_exception)
        working.cancel()
        await _wait({working}, _after(LOSS_GRACE))
        if working.done():
            return
        self._stuck.add(item)
        try:
            self._on_change()
            say = log.warning if self._usable else log.error
            say("the function for %s does not end, so this worker takes %d items at a time", item, self._usable)
            await _wait({working}, deadline, on_cancel=working.cancel)
            if not working.done():
                await self._end_timed_out(item, working)
        finally:
            self._stuck.remove(item)

    async def _end_timed_out(self, item: AnyItem, working: asyncio.Future[Any]) -> queue_pb2.ItemNack:
        """Returns the nack only when the function has ended. Otherwise the retry could run beside it."""
        assert self.timeout is not None
        nack = _verdicts.timed_out(item, working, self.timeout, self._details)
        item._time_out(nack.reason)
        working.add_done_callback(_ignore_exception)
        if isinstance(working, Call):
            await _wait({working}, _after(TIMEOUT_GRACE))
            if item._has_noticed:
                await _wait({working}, _after(END_GRACE))
            working.interrupt()
        else:
            working.cancel()
        await _wait({working}, _after(END_GRACE))
        if not working.done():
            self._stuck.add(item)
            await _end_process(item)
        return nack

    async def _give_up(self, item: AnyItem, extending: Extending, delivery: Delivery, has_begun: bool = True) -> None:
        """Returns an item whose lease has ended.

        That is certain only if a daemon has said so. After a pause of this process, the item may still be in flight on
        the stream, and a daemon that ignores `client_extends` extends its lease.
        """
        problem = item._problem or extending.result()
        log.warning("%s", problem)
        # The problem may quote an exception of the token function.
        reason = "its worker gave it up when the lease had ended"
        await self._settle(item, nack_of(item, reason, delay=0, without_attempt=not has_begun), delivery)

    async def _ack_then(self, item: AnyItem) -> Command:
        """Acks with effects. Returns what frees the item's place on the stream: an ack only if the lease has ended."""
        request = queue_pb2.AckThenRequest(queue=self._queue, lease=item._lease, allow_pending=True)
        request.MergeFrom(item._then._request)
        try:
            answer = await self._ack_when_there_is_room(item, request)
        except Exception as error:
            log.error("the ack of %s is not confirmed; the item is returned unless it is done: %s", item, error)
            item._error = error
            may_pass = isinstance(error, Error) and (is_temporary(error) or _lacks_room(error, request))
            # A worker that goes on needs the back-off, or it would repeat the job without a pause.
            delay = 0 if may_pass and self._stopping.is_set() else None
            # Any other exception is from the token function.
            reason = describe(error) if self._details or isinstance(error, Error) else type(error).__name__
            return nack_of(item, reason, delay, without_attempt=may_pass)
        if answer.outcome not in queue_pb2.LeaseOutcome.values():
            # A plain ack could finish the item without its effects.
            return nack_of(item, f"the ack has the outcome {answer.outcome}, which this client does not know")
        if self.unfinished and answer.outcome == queue_pb2.LEASE_OUTCOME_OK:
            self.unfinished.discard(item.id)
        try:
            await check_effects(item, answer)
        except Error as problem:
            log.warning("%s", problem)
        return item._lease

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
        item._is_given_up = True
        if isinstance(command, queue_pb2.ItemLease) and item._then._request.ListFields():
            try:
                command = await self._ack_then(item)
            except asyncio.CancelledError:
                await end_in_spite_of_cancellation(lambda: self._settle(item, _verdicts.stopped(item), delivery))
                raise
        try:
            await self._send(item, command, delivery)
        except asyncio.CancelledError:
            await end_in_spite_of_cancellation(lambda: self._send(item, command, delivery))
            raise

    async def _send(self, item: AnyItem, command: Command, delivery: Delivery) -> None:
        def attempt(daemon: Daemon, seconds: float) -> Awaitable[Settled]:
            return settle_by_call(daemon, self._queue, command, seconds)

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
        if is_ack and settled.outcome == queue_pb2.LEASE_OUTCOME_OK and self.unfinished:
            self.unfinished.discard(item.id)
        if settled.outcome == queue_pb2.LEASE_OUTCOME_BURIED:
            log_death(item, command)
        if is_ack and settled.outcome == queue_pb2.LEASE_OUTCOME_LEASE_LOST:
            log.warning("%s was done, but its lease had ended before, so it may be done twice", item)
        if is_ack and settled.HasField("ending") and settled.ending != queue_pb2.ITEM_ENDING_ACKED:
            log.warning("%s was cancelled or purged before its ack, so it has no result and no effects", item)


async def _end_process(item: BaseItem[Any]) -> NoReturn:
    """Lets all workers of the process finish their other jobs first. The item's lease is extended until the end."""
    global _is_process_ending
    _is_process_ending = True
    log.error(
        "the function for %s has timed out, and has not ended within %g s after the worker tried to stop it. "
        "This process finishes its other jobs, and then exits with %d",
        item,
        END_GRACE,
        _process.EXIT_FAILURE,
    )
    while True:
        # Other threads may add a worker or close a loop meanwhile. Then the next pass decides.
        with contextlib.suppress(RuntimeError):
            running = [(work, loop) for work in all_works if (loop := work.loop) and loop.is_running()]
            if all(work._has_finished for work, _ in running):
                _process.abort()
            for work, loop in running:
                loop.call_soon_threadsafe(work.stop)
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(EXIT_INTERVAL)


def _after(seconds: float) -> float:
    return asyncio.get_running_loop().time() + seconds


async def _wait(ends: set[asyncio.Future[Any]], deadline: float, on_cancel: Callable[[], object] | None = None) -> bool:
    """Waits until one of them is done or the deadline has passed, even if it is cancelled. Returns whether it was."""
    is_cancelled = False
    while True:
        timeout = None if deadline == math.inf else deadline - asyncio.get_running_loop().time()
        try:
            await asyncio.wait(ends, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            return is_cancelled
        except asyncio.CancelledError:
            is_cancelled = True
            if on_cancel is not None:
                on_cancel()


def _ignore_exception(working: asyncio.Future[Any]) -> None:
    """asyncio logs an exception that nothing has asked for."""
    if not working.cancelled():
        working.exception()


def _lacks_room(error: Error, request: queue_pb2.AckThenRequest) -> bool:
    """Whether the ack may succeed when others have made room for its effects."""
    if error.reason != "QUEUE_FULL":
        return error.reason == "OUT_OF_MEMORY"
    full = error.metadata.get("queue")
    puts = sum(effect.put.queue == full for effect in request.effects) - (full == request.queue)
    return puts <= int(error.metadata.get("items_max", puts))
