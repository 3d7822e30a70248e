"""The same API for asyncio: `async with`, `async for`, and workers with async functions.

For example:

    client = majorityd.aio.connect("localhost:7480")
    async with client.lock("report", wait=10) as lock:
        await write(report, fence=lock.token)

`client.lock`, `semaphore`, `queue`, `worker`, `stop` and `close` are plain calls. All other methods are coroutines or
async iterators.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import math
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Mapping, Sequence
from signal import SIGINT, SIGTERM
from types import TracebackType
from typing import Any, Generic, TypeVar

from majorityd import _functions
from majorityd._arguments import text
from majorityd._client import BaseClient
from majorityd._daemons import Daemons
from majorityd._hold import AnyEvent, Events, Hold, LockOptions
from majorityd._holders import Holder, holders, watch_holder
from majorityd._kv import Kv
from majorityd._leased import BaseItem
from majorityd._queue import Queue
from majorityd._reserved import ReservedItem
from majorityd._runs import run_all
from majorityd._schedule import Schedules
from majorityd._signals import exit_at_sigterm, handled_by_loop, last_releases
from majorityd._watch import impatient
from majorityd._work import Work
from majorityd.errors import LockLost

__all__ = ["Client", "Item", "Kv", "Lock", "Queue", "ReservedItem", "Schedules", "Term", "Worker", "connect"]

Result = TypeVar("Result")


class _Block(Hold[asyncio.Event]):
    """Cancels a block of code at its next `await` when the lock is lost."""

    _event = asyncio.Event
    _block: asyncio.Task[Any] | None = None
    _has_cancelled = False

    async def _acquire(self, is_lasting: bool = False) -> None:
        self._acquirer = weakref.ref(asyncio.current_task())
        await super()._acquire(is_lasting)

    async def _wait_for_loss(self, stream: Events | None) -> LockLost:
        """The end of asyncio.run cancels all tasks at once. The one that uses the lock needs it for its cleanup."""
        try:
            return await super()._wait_for_loss(stream)
        except asyncio.CancelledError:
            user: Any = self._block or self._acquirer()
            if self._is_released or user is None or user.done() or (self._task and self._task.canceller is user):
                raise
            keeping = asyncio.create_task(self._extend_until_lost())
            try:
                await asyncio.wait({keeping, user}, return_when=asyncio.FIRST_COMPLETED)
            finally:
                keeping.cancel()
            if user.done():
                raise
            return keeping.result()

    async def _end_lease(self) -> None:
        user: Any = self._acquirer()
        if self._task is not None and (user is None or user.done()):
            last_releases.add(self._task)
        await super()._end_lease()

    def _begin(self) -> None:
        self._block, self._has_cancelled = asyncio.current_task(), False
        if self.lost.is_set():
            self._cancel()

    def _end(self, kind: type[BaseException] | None) -> bool:
        """Returns whether the block has ended because the lock was lost."""
        block, self._block = self._block, None
        if not self._has_cancelled:
            return False
        # Other code may have cancelled the task, too. Python 3.10 can't tell.
        others = getattr(block, "uncancel", int)()
        return others == 0 and kind in (None, asyncio.CancelledError)

    def _cancel(self) -> None:
        if self._block is not None:
            self._has_cancelled = self._block.cancel()

    def _lose(self, problem: LockLost) -> None:
        super()._lose(problem)
        self._cancel()


class Lock(_Block):
    """A lock for an `async with` block.

    If the lock is lost, the block is cancelled at its next `await`, and ends with LockLost. So does a block that has
    kept the event loop from extending the lease.
    """

    def __init__(self, daemons: Daemons, options: LockOptions) -> None:
        super().__init__(daemons, options)
        self._maker: Callable[[], object] = lambda: None
        with contextlib.suppress(RuntimeError, TypeError):
            self._maker = weakref.ref(asyncio.current_task())

    async def __aenter__(self) -> Lock:
        adopted = self._adopt(asyncio.current_task())
        self._ending = adopted or self._claim()
        self._ending.enter_context(handled_by_loop(exit_at_sigterm, SIGTERM))
        try:
            if adopted is None:
                await self._acquire()
        except BaseException:
            self._ending.close()
            raise
        self._begin()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None
    ) -> None:
        was_ended_by_loss, loss = self._end(kind), self._loss()
        try:
            await self._release()
        finally:
            self._ending.close()
        if loss is not None and (was_ended_by_loss or kind is None):
            raise loss

    async def acquire(self, *, cancel: AnyEvent | None = None) -> Lock:
        """Acquires the lock without a block, and keeps it until `release`. Call `check`, or watch `lost`.

        Raises NotAcquired at the end of the lock's `wait`, or when the event `cancel` is set. Signals are not handled.
        A `with` block on the lock, in the same thread or task, releases it, too.
        """
        with self._claim() as ending:
            await self._twin()._acquire_unless(cancel)
            task: Any = asyncio.current_task()
            # `wait_for` and `gather` run this call in a task of its own.
            is_helper = getattr(task.get_coro(), "cr_code", None) is Lock.acquire.__code__
            self._acquirer, self._acquired = self._maker if is_helper else weakref.ref(task), ending.pop_all()
        return self

    async def release(self) -> None:
        """Ends what `acquire` has begun, in any task of the same loop. Raises LockLost if the lock was lost before.

        After any other error, the lock stays taken until its lease expires.
        """
        with self._take_ending():
            loss = self._loss()
            await self._release()
            problem = loss or self._release_error
        if problem is not None:
            raise problem


class Term(_Block):
    """The time during which this client leads.

    An `async with` block on it is cancelled when the leadership is lost. The loop around it goes on.
    """

    async def __aenter__(self) -> Term:
        self._begin()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None
    ) -> bool:
        return self._end(kind) or (error is not None and error is self._problem)


class Item(BaseItem[asyncio.Event]):
    __doc__ = BaseItem.__doc__
    _event = asyncio.Event


class Worker(Generic[Result]):
    """Calls an async function for each item of a queue. It can still be called like the function."""

    def __init__(
        self,
        daemons: Daemons,
        queue: str,
        function: Callable[[Item], Coroutine[Any, Any, Result]],
        concurrency: int,
        ttl: float | None,
        timeout: float | None = None,
        details: bool = False,
    ) -> None:
        _functions.check(function, is_async=True)
        _functions.wrap(self, function)
        self._function = function
        self._work = Work(
            daemons, queue, Item, self._call, concurrency=concurrency, ttl=ttl, timeout=timeout, details=details
        )

    __reduce_ex__ = _functions.reduced

    def __call__(self, item: Item) -> Coroutine[Any, Any, Result]:
        return self._function(item)

    async def run(self, *, drain: bool = False) -> None:
        """Works until `stop` or SIGTERM, and then finishes the items that it has begun.

        If it is cancelled, for example by Ctrl-C, it cancels the functions, waits for them, and returns their items.
        With `drain`, it also ends when no item is ready or at work here. It does not wait for delayed items.
        It raises NotDrained after a signal, or if a job of this run has failed and is dead or waits for its retry.
        """
        await _run([self], drain)

    def stop(self) -> None:
        self._work.stop()

    async def _call(self, item: Item) -> None:
        result: object = self._function(item)
        # A plain function works, too. While it runs, the event loop stands still.
        if inspect.isawaitable(result):
            result = await result
        _functions.check_result(self._function, result, is_async=True)


async def _run(workers: Sequence[Worker[Any]], drain: bool) -> None:
    is_signalled = False

    def stop() -> None:
        nonlocal is_signalled
        is_signalled = True
        for worker in workers:
            worker.stop()

    with handled_by_loop(stop, SIGTERM, SIGINT):
        await run_all([worker._work for worker in workers], drain, lambda: is_signalled)


class Client(BaseClient[Lock]):
    __doc__ = BaseClient.__doc__
    _lock = Lock

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    @property
    def kv(self) -> Kv:
        """The keys of the cluster."""
        return Kv(self._daemons)

    @property
    def schedules(self) -> Schedules:
        """The schedules of the cluster."""
        return Schedules(self._daemons)

    def queue(self, name: str) -> Queue:
        """The queue with this name. It need not exist yet."""
        return Queue(self._daemons, name)

    async def holders(self, name: str) -> list[Holder]:
        """The clients that hold a lock, or lead under this name. There are none if it is free."""
        return await holders(self._daemons, name)

    def watch_holder(self, name: str, *, timeout: float | None = None) -> AsyncGenerator[Holder | None, None]:
        """Yields the holder of a lock or None, now and after each change. Of several holders, it is the latest.

        With `timeout`, raises TimeoutError after waiting that many seconds for the next change.
        """
        return impatient(watch_holder(self._daemons, name), timeout)

    async def lead(
        self, name: str, *, ttl: float | None = None, attributes: Mapping[str, str] | None = None
    ) -> AsyncGenerator[Term, None]:
        """Yields a Term each time this client becomes the leader.

        When the body of the loop ends, the client gives up the leadership and competes again. `break` ends both.
        Followers see the leader's `attributes` with `watch_holder`.
        """
        with handled_by_loop(exit_at_sigterm, SIGTERM):
            for terms in itertools.count():
                term = Term(self._daemons, LockOptions([name], ttl=ttl, wait=math.inf, attributes=attributes))
                await term._acquire(is_lasting=terms > 0)
                try:
                    yield term
                finally:
                    await term._release()

    def worker(
        self,
        queue: str,
        *,
        concurrency: int = 1,
        ttl: float | None = None,
        timeout: float | None = None,
        details: bool = False,
    ) -> Callable[[Callable[[Item], Coroutine[Any, Any, Result]]], Worker[Result]]:
        """Makes a worker of an async function. `Worker.run` or `Client.run` starts it.

        An item is done when the function returns. If it raises an exception, the item is delivered again, as the
        settings of the queue say, or after the delay of a `majorityd.Retry`.
        After `majorityd.Fail`, the item is dead at once.

        timeout: after this many seconds, the function is cancelled, and the attempt has failed. The item stays leased
            until the function has ended. If it still runs after 30 s, all workers finish their other jobs, and the
            process exits with 1.
        details: also store the messages of exceptions, and lines of source code, with a failed item. All readers of the
            queue see them, with any secret in them. By default, only the log has them.
        """

        # Without arguments, `@client.worker` would pass the function.
        text("queue", queue)

        def make(function: Callable[[Item], Coroutine[Any, Any, Result]]) -> Worker[Result]:
            worker = Worker(self._daemons, queue, function, concurrency, ttl, timeout, details)
            self._add_worker(worker)
            return worker

        return make

    async def run(self, *, drain: bool = False) -> None:
        """Runs all workers of this client, as `Worker.run` does."""
        await _run(self._workers, drain)


connect = Client
