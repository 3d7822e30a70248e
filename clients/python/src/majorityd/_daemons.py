"""The daemons of one cluster, of which any can serve a call, and failover between them."""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
import threading
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from typing import Any

import grpc
from google.protobuf.message import Message

from _majorityd_shared.clock import now
from _majorityd_shared.endpoints import Endpoint
from majorityd import _process
from majorityd._connection import Answer, Connection, Reply, Stream, grpc_timeout
from majorityd._endpoints import NO_ENDPOINT, Metadata, Security
from majorityd._lease import log
from majorityd._session import FIELDS, GROUP_BYTES, Session
from majorityd.errors import (
    Error,
    OutcomeUnknown,
    Unavailable,
    after_unknown,
    covers_earlier_attempts,
    ended,
    from_call,
    is_late,
    is_temporary,
)

# How long each attempt of a call may take.
ATTEMPT_TIMEOUT = 5.0
# The pause after all daemons have failed. It doubles each time.
PAUSE_MIN, PAUSE_MAX = 0.1, 5.0
# With less time, an attempt would only make the outcome unknown.
ATTEMPT_MIN = 0.05
# A call that may go on for longer than this says so when all daemons have failed.
SILENCE_MAX = 60.0
# A stream or a waiting call that has lasted this long before it was cut is repeated without a pause.
LASTING_MIN = 0.5
NO_SESSION = (grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.RESOURCE_EXHAUSTED)
CLOSED = "the client is closed"


class Daemon(Connection):
    """One daemon. Its session, if there is one, carries the calls that it can."""

    def __init__(self, endpoint: Endpoint, security: Security, uses_session: bool = False) -> None:
        self._uses_session = uses_session
        self._session: Session | None = None
        super().__init__(endpoint, security)

    def _open(self) -> None:
        super()._open()
        if self._session is not None:
            self._session.end()

    async def call(
        self, method: str, request: Message, reply: type[Reply], timeout: float, headers: Metadata = ()
    ) -> Reply:
        """Makes one attempt of a call, such as `LockService/Extend`."""
        used = self.pems
        try:
            with self.calling():
                answer = await self._call(method, request, reply, timeout, headers)
        except Error as error:
            if error.reason:
                self.heard = now()
            if type(error) is OutcomeUnknown and method.partition("/")[2].startswith(
                ("Get", "BatchGet", "List", "Wait")
            ):
                # It would have changed nothing.
                raise Unavailable(str(error), code=error.code) from None
            if error.code is grpc.StatusCode.UNAUTHENTICATED and self.unless_renewed(error, used) is not error:
                raise Unavailable(str(error), code=grpc.StatusCode.UNAVAILABLE) from None
            raise
        self.heard = now()
        return answer

    async def _call(
        self, method: str, request: Message, reply: type[Reply], timeout: float, headers: Metadata
    ) -> Reply:
        began = now()
        # The daemon ends a session at a message that is too long. So a long call travels alone.
        if self._uses_session and not headers and method in FIELDS and request.ByteSize() <= GROUP_BYTES:
            if self._session is None or self._session.has_ended:
                metadata = await self.metadata(timeout)
                # Another call may have opened one meanwhile.
                if self._session is None or self._session.has_ended:
                    self._session = Session(self, metadata)
            try:
                result: Reply = await self._session.call(FIELDS[method], request, timeout)
                return result
            except Error as error:
                # Beyond its limits a daemon refuses new sessions, but it still extends and ends leases.
                if error.reason != "RATE_LIMITED" or not method.endswith(("Extend", "Release", "Ack", "Nack")):
                    raise
        elif method == "QueueService/Reserve":
            # A cancelled call of its own would lose an answer that is on its way. In a session, it can be withdrawn.
            session = Session(self, await self.metadata(timeout))
            try:
                result = await session.call(FIELDS[method], request, timeout)
                return result
            except Error as error:
                # A limit or a proxy may keep out sessions only.
                if error.code not in NO_SESSION or not session.has_ended:
                    raise
            finally:
                session.end()
        metadata = await self.metadata(timeout) + headers
        make = self.channel.unary_unary(f"/majority.v1.{method}", type(request).SerializeToString, reply.FromString)
        late = self.attempt()
        try:
            answer: Reply | None = await make(request, timeout=grpc_timeout(timeout + began - now()), metadata=metadata)
        except grpc.aio.AioRpcError as error:
            problem = from_call(error, self.place)
            # A proxy has deadlines of its own.
            is_own = is_late(problem) and now() - began > timeout - ATTEMPT_MIN
            raise late() if is_own else problem from None
        if answer is None:
            raise ended(self.place)
        return answer


