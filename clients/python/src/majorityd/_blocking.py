"""The API for programs without asyncio. It runs the same code as `majorityd.aio`, in a background thread."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import threading
import weakref
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from contextlib import ExitStack
from signal import SIGINT, SIGTERM
from types import TracebackType
from typing import Any, Generic, TypeVar

from majorityd import _functions, aio
from majorityd._arguments import Payload, Value, duration, encode, text
from majorityd._client import BaseClient
from majorityd._daemons import Daemons
from majorityd._hold import AnyEvent, Hold, LockOptions
from majorityd._holders import Holder, holders, watch_holder
from majorityd._items import ItemId, NewItem
from majorityd._kv import Kv as AsyncKv
from majorityd._kv import unchanged
from majorityd._leased import BaseItem
from majorityd._loop import Blocking, blocking, finish, in_thread, iterate, iterating, loop, run
from majorityd._queue import Queue as AsyncQueue
from majorityd._queue import to_redrive
from majorityd._reserved import BaseReservedItem, give_back, reserve
from majorityd._runs import run_all
from majorityd._schedule import Schedules as AsyncSchedules
from majorityd._signals import exit_at_sigterm, handled
from majorityd._threads import Threads
from majorityd._watch import impatient
from majorityd._work import Work
from majorityd.errors import LockLost, PreconditionFailed

Result = TypeVar("Result")


class Lock(Hold[threading.Event]):
    """A lock for a `with` block.

    Python can't interrupt a thread that has lost its lock. So the block has to call `check`, or watch `lost`. A block
    that does not notice ends with LockLost.

    SIGTERM ends a block in the main thread like Ctrl-C does, so the lock is released. Programs that handle SIGTERM
    themselves are left alone.
    """

    _event = threading.Event

    def __enter__(self) -> Lock:
        adopted = self._adopt(threading.current_thread())
        self._ending = adopted or self._claim()
        self._ending.enter_context(handled(exit_at_sigterm, SIGTERM))
        try:
            if adopted is None:
                run(self._acquire())
        except BaseException:
            # The caller may have been interrupted at the moment when the lock was acquired.
            self._leave()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        loss = self._loss()
        self._leave()
        if kind is None and loss is not None:
            raise loss

    def acquire(self, *, cancel: AnyEvent | None = None) -> Lock:
        with self._claim() as ending:
            try:
                run(self._twin()._acquire_unless(cancel))
            except BaseException:
                finish(self._release())
                raise
            self._acquirer, self._acquired = weakref.ref(threading.current_thread()), ending.pop_all()
        return self

    acquire.__doc__ = aio.Lock.acquire.__doc__

    def release(self) -> None:
        """Ends what `acquire` has begun, in any thread. Raises LockLost if the lock was lost before.

        After any other error, the lock stays taken until its lease expires.
        """
        with self._take_ending():
            loss = self._loss()
            finish(self._release())
            problem = loss or self._release_error
        if problem is not None:
            raise problem

    def _leave(self) -> None:
        try:
            finish(self._release())
        finally:
            self._ending.close()


class Term(Hold[threading.Event]):
    """The time during which this client leads.

    A `with` block on it ends quietly when `check` finds that the leadership is lost. The loop around it goes on.
    """

    _event = threading.Event

    def __enter__(self) -> Term:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> bool:
        return error is not None and error is self._problem


class _ObservedEvent(threading.Event):
    """Remembers whether a caller has found it set."""

    is_seen = False

    def is_set(self) -> bool:
        return self._note(super().is_set())

    def wait(self, timeout: float | None = None) -> bool:
        return self._note(super().wait(timeout))

    def _note(self, is_set: bool) -> bool:
        if is_set:
            self.is_seen = True
        return is_set


class Item(BaseItem[threading.Event]):
    __doc__ = BaseItem.__doc__
    _event = _ObservedEvent
    _has_raised = False

    def check(self) -> None:
        try:
            super().check()
        except LockLost:
            self._has_raised = True
            raise

    @property
    def _has_noticed(self) -> bool:
        return self._has_raised or (isinstance(self.lost, _ObservedEvent) and self.lost.is_seen)


class ReservedItem(BaseReservedItem[threading.Event]):
    __doc__ = BaseReservedItem.__doc__
    _event = threading.Event

    def ack(self) -> None:
        run(self._ack())

    def nack(
        self,
        reason: str = "",
        *,
        delay: float | None = None,
        without_attempt: bool = False,
        dead: bool = False,
        details: str = "",
    ) -> None:
        run(self._nack(reason, delay, without_attempt, dead, details))

    def extend(self) -> None:
        run(self._renew())

    ack.__doc__, nack.__doc__ = aio.ReservedItem.ack.__doc__, aio.ReservedItem.nack.__doc__
    extend.__doc__ = aio.ReservedItem.extend.__doc__


class Kv(Blocking[AsyncKv]):
    __doc__ = AsyncKv.__doc__
    get = blocking(AsyncKv.get)
    entry = blocking(AsyncKv.entry)
    set = blocking(AsyncKv.set)
    delete = blocking(AsyncKv.delete)
    increment = blocking(AsyncKv.increment)
    touch = blocking(AsyncKv.touch)
    list = iterating(AsyncKv.list)
    watch = iterating(AsyncKv.watch)

    def get_many(self, keys: Iterable[str]) -> dict[str, bytes | None]:
        # A generator has to run in the caller's thread.
        return run(self._inner.get_many(keys if isinstance(keys, (str, bytes)) else list(keys)))

    get_many.__doc__ = AsyncKv.get_many.__doc__

    def update(
        self,
        key: str,
        change: Callable[[bytes | None], Value],
        *,
        ttl: float | None = None,
        fence: Hold[Any] | None = None,
    ) -> bytes:
        # `change` has to run in the caller's thread. It may block, or use this client.
        duration("ttl", ttl)
        while True:
            entry = self.entry(key)
            value = encode("the result of change", change(entry.value if entry else None))
            with contextlib.suppress(PreconditionFailed):
                self.set(key, value, ttl=ttl, fence=fence, **unchanged(entry))
                return value

    update.__doc__ = AsyncKv.update.__doc__


class Queue(Blocking[AsyncQueue]):
    __doc__ = AsyncQueue.__doc__
    put = blocking(AsyncQueue.put)
    _put_many = blocking(AsyncQueue.put_many)
    counts = blocking(AsyncQueue.counts)
    item = blocking(AsyncQueue.item)
    wait_for_item = blocking(AsyncQueue.wait_for_item)
    items = iterating(AsyncQueue.items)
    dead = iterating(AsyncQueue.dead)
    cancel = blocking(AsyncQueue.cancel)
    reschedule = blocking(AsyncQueue.reschedule)
    purge = blocking(AsyncQueue.purge)
    pause = blocking(AsyncQueue.pause)
    resume = blocking(AsyncQueue.resume)
    configure = blocking(AsyncQueue.configure)

    def put_many(self, items: Iterable[NewItem | Payload]) -> list[ItemId]:
        # A generator has to run in the caller's thread. It may block, or use this client.
        return self._put_many(list(items))

    put_many.__doc__ = AsyncQueue.put_many.__doc__

    def redrive(self, *ids: str | Iterable[str], all: bool = False) -> int:
        return run(self._inner._redrive(to_redrive(ids, all)))

    redrive.__doc__ = AsyncQueue.redrive.__doc__

    def reserve(self, count: int = 1, *, ttl: float | None = None, wait: float = 0) -> list[ReservedItem]:
        items: list[ReservedItem] = []
        busy = asyncio.Lock()

        async def take() -> None:
            async with busy:
                items.extend(await reserve(self._inner._daemons, self._inner.name, ReservedItem, count, ttl, wait))

        async def undo() -> None:
            async with busy:
                await give_back(items)

        try:
            run(take())
        except BaseException:
            # A signal may have interrupted the caller, and the process may end next.
            finish(undo())
            raise
        return items

    reserve.__doc__ = AsyncQueue.reserve.__doc__


class Schedules(Blocking[AsyncSchedules]):
    __doc__ = AsyncSchedules.__doc__
    put = blocking(AsyncSchedules.put)
    get = blocking(AsyncSchedules.get)
    pause = blocking(AsyncSchedules.pause)
    resume = blocking(AsyncSchedules.resume)
    run = blocking(AsyncSchedules.run)
    delete = blocking(AsyncSchedules.delete)
    list = iterating(AsyncSchedules.list)


class Worker(Generic[Result]):
    """Calls a function for each item of a queue, in threads. It can still be called like the function."""

    def __init__(
        self,
        daemons: Daemons,
        queue: str,
        function: Callable[[Item], Result],
        concurrency: int,
        ttl: float | None,
        timeout: float | None = None,
        details: bool = False,
    ):
        _functions.check(function, is_async=False)
        _functions.wrap(self, function)
        self._function = function
        self._work = Work(
            daemons,
            queue,
            Item,
            self._call_in_thread,
            concurrency=concurrency,
            ttl=ttl,
            timeout=timeout,
            details=details,
        )
        self._threads: Threads

    __reduce_ex__ = _functions.reduced

    def __call__(self, item: Item) -> Result:
        return self._function(item)

    def run(self, *, drain: bool = False) -> None:
        """Works until `stop`, SIGTERM or Ctrl-C, and then finishes the items that it has begun.

        With `drain`, it also ends when no item is ready or at work here. It does not wait for delayed items.
        It raises NotDrained after a signal, or if a job of this run has failed and is dead or waits for its retry.
        """
        _run([self], drain)

    def stop(self) -> None:
        """Takes no more items. May be called in any thread, also by the function."""
        loop().call_soon_threadsafe(self._work.stop)

    def _call_in_thread(self, item: Item) -> asyncio.Future[None]:
        def call() -> None:
            item._thread = threading.get_ident()
            try:
                result = self._function(item)
            except (SystemExit, KeyboardInterrupt, StopIteration) as error:
                # On an event loop, the first two would end the loop, and a future can't have the third.
                raise _functions.WrappedError from error
            _functions.check_result(self._function, result, is_async=False)

        return self._threads.call(call)


def _run(workers: Sequence[Worker[Any]], drain: bool) -> None:
    is_signalled = False

    def stop() -> None:
        nonlocal is_signalled
        is_signalled = True
        for worker in workers:
            worker.stop()

    with ExitStack() as stack:
        for worker in workers:
            worker._threads = Threads()
            stack.callback(worker._threads.close)
        stack.enter_context(handled(stop, SIGTERM, SIGINT))
        run(run_all([worker._work for worker in workers], drain, lambda: is_signalled))


class Client(BaseClient[Lock]):
    __doc__ = BaseClient.__doc__
    _lock = Lock
    _run_token = staticmethod(in_thread)

    @property
    def kv(self) -> Kv:
        """The keys of the cluster."""
        return Kv(AsyncKv(self._daemons))

    @property
    def schedules(self) -> Schedules:
        """The schedules of the cluster."""
        return Schedules(AsyncSchedules(self._daemons))

    def queue(self, name: str) -> Queue:
        """The queue with this name. It need not exist yet."""
        return Queue(AsyncQueue(self._daemons, name))

    def holders(self, name: str) -> list[Holder]:
        return run(holders(self._daemons, name))

    def watch_holder(self, name: str, *, timeout: float | None = None) -> Generator[Holder | None, None, None]:
        return iterate(impatient(watch_holder(self._daemons, name), timeout))

    holders.__doc__, watch_holder.__doc__ = aio.Client.holders.__doc__, aio.Client.watch_holder.__doc__

    def lead(
        self, name: str, *, ttl: float | None = None, attributes: Mapping[str, str] | None = None
    ) -> Generator[Term, None, None]:
        """Yields a Term each time this client becomes the leader.

        When the body of the loop ends, the client gives up the leadership and competes again. `break` ends both. The
        body has to end when the leadership is lost: see Term. Followers see its `attributes` with `watch_holder`.
        """
        with handled(exit_at_sigterm, SIGTERM):
            for terms in itertools.count():
                term = Term(self._daemons, LockOptions([name], ttl=ttl, wait=math.inf, attributes=attributes))
                try:
                    run(term._acquire(is_lasting=terms > 0))
                    yield term
                finally:
                    finish(term._release())

    def worker(
        self,
        queue: str,
        *,
        concurrency: int = 1,
        ttl: float | None = None,
        timeout: float | None = None,
        details: bool = False,
    ) -> Callable[[Callable[[Item], Result]], Worker[Result]]:
        """Makes a worker of a function. `Worker.run` or `Client.run` starts it.

        An item is done when the function returns. If it raises an exception, the item is delivered again, as the
        settings of the queue say, or after the delay of a `majorityd.Retry`. Async functions need the worker of
        `majorityd.aio`. After `majorityd.Fail`, the item is dead at once.

        timeout: after this many seconds, `item.lost` is set, `item.check()` raises, and the attempt has failed. 5 s
            later, the thread gets an exception that `except Exception` does not catch. A function that has noticed its
            timeout by then has 30 s more to clean up first. The item stays leased until the function has ended. If it
            still runs 30 s after the exception, all workers finish their other jobs, and the process exits with 1.
        details: also store the messages of exceptions, and lines of source code, with a failed item. All readers of the
            queue see them, with any secret in them. By default, only the log has them.
        """

        # Without arguments, `@client.worker` would pass the function.
        text("queue", queue)

        def make(function: Callable[[Item], Result]) -> Worker[Result]:
            worker = Worker(self._daemons, queue, function, concurrency, ttl, timeout, details)
            self._add_worker(worker)
            return worker

        return make

    def run(self, *, drain: bool = False) -> None:
        """Runs all workers of this client, as `Worker.run` does."""
        _run(self._workers, drain)
