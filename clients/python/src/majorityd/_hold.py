"""Holding locks: the part that is the same with and without asyncio.

A `Hold` stream grants a single lock, and then reports early that the lock was taken over or released by force. The
lease itself is extended only by calls, which any daemon answers. So the lock survives a broken stream and a stopped
daemon, and a process that hangs loses it, also behind a proxy.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
import os
import socket
import sys
import threading
import uuid
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

from _majorityd_shared.clock import now
from majorityd import _process
from majorityd._arguments import UINT32, duration, integer, mapping, number, text
from majorityd._connection import Reply, Stream, heartbeat_interval
from majorityd._daemons import ATTEMPT_TIMEOUT, Daemon, Daemons, follow
from majorityd._endpoints import Metadata
from majorityd._lease import Event, Lease, end_in_spite_of_cancellation, log, seconds
from majorityd._proto import common_pb2, lock_pb2
from majorityd.errors import AccessDenied, Error, LockLost, NotAcquired, Unavailable

Events = Stream[lock_pb2.HoldResponse]
AnyEvent = threading.Event | asyncio.Event
AnyLease = lock_pb2.Lease | lock_pb2.JointLease

# The longest time that a daemon lets a client wait in one call.
WAIT_MAX = 86_400.0
# How long a release may take. If it fails, the lease expires by itself.
RELEASE_TIMEOUT = 8.0
# How long a cancelled waiter asks whether it has got the lock.
FIND_TIMEOUT = 2.0
# How long a waiter may overlook its `cancel`.
CANCEL_DELAY = 0.05


class LockOptions:
    """How to acquire locks. `Client.lock` describes the arguments."""

    def __init__(
        self,
        names: Sequence[str],
        ttl: float | None = None,
        wait: float = 0,
        limit: int | None = None,
        shared: bool = False,
        min_hold: float = 0,
        lost_delay: float = 0,
        attributes: Mapping[str, str] | None = None,
    ) -> None:
        if not names:
            raise TypeError("a lock needs a name")
        self.names = [text("name", name) for name in names]
        self.wait = number("wait", wait)
        self.is_exclusive = not shared and limit in (None, 0, 1)
        # The fields of a request that stay the same while the client waits.
        self.request = {
            "ttl": duration("ttl", ttl),
            "limit": integer("limit", limit, UINT32),
            "shared": shared,
            "min_hold": duration("min_hold", min_hold),
            "lost_delay": duration("lost_delay", lost_delay),
            "attributes": mapping("attributes", attributes),
        }


class _Keeper(asyncio.Task[None]):
    """The task that keeps a lease. It knows which task has cancelled it, because that one may be waiting for it."""

    canceller: object = None

    def cancel(self, msg: object = None) -> bool:
        self.canceller = asyncio.current_task(self.get_loop())
        return super().cancel(msg)


class Hold(Lease[Event]):
    """One or several locks that are held together."""

    #: The fencing token of each lock. `token` is that of the first.
    tokens: Mapping[str, int]

    _event: type[Event]
    # The thread or task that has called `acquire`.
    _acquirer: Callable[[], object]

    def __init__(self, daemons: Daemons, options: LockOptions) -> None:
        self.lost = self._event()
        self._daemons, self._options = daemons, options
        self._names = options.names
        self._lease_id, self._original = "", id(self)
        self._unused = threading.Lock()
        self._task: _Keeper | None = None
        self._is_released = False
        # Why the latest release has failed.
        self._release_error: Exception | None = None

    @property
    def name(self) -> str:
        """The name of the lock, or of the first one."""
        return self._names[0]

    def __str__(self) -> str:
        return f"lock {', '.join(map(repr, self._names))}"

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {', '.join(map(repr, self._names))}>"

    def __del__(self) -> None:
        is_kept = "_acquired" in vars(self) and self._task is not None and not self._task.done()
        if is_kept and id(self) == self._original and not sys.is_finalizing() and not _process.is_forked():
            log.warning("nothing refers to %s, so it is held until this process ends: use `with`, or `release`", self)

    def _twin(self) -> Hold[Event]:
        """An object with the same state. If the task refers only to that, `__del__` notices a forgotten lock."""
        twin = object.__new__(type(self))
        twin.__dict__ = self.__dict__
        return twin

    def _adopt(self, caller: object) -> contextlib.ExitStack | None:
        """For `with lock.acquire()`. To any other thread or task, the lock is in use."""
        return self._take_ending() if "_acquired" in vars(self) and self._acquirer() is caller else None

    def _claim(self) -> contextlib.ExitStack:
        """Begins a block. Closing the returned stack ends it."""
        if not self._unused.acquire(blocking=False):
            raise RuntimeError(f"{self} is in use: call the client's method again for each block and each thread")
        stack = contextlib.ExitStack()
        stack.callback(self._unused.release)
        return stack

    async def _acquire(self, is_lasting: bool = False) -> None:
        """Acquires the locks. A task extends their lease until `_release`. `Daemons.repeat` describes `is_lasting`."""
        self.lost, self._is_released = self._event(), False
        self._release_error = None
        acquired = asyncio.get_running_loop().create_future()
        self._task = _Keeper(self._keep(acquired, is_lasting))
        try:
            await asyncio.shield(acquired)
        except BaseException:
            acquired.cancel()
            await self._release()
            raise

    async def _acquire_unless(self, cancel: AnyEvent | None) -> None:
        """Acquires the locks, or raises NotAcquired when `cancel` is set."""
        if cancel is None:
            return await self._acquire()
        acquiring = asyncio.create_task(self._acquire())
        try:
            # Neither kind of event can wake an event loop from another thread.
            while not cancel.is_set():
                if (await asyncio.wait({acquiring}, timeout=CANCEL_DELAY))[0] and not cancel.is_set():
                    return acquiring.result()
            raise NotAcquired(f"the wait for {self} was cancelled", metadata={"lock": self.name})
        except BaseException:
            acquiring.cancel()
            await asyncio.gather(acquiring, return_exceptions=True)
            await self._release()
            raise

    def _loss(self) -> LockLost | None:
        """Why the lease has ended by now. The task that extends it may not have had a chance to notice."""
        if not self._is_released and not _process.is_forked():
            with contextlib.suppress(LockLost):
                self.check()
        return self._problem

    def _take_ending(self) -> contextlib.ExitStack:
        """For `release`. Only one of several threads gets it."""
        ending: contextlib.ExitStack | None = vars(self).pop("_acquired", None)
        if ending is None:
            raise RuntimeError(f"{self} is not held by a call of `acquire`")
        return ending

    async def _release(self) -> None:
        if self._task is not None:
            if not self._is_released:
                self._is_released = True
                self._task.cancel()
            if not self._task.done():
                await asyncio.wait([self._task])

    async def _keep(self, acquired: asyncio.Future[None], is_lasting: bool) -> None:
        """Acquires the locks, keeps them until it is cancelled, and releases them.

        All of that is one task, because the end of asyncio.run cancels every task and waits for it.
        """
        stream, self._lease_id = None, ""
        try:
            with self._daemons.waiting():
                stream = await self._ask_daemons(is_lasting)
            acquired.set_result(None)
            problem = await self._wait_for_loss(stream)
            self._lease_id = ""
            log.warning("%s is lost: %s", self, problem)
            self._lose(problem)
        except Exception as error:
            if acquired.done():
                log.exception("%s is lost", self)
                self._lose(LockLost(f"{self} is no longer extended: {error!r}"))
            else:
                acquired.set_exception(error)
        finally:
            # From here on, another client may get the lock.
            self._until = -math.inf
            if not acquired.cancel() and self._lease_id and not self._is_released:
                # Without a subclass's cancellation of its block, which the end of the loop cancels, too.
                Lease._lose(self, LockLost(f"{self} was released, because its event loop has ended"))
            if stream is not None:
                stream.cancel()
            if self._lease_id:
                await end_in_spite_of_cancellation(self._end_lease)

    # --------------------------------------------------------------------------------
    # Acquire

    async def _ask_daemons(self, is_lasting: bool) -> Events | None:
        options = self._options
        give_up = now() + options.wait
        request: dict[str, Any] = {
            # With an owner, a repeated call gets the same lock.
            "owner": f"{socket.gethostname()}/{os.getpid()}/{uuid.uuid4().hex[:16]}",
            # From the daemons' answers. With it, a repeated call keeps its turn among the waiters.
            "rank": 0,
            **options.request,
        }

        async def attempt(daemon: Daemon, seconds: float) -> Events | None:
            wait = min(max(give_up - now(), 0), WAIT_MAX)
            ask = self._ask_for_one if len(self._names) == 1 else self._ask_for_all
            try:
                return await ask(daemon, request, wait, seconds)
            except LockLost as problem:
                raise Unavailable(f"the lock was granted and lost at once: {problem}") from problem

        while True:
            try:
                timeout = max(give_up - now(), 0) + self._daemons.timeout
                stream = await self._daemons.repeat(attempt, timeout=timeout, is_lasting=is_lasting)
                self._daemons.check_open()
                return stream
            except NotAcquired:
                if now() >= give_up:
                    raise
            except (asyncio.CancelledError, RuntimeError):
                await end_in_spite_of_cancellation(lambda: self._leave_nothing(request))
                raise

    async def _ask_for_one(self, daemon: Daemon, request: dict[str, Any], wait: float, timeout: float) -> Events:
        metadata = await daemon.metadata(ATTEMPT_TIMEOUT)
        sent = now()
        hold = lock_pb2.HoldRequest(
            name=self.name,
            wait_timeout=duration("wait", wait),
            client_extends=True,
            heartbeat_interval=heartbeat_interval(),
            **request,
        )
        stream = daemon.stream("LockService/Hold", hold, lock_pb2.HoldResponse, metadata)
        patience, has_warned = ATTEMPT_TIMEOUT, False
        try:
            while True:
                event = await self._uncancelled(stream.read(wait + timeout), lambda event: event.acquired, patience)
                kind = event.WhichOneof("event")
                if kind == "acquired":
                    await self._on_granted(event.acquired, {self.name: event.acquired.fencing_token}, sent)
                    return stream
                request["rank"] = request["rank"] or event.waiting.rank or event.timed_out.rank
                if kind == "timed_out":
                    raise _not_acquired(self.name, event.timed_out)
                if kind in ("lost", "ended"):
                    raise Unavailable("the daemon is stopping")
                if event.waiting.out_of_memory and not has_warned:
                    has_warned = True
                    log.warning("lock %r %s", self.name, _LACKS_MEMORY)
                # In the wait queue, the next event may take long.
                patience = 0
        except BaseException:
            stream.cancel()
            raise

    async def _leave_nothing(self, request: dict[str, Any]) -> None:
        """The lock may have been on its way to a waiter that has left. Only the id of its lease can release it."""
        with contextlib.suppress(Exception):
            # The first question may overtake the end of the wait. After that end, the daemon returns grants itself.
            for _ in range(2):
                self._lease_id = self._lease_id or await self._find_grant(self._daemons.current, request)
        if self._lease_id:
            await self._end_lease()
            self._lease_id = ""

    async def _find_grant(self, daemon: Daemon, request: dict[str, Any]) -> str:
        with contextlib.suppress(AccessDenied):
            question = lock_pb2.GetLockRequest(name=self.name)
            found = await daemon.call("LockService/GetLock", question, lock_pb2.GetLockResponse, FIND_TIMEOUT)
            if all(holder.owner != request["owner"] or holder.released for holder in found.lock.holders):
                return ""
        fields = {key: request[key] for key in ("owner", "ttl", "limit", "shared")}
        if len(self._names) == 1:
            one = lock_pb2.AcquireRequest(name=self.name, **fields)
            answer = await daemon.call("LockService/Acquire", one, lock_pb2.AcquireResponse, FIND_TIMEOUT)
            return answer.lease.lease_id
        each = lock_pb2.AcquireAllRequest(names=self._names, **fields)
        answers = await daemon.call("LockService/AcquireAll", each, lock_pb2.AcquireAllResponse, FIND_TIMEOUT)
        return answers.lease.lease_id

    async def _ask_for_all(self, daemon: Daemon, request: dict[str, Any], wait: float, timeout: float) -> None:
        until = now() + wait
        # A call that waits says nothing before its end. So a try comes first: it has a rank, and shows a daemon serves.
        for waits in (False, True):
            sent = now()
            rest = max(until - sent, 0) if waits else 0
            acquire = lock_pb2.AcquireAllRequest(names=self._names, wait_timeout=duration("wait", rest), **request)
            call = daemon.call("LockService/AcquireAll", acquire, lock_pb2.AcquireAllResponse, rest + timeout)
            answer = await self._uncancelled(call, lambda answer: answer.lease, 0.5 if waits else ATTEMPT_TIMEOUT)
            if answer.HasField("lease"):
                tokens = {lock.name: lock.fencing_token for lock in answer.lease.locks}
                return await self._on_granted(answer.lease, tokens, sent)
            request["rank"] = request["rank"] or answer.contended.contention.rank
            if now() >= until:
                break
        raise _not_acquired(answer.contended.name, answer.contended.contention)

    async def _uncancelled(
        self, call: Coroutine[Any, Any, Reply], lease_of: Callable[[Reply], AnyLease], patience: float
    ) -> Reply:
        """Waits for an answer, and for `patience` seconds also if the task is cancelled.

        The daemon may be granting the lock at that moment. Without its answer, the lock could not be released.
        """
        answer = asyncio.create_task(call)

        async def end() -> None:
            await asyncio.wait({answer}, timeout=patience)
            if answer.done() and not answer.cancelled() and answer.exception() is None:
                self._lease_id = lease_of(answer.result()).lease_id

        try:
            return await asyncio.shield(answer)
        except asyncio.CancelledError:
            await end_in_spite_of_cancellation(end)
            answer.cancel()
            raise

    async def _on_granted(self, lease: AnyLease, tokens: Mapping[str, int], sent: float) -> None:
        self._lease_id, self.tokens, self.token = lease.lease_id, tokens, tokens[self.name]
        self._granted(lease.ttl, sent + seconds(lease.remaining))
        # After a wait, little or nothing is left if the time counts from the request. So start it again.
        if not self._has_half_left():
            await self._extend_before_work(ATTEMPT_TIMEOUT)

    # --------------------------------------------------------------------------------
    # Keep and release

    async def _wait_for_loss(self, stream: Events | None) -> LockLost:
        tasks = [asyncio.create_task(self._extend_until_lost())]
        if stream is not None:
            tasks.append(asyncio.create_task(self._read_until_lost(stream)))
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return done.pop().result()
        finally:
            for task in tasks:
                task.cancel()

    async def _read_until_lost(self, stream: Events) -> LockLost:
        """Learns of a loss before the next extension does."""
        with contextlib.suppress(Error):
            while True:
                reason = (await stream.read()).lost.reason
                if reason == common_pb2.LOST_REASON_REPLACED:
                    # A call that this client had given up may have been applied late. Then the lease goes on.
                    try:
                        await self._extend_once(ATTEMPT_TIMEOUT)
                    except LockLost:
                        return LockLost("another client has it, or it was released with its lease id")
                if reason == common_pb2.LOST_REASON_FORCED:
                    return LockLost("an operator has released it")
                # An expired lease can be extended until another client takes the lock.
        stream.cancel()
        try:
            if self._options.is_exclusive:
                await self._watch_holder()
        except LockLost as problem:
            return problem
        except Error as error:
            log.info("%s is not watched, so only an extension finds a loss: %s", self, error)
        never: asyncio.Future[LockLost] = asyncio.get_running_loop().create_future()
        return await never

    async def _watch_holder(self) -> None:
        """Replaces a `Hold` stream that has ended. Another `Hold` would take the lock again after a forced release."""
        request = lock_pb2.WatchLockRequest(name=self.name, heartbeat_interval=heartbeat_interval())
        events = follow(self._daemons, "LockService/WatchLock", request, lock_pb2.WatchLockResponse)
        async with contextlib.aclosing(events):
            async for event in events:
                if event is not None and event.holder.fencing_token != self.token:
                    # The event may be older than the lease, so an extension decides.
                    with contextlib.suppress(Unavailable):
                        await self._extend(ATTEMPT_TIMEOUT)

    async def _extend(self, timeout: float) -> Duration:
        async def extend(daemon: Daemon, headers: Metadata, seconds: float) -> Duration:
            if len(self._names) == 1:
                one = lock_pb2.ExtendRequest(name=self.name, lease_id=self._lease_id)
                answer = await daemon.call("LockService/Extend", one, lock_pb2.ExtendResponse, seconds, headers)
                return answer.lease.remaining
            each = lock_pb2.ExtendAllRequest(names=self._names, lease_id=self._lease_id)
            answers = await daemon.call("LockService/ExtendAll", each, lock_pb2.ExtendAllResponse, seconds, headers)
            return answers.lease.remaining

        async def attempt(daemon: Daemon, seconds: float) -> Duration:
            return await self._reclaiming(functools.partial(extend, daemon), seconds)

        return await self._daemons.repeat(attempt, timeout=timeout, attempt_timeout=self._attempt_timeout)

    async def _end_lease(self) -> None:
        if _process.is_forked():
            # The parent process has the lock.
            return
        limits: dict[str, Any] = {"timeout": RELEASE_TIMEOUT, "is_lasting": True}
        try:
            if len(self._names) == 1:
                await self._call("Release", lock_pb2.ReleaseRequest, lock_pb2.ReleaseResponse, **limits)
            else:
                await self._call("ReleaseAll", lock_pb2.ReleaseAllRequest, lock_pb2.ReleaseAllResponse, **limits)
        except Exception as error:
            log.warning("%s is not released, but its lease expires by itself: %s", self, error)
            self._release_error = error

    async def _call(self, method: str, request: Callable[..., Message], reply: type[Reply], **limits: Any) -> Reply:
        """Makes a call with the lease id, for one lock or for several."""
        names = {"name": self.name} if len(self._names) == 1 else {"names": self._names}
        message = request(lease_id=self._lease_id, **names)
        return await self._daemons.call(f"LockService/{method}", message, reply, **limits)


_LACKS_MEMORY = "is free, but the servers are out of memory: raise maxmemory, or drain or purge the largest queues"


def _not_acquired(name: str, contention: lock_pb2.Contention) -> NotAcquired:
    holder, rest = contention.holder, math.ceil(seconds(contention.holder.remaining))
    if contention.out_of_memory:
        state = _LACKS_MEMORY
    elif not contention.HasField("holder"):
        state = "is reserved for a client that has waited longer"
    elif contention.holders > 1:
        state = f"is held by {contention.holders} clients; the first of their leases ends in {rest} s"
    elif holder.released:
        state = f"stays reserved for another {rest} s; {holder.owner!r} held it last"
    else:
        state = f"is held by {holder.owner!r} for another {rest} s"
    return NotAcquired(f"lock {name!r} {state}", metadata={"lock": name, "owner": holder.owner})