class _OnLoop:
    """The connections of one event loop. No other loop can use them."""

    def __init__(self, daemons: list[Daemon]) -> None:
        self.loop, self.daemons = asyncio.get_running_loop(), daemons
        # The tasks that wait for a lock or for items, and whether `close` has cancelled them.
        self.waiters: dict[asyncio.Task[Any], bool] = {}
        self._is_closing = False

    def close(self) -> None:
        """May be called in any thread."""
        # The loop may have ended, and the streams with it.
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self._close)

    def _close(self) -> None:
        """The waiters need the connections to give back what is on its way to them."""
        self._is_closing = True
        for task, is_cancelled in self.waiters.items():
            self.waiters[task] = is_cancelled or task.cancel()
        while self.daemons and not self.waiters:
            self.daemons.pop().close()

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        task: Any = asyncio.current_task()
        self.waiters[task] = False
        try:
            yield
        except asyncio.CancelledError:
            # Other code may have cancelled the task, too. Python 3.10 can't tell.
            if self.waiters[task] and getattr(task, "uncancel", int)() == 0:
                raise RuntimeError(CLOSED) from None
            raise
        finally:
            del self.waiters[task]
            if self._is_closing:
                self._close()


class Daemons:
    """The daemons of one cluster. One of them is the current one, at first the first."""

    def __init__(
        self, endpoints: Sequence[Endpoint], security: Security, timeout: float, uses_session: bool = False
    ) -> None:
        self._endpoints, self.security, self._uses_session = endpoints, security, uses_session
        # How long a call may take in all, unless it says otherwise.
        self.timeout = timeout
        # `on_loop` is for the thread's latest event loop, and ends with the thread.
        self._thread = threading.local()
        self._on_loops: weakref.WeakSet[_OnLoop] = weakref.WeakSet()
        self._changing = threading.RLock()
        self._is_closed = False
        # The position of the current daemon, for all threads.
        self._turn = 0
        self._has_warned = False
        # The time and the ids of failed calls of `put_many`, by their fingerprint.
        self.failed_puts: dict[bytes, tuple[float, list[str]]] = {}

    def __str__(self) -> str:
        return ", ".join(endpoint.url for endpoint in self._endpoints)

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy has connections of its own."""
        return Daemons, (self._endpoints, self.security, self.timeout, self._uses_session)

    def close(self) -> None:
        if _process.is_forked():
            return
        with self._changing:
            self._is_closed = True
            for on_loop in list(self._on_loops):
                on_loop.close()

    def point_at(self, endpoints: Sequence[Endpoint], security: Security) -> tuple[Sequence[Endpoint], Security]:
        """Changes to another cluster, for a test. Returns the arguments that undo this."""
        with self._changing:
            for on_loop in list(self._on_loops):
                on_loop.close()
            before, self._thread, self._turn = (self._endpoints, self.security), threading.local(), 0
            self._endpoints, self.security = endpoints, security
            return before

    def check_open(self) -> None:
        if self._is_closed:
            raise RuntimeError(CLOSED)

    def waiting(self) -> contextlib.AbstractContextManager[None]:
        """A block that `close` cancels. It can still make calls then, and ends with a RuntimeError."""
        return self._of_this_loop().waiting()

    def _of_this_loop(self) -> _OnLoop:
        _process.prepare()
        with self._changing:
            on_loop: _OnLoop | None = getattr(self._thread, "on_loop", None)
            if self._is_closed and not (on_loop and asyncio.current_task() in on_loop.waiters):
                raise RuntimeError(CLOSED)
            if on_loop is None or on_loop.loop is not asyncio.get_running_loop():
                if not self._endpoints:
                    raise ValueError(NO_ENDPOINT)
                daemons = [Daemon(endpoint, self.security, self._uses_session) for endpoint in self._endpoints]
                on_loop = self._thread.on_loop = _OnLoop(daemons)
                self._on_loops.add(on_loop)
            return on_loop

    @property
    def current(self) -> Daemon:
        return self._of_this_loop().daemons[self._turn]

    def advance(self, failed: Daemon) -> None:
        """Makes the next daemon the current one, unless another call has done so."""
        daemons, turn = self._of_this_loop().daemons, self._turn
        if failed is daemons[turn]:
            self._turn = (turn + 1) % len(daemons)

    async def repeat(
        self,
        attempt: Callable[[Daemon, float], Awaitable[Answer]],
        *,
        timeout: float | None = None,
        attempt_timeout: float = ATTEMPT_TIMEOUT,
        is_lasting: bool = False,
        writes: bool = True,
    ) -> Answer:
        """Calls `attempt(daemon, seconds)` for one daemon after the other until it succeeds. Must be repeatable.

        An exception that is not an Error, for example of the token function, ends the call if its first attempt raises
        it. Later it is temporary, because the function has worked before. With `is_lasting`, it always is.

        If the outcome of one attempt is unknown, so is that of a call that `writes` and then fails.
        """
        give_up = now() + (self.timeout if timeout is None else timeout)
        failures = 0
        unknown: OutcomeUnknown | None = None
        daemon = self.current
        while True:
            began = now()
            seconds = max(min(attempt_timeout, give_up - began), 0.001)
            try:
                answer = await attempt(daemon, seconds)
                self._has_warned = False
                return answer
            except Exception as error:
                if not (is_temporary(error) if isinstance(error, Error) else is_lasting):
                    if writes and unknown and isinstance(error, Error) and not covers_earlier_attempts(error):
                        raise after_unknown(error) from unknown
                    raise
                problem, is_lasting = error, True
            if isinstance(problem, Error):
                problem = await daemon.explained(problem, began + seconds)
            log.info("%s: %s", daemon.place, problem)
            retry_after, was_cut, stays = 0.0, False, False
            if isinstance(problem, Error):
                retry_after = problem.retry_after
                was_served = daemon.heard > began and now() - began >= LASTING_MIN
                was_cut = was_served and problem.reason in ("", "SHUTTING_DOWN")
                stays = was_cut and not problem.reason and not is_late(problem)
                daemon.on_failure(problem, began)
            if isinstance(problem, OutcomeUnknown):
                unknown = problem
            # A waiter that was cut off has to be back before its turn comes.
            failures = 0 if was_cut else failures + 1
            with self._unless_closed(unknown):
                if not stays:
                    self.advance(daemon)
            pause = 0.0
            if failures and failures % len(self._endpoints) == 0:
                rounds = min(failures // len(self._endpoints) - 1, 10)
                pause = max(min(PAUSE_MIN * 2**rounds, PAUSE_MAX), retry_after)
                pause = min(pause, attempt_timeout) * random.uniform(0.5, 1)
                self._warn(problem, give_up - now())
            if now() + pause + ATTEMPT_MIN >= give_up:
                raise unknown or problem
            await asyncio.sleep(pause)
            with self._unless_closed(unknown):
                daemon = self.current

    @contextlib.contextmanager
    def _unless_closed(self, unknown: OutcomeUnknown | None) -> Iterator[None]:
        """Another thread may close the client at any moment. Its RuntimeError must not hide an unknown outcome."""
        try:
            yield
        finally:
            if self._is_closed and unknown is not None:
                raise unknown

    def _warn(self, problem: Exception, rest: float) -> None:
        """Says once why a call waits, if it may wait for long. Other calls soon raise the error."""
        if rest > SILENCE_MAX and not self._has_warned:
            self._has_warned = True
            log.warning("%s; trying again", problem)

    async def call(
        self,
        method: str,
        request: Message,
        reply: type[Reply],
        *,
        timeout: float | None = None,
        attempt_timeout: float = ATTEMPT_TIMEOUT,
        is_lasting: bool = False,
    ) -> Reply:
        """Makes a call that is safe to repeat, at any daemon."""

        def attempt(daemon: Daemon, seconds: float) -> Awaitable[Reply]:
            return daemon.call(method, request, reply, seconds)

        return await self.repeat(attempt, timeout=timeout, attempt_timeout=attempt_timeout, is_lasting=is_lasting)


class Streams:
    """Opens one stream after the other: at once after a cut, and ever more slowly if each of them ends early."""

    def __init__(self, daemons: Daemons) -> None:
        self._daemons = daemons
        self.count = 0
        self._opened = -math.inf
        # The streams in a row that have ended early.
        self._failures = 0

    async def open(self, attempt: Callable[[Daemon, float], Awaitable[Answer]]) -> Answer:
        """Repeats the attempt until it succeeds, like `Daemons.repeat`."""
        opened = await self._daemons.repeat(attempt, timeout=math.inf, is_lasting=self.count > 0, writes=False)
        self.count, self._opened = self.count + 1, now()
        return opened

    def on_progress(self) -> None:
        self._failures = 0

    async def on_end(self, daemon: Daemon, stream: Stream[Any]) -> None:
        """Waits until the next stream may be opened."""
        if now() - self._opened >= LASTING_MIN:
            self._failures = 0
        # A proxy accepts streams also if it has no daemon.
        if self._failures or not stream.was_served:
            self._daemons.advance(daemon)
        if self._failures:
            await back_off(self._failures - 1, PAUSE_MAX)
        self._failures += 1


async def back_off(failures: int, longest: float) -> None:
    """Waits twice as long after each failure."""
    await asyncio.sleep(min(PAUSE_MIN * 2 ** min(failures, 10), longest) * random.uniform(0.5, 1))


async def follow(
    daemons: Daemons, method: str, request: Message, reply: type[Reply]
) -> AsyncGenerator[Reply | None, None]:
    """The events of a stream that begins with the current state, for ever. Yields None before each new stream."""

    async def attempt(daemon: Daemon, seconds: float) -> tuple[Daemon, Stream[Reply], Reply]:
        # The first event shows that the daemon serves.
        stream = daemon.stream(method, request, reply, await daemon.metadata(seconds))
        try:
            return daemon, stream, await stream.read(seconds)
        except BaseException:
            stream.cancel()
            raise

    streams = Streams(daemons)
    while True:
        daemon, stream, event = await streams.open(attempt)
        try:
            yield None
            while True:
                yield event
                event = await stream.read()
        except Error as error:
            if not is_temporary(error):
                raise
        finally:
            stream.cancel()
        await streams.on_end(daemon, stream)
