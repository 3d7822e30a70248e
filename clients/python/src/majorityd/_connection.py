"""The connection to one daemon, and the streams on it."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import math
import os
import sys
import time
import weakref
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Generic, NoReturn, TypeVar, cast

import grpc
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

from _majorityd_shared.clock import now
from _majorityd_shared.endpoints import Endpoint
from majorityd._arguments import duration
from majorityd._endpoints import Metadata, Security, has_name, is_local, place, target
from majorityd._lease import log
from majorityd._tls import Pems, checked
from majorityd.errors import (
    NO_DAEMON,
    NO_HANDSHAKE,
    AccessDenied,
    Error,
    OutcomeUnknown,
    Unavailable,
    ended,
    from_call,
    is_late,
    no_answer,
    not_connected,
)

Answer = TypeVar("Answer")
Reply = TypeVar("Reply", bound=Message)

FORK_SUPPORT = "GRPC_ENABLE_FORK_SUPPORT"
# How long it may take to connect.
CONNECT_TIMEOUT = 2.0
# Seconds between the heartbeats on a silent stream. Proxies cut such streams after 15 s or more.
HEARTBEAT_INTERVAL = 5.0
# After this many missing heartbeats, a stream counts as broken.
HEARTBEATS_MISSED = 3
# Seconds between two reads of the TLS files.
FILES_INTERVAL = 1.0
# A key may follow its certificate a moment later, so only this refusal in a row is reported.
REPORTED_REFUSAL = 2
# Linux's number of a clock for the date that libraries for tests leave alone. It lags by up to 10 ms.
_REALTIME_COARSE = 5
_SHIFT_MIN = 0.05

CHANNEL_OPTIONS: list[tuple[str, Any]] = [
    # Notice a daemon that hangs and a connection that a firewall has forgotten within a third of a lease of 30 s, also
    # while a stream or the whole connection is silent. Daemons accept any number of pings.
    ("grpc.keepalive_time_ms", 5_000),
    ("grpc.keepalive_timeout_ms", 4_000),
    # Without this, gRPC waits a minute for the answer to a ping.
    ("grpc.http2.ping_timeout_ms", 4_000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.keepalive_permit_without_calls", 1),
    # By default, gRPC waits up to two minutes before it connects to a restarted daemon again.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", int(CONNECT_TIMEOUT * 1_000)),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    # By default, gRPC looks a name up only once in 30 s, even if none of its addresses answers any more.
    ("grpc.dns_min_time_between_resolutions_ms", 100),
    # A retry policy from DNS would repeat a write without saying so. With no policy, gRPC repeats only calls that no
    # server has begun to handle.
    ("grpc.service_config_disable_resolution", 1),
    # The largest value that any configuration allows, and 4 MiB for the rest of the message.
    ("grpc.max_receive_message_length", 20 << 20),
]


def heartbeat_interval() -> Duration | None:
    """For the request of each stream."""
    return duration("heartbeat_interval", HEARTBEAT_INTERVAL)


def grpc_timeout(seconds: float) -> float:
    """What to pass to gRPC for this timeout.

    gRPC adds it to `time.time()`, and compares the sum with the real date. freezegun and time-machine change only the
    former, so a call would fail at once, or have no end.
    """
    if sys.platform != "linux":
        return seconds
    shift = time.clock_gettime(_REALTIME_COARSE) - time.time()
    return seconds + shift if abs(shift) > _SHIFT_MIN else seconds


async def _within(
    timeout: float | None, coroutine: Coroutine[Any, Any, Answer], late: Callable[[], Error], steps: int = 1
) -> Answer:
    """Raises `late()` after the time. asyncio.wait_for may ignore a cancellation before Python 3.12.

    However long this process stands still, that uses up only one of the `steps` of the time.
    """
    task = asyncio.create_task(coroutine)
    try:
        for _ in range(steps):
            if (await asyncio.wait({task}, timeout=timeout and timeout / steps))[0]:
                break
        else:
            raise late()
        if task.cancelled():
            raise OutcomeUnknown("the call was cancelled")
        return task.result()
    finally:
        task.cancel()


class Stream(Generic[Reply]):
    """The events of one stream. Errors are those of this package.

    If its replies can be heartbeats, the request must ask for them.
    """

    def __init__(self, call: Any, reply: type[Reply], connection: Connection) -> None:
        self._call, self._connection, self._pems = call, connection, connection.pems
        connection.streams.add(self)
        self.late = connection.attempt()
        # Whether a daemon has sent something, and has not missed its heartbeats since.
        self.was_served = False
        self._expects_heartbeats = "heartbeat" in reply.DESCRIPTOR.fields_by_name
        self._heard = -math.inf

    async def read(self, timeout: float | None = None) -> Reply:
        """The next event that is not a heartbeat. Raises an Error at the end of the stream."""
        until = math.inf if timeout is None else now() + timeout
        # A proxy answers pings also for a daemon that hangs.
        silence_max = HEARTBEAT_INTERVAL * HEARTBEATS_MISSED if self._expects_heartbeats else math.inf
        while True:
            rest = min(until - now(), silence_max)
            event = await self._answer(self._next(), None if rest == math.inf else rest)
            if self._is_event(event):
                return cast(Reply, event)

    async def read_watched(self) -> Reply:
        """Like `read`, but only inside `watch`. It needs no task and no timer for each event."""
        while not self._is_event(event := await self._next()):
            pass
        return cast(Reply, event)

    async def watch(self, reading: Coroutine[Any, Any, NoReturn]) -> NoReturn:
        """Runs a loop of `read_watched` until the stream ends or misses its heartbeats. Then raises an Error."""
        task = asyncio.create_task(reading)
        heard, missed, pause = self._heard, 0, HEARTBEAT_INTERVAL
        try:
            # However long this process stands still, that counts as one missed heartbeat.
            while not (await asyncio.wait({task}, timeout=pause))[0]:
                if self._heard > heard:
                    heard, missed, pause = self._heard, 0, max(self._heard + HEARTBEAT_INTERVAL - now(), 0)
                else:
                    missed, pause = missed + 1, HEARTBEAT_INTERVAL
                if missed >= HEARTBEATS_MISSED:
                    raise self._give_up()
            if task.cancelled():
                raise OutcomeUnknown("the call was cancelled")
            task.result()
        except grpc.aio.AioRpcError as error:
            raise self._error_of(error) from None
        finally:
            task.cancel()

    def _is_event(self, message: Any) -> bool:
        """Notes what has come. Returns False for a heartbeat, and raises an Error at the end of the stream."""
        if message is grpc.aio.EOF:
            raise ended(self._connection.place)
        self._heard = self._connection.heard = now()
        self.was_served = True
        return not (self._expects_heartbeats and message.HasField("heartbeat"))

    async def _next(self) -> Any:
        if isinstance(self._call, grpc.aio.StreamStreamCall):
            # After a failed write, `read` would drop the events that have already arrived. The iterator does not.
            return await anext(aiter(self._call), grpc.aio.EOF)
        return await self._call.read()

    async def wait_for_daemon(self, timeout: float) -> None:
        """Waits until the daemon has accepted the stream."""
        await self._answer(self._call.wait_for_connection(), timeout)

    async def _answer(self, coroutine: Coroutine[Any, Any, Any], timeout: float | None) -> Any:
        try:
            return await _within(timeout, coroutine, self._give_up, steps=HEARTBEATS_MISSED)
        except grpc.aio.AioRpcError as error:
            raise self._error_of(error) from None

    def _give_up(self) -> Error:
        self.was_served = False
        return self.late()

    def _error_of(self, error: grpc.aio.AioRpcError) -> Error:
        return self._connection.unless_renewed(from_call(error, self._connection.place), self._pems)

    async def write(self, message: Message | None) -> None:
        """Sends a message, or closes this side of the stream with None. Does nothing if the stream has ended."""
        with contextlib.suppress(grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError):
            await (self._call.done_writing() if message is None else self._call.write(message))

    def cancel(self) -> None:
        self._call.cancel()


@functools.cache
def _keep_grpc_running() -> None:
    """Without this, gRPC stops its thread with the last connection. Some versions then hang at the end of a process."""
    # By default, gRPC starts threads in a forked process, and these crash it. So a program could not use
    # multiprocessing or `preexec_fn` while it holds a lock. gRPC reads the variable once, when it starts: if another
    # library has started it, nothing changes.
    is_chosen = FORK_SUPPORT in os.environ
    os.environ.setdefault(FORK_SUPPORT, "0")
    try:
        grpc.aio.init_grpc_aio()
    finally:
        if not is_chosen:
            os.environ.pop(FORK_SUPPORT, None)


class Connection:
    """The connection to one daemon. It is opened when it is first used."""

    def __init__(self, endpoint: Endpoint, security: Security) -> None:
        _keep_grpc_running()
        self.place = place(endpoint)
        self._endpoint, self._security = endpoint, security
        self.pems = security.files.accepted if endpoint.has_tls else None
        # When to read their files again, and how often in a row this daemon has not accepted new ones.
        self._files_due, self._refusals = -math.inf, 0
        # When the daemon has sent something.
        self.heard = -math.inf
        self._connections = 0
        # How often a call has found that the channel was not trying to connect.
        self._times_settled = 0
        self._calls, self._is_closed = 0, False
        # What `explained` has found last, by address.
        self._handshake_errors: dict[str, Error | None] = {}
        self.streams: weakref.WeakSet[Stream[Any]] = weakref.WeakSet()
        self._open()

    def close(self) -> None:
        """Ends all streams at once, and the connection after its last call, whose outcome would be unknown."""
        self._is_closed = True
        for stream in list(self.streams):
            stream.cancel()
        if not self._calls:
            self._closing = asyncio.create_task(self.channel.close())

    @contextlib.contextmanager
    def calling(self) -> Iterator[None]:
        self._calls += 1
        try:
            yield
        finally:
            self._calls -= 1
            if self._is_closed:
                self.close()

    def _open(self) -> None:
        self.channel, self._opened = self._channel(self.pems), now()

    def _channel(self, pems: Pems | None, address: str | None = None) -> grpc.aio.Channel:
        """With `address`, to that one of the host's addresses."""
        # Channels with the same options share a connection. So the number makes it a new one.
        options = [*CHANNEL_OPTIONS, ("majorityd.connection", self._connections)]
        if is_local(self._endpoint):
            options.append(("grpc.enable_http_proxy", 0))
        if not self._endpoint.host:
            # By default, gRPC sends the escaped path of a Unix socket, which the daemon's HTTP/2 library refuses.
            options.append(("grpc.default_authority", "localhost"))
        if self._security.server_name is not None or address:
            options.append(("grpc.ssl_target_name_override", self._security.server_name or self._endpoint.host))
        where = target(dataclasses.replace(self._endpoint, host=address) if address else self._endpoint)
        if pems is None:
            return grpc.aio.insecure_channel(where, options)
        return grpc.aio.secure_channel(where, grpc.ssl_channel_credentials(*checked(pems)), options)

    async def explained(self, error: Error, until: float) -> Error:
        """Returns the failed handshake behind "no daemon answers at localhost", or else the error itself.

        gRPC reports only the address that it has tried last. Say a daemon at 127.0.0.1 has an unknown certificate: all
        that we learn is that nothing listens at ::1. So this tries each address by itself.
        """
        if self.pems is None or self._endpoint.host != "localhost" or not str(error).startswith(NO_DAEMON):
            return error
        for address in "127.0.0.1", "::1":
            if self._is_closed or (timeout := min(until - now(), CONNECT_TIMEOUT)) <= 0:
                break
            async with self._channel(self.pems, address) as channel:
                trial: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
                try:
                    await trial(b"", timeout=grpc_timeout(timeout))
                    self._handshake_errors[address] = None
                except grpc.aio.AioRpcError as refusal:
                    if not is_late(found := from_call(refusal, self.place)):
                        self._handshake_errors[address] = found if str(found).startswith(NO_HANDSHAKE) else None
        return next(filter(None, self._handshake_errors.values()), error)

    async def _follow_files(self, metadata: Metadata, timeout: float) -> None:
        """Changed TLS files may be not valid yet, or meant for something else. So the daemon must accept them first."""
        self._files_due = now() + FILES_INTERVAL
        if (found := self._security.files.current()) == self.pems:
            return
        try:
            channel = self._channel(found)
        except ValueError as error:
            return self._refuse_files(error)
        # Every known identity may open an empty session.
        trial: Any = channel.stream_stream("/majority.v1.SessionService/Session")
        try:
            await trial(iter(()), timeout=grpc_timeout(timeout), metadata=metadata).read()
        except grpc.aio.AioRpcError as error:
            problem = from_call(error, self.place)
            if isinstance(problem, AccessDenied) or not (
                problem.reason or problem.code is grpc.StatusCode.UNIMPLEMENTED
            ):
                self._refuse_files(problem)
                return await channel.close()
        if not self._is_closed:
            # Streams stay on the old connection.
            self.channel, self.pems, self._security.files.accepted, self._refusals = channel, found, found, 0

    def _refuse_files(self, problem: Exception) -> None:
        self._refusals += 1
        if self._refusals == REPORTED_REFUSAL:
            log.warning("the changed TLS files can't be used, so the earlier ones stay: %s", problem)

    def unless_renewed(self, error: Error, used: Pems | None) -> Error:
        """If the certificate of a call has lapsed and there is a newer one, the call was only cut."""
        has_lapsed = error.reason == "CERTIFICATE_LAPSED" or "certificate_names" in error.metadata
        if not has_lapsed or used is None or used == self._security.files.current():
            return error
        self._files_due = -math.inf
        return OutcomeUnknown(f"{self.place}: {error}", code=grpc.StatusCode.UNAVAILABLE)

    def on_failure(self, error: Error, since: float) -> None:
        """Opens a new connection if that may help, unless the daemon has sent something since the call began.

        If an answer is late, a firewall may have forgotten the old one. Streams stay there until gRPC finds that out.
        And after a name had no address, gRPC waits up to two minutes before it looks the name up again.
        """
        if self._is_closed:
            return
        has_failed = self.channel.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE
        may_help = is_late(error) or (has_failed and has_name(self._endpoint))
        is_connecting = self.heard < self._opened and now() - self._opened < CONNECT_TIMEOUT
        if may_help and self.heard < since and not is_connecting:
            self._connections += 1
            self._open()

    async def metadata(self, timeout: float) -> Metadata:
        """The headers of a call. Ask for them before each call: this also moves on to renewed certificates."""
        metadata = await self._token(timeout)
        if self.pems is not None and now() >= self._files_due:
            await self._follow_files(metadata, min(timeout / 2, CONNECT_TIMEOUT))
        return metadata

    async def _token(self, timeout: float) -> Metadata:
        """The function that returns the token may hang."""
        if not callable(self._security.token):
            return await self._security.metadata()

        def late() -> Unavailable:
            return Unavailable("the token function did not return in time")

        return await _within(timeout, self._security.metadata(), late)

    def attempt(self) -> Callable[[], Error]:
        """Has to be called before something is sent. Returns what makes the error if there is no answer in time."""
        # Streams rely on this reference: gRPC ends the calls of a channel that is no longer referenced.
        channel = self.channel

        def state() -> grpc.ChannelConnectivity:
            # gRPC refuses to tell the state of a closed channel.
            found = grpc.ChannelConnectivity.IDLE if self._is_closed else channel.get_state()
            self._times_settled += found in (grpc.ChannelConnectivity.READY, grpc.ChannelConnectivity.IDLE)
            return found

        was_connected, times_settled = state() is grpc.ChannelConnectivity.READY, self._times_settled

        def late() -> Error:
            # The call was not sent if the channel has tried to connect all the time. After a GOAWAY, which proxies send
            # often, calls go on while the channel is idle, and only a later call makes it connect again.
            state()
            if was_connected or self._times_settled > times_settled:
                return no_answer(self.place)
            return not_connected(self.place, "no connection in time")

        return late

    def stream(self, method: str, request: Message, reply: type[Reply], metadata: Metadata) -> Stream[Reply]:
        make = self.channel.unary_stream(f"/majority.v1.{method}", type(request).SerializeToString, reply.FromString)
        return Stream(make(request, metadata=metadata), reply, self)

    def exchange(self, method: str, reply: type[Reply], metadata: Metadata) -> Stream[Reply]:
        """Opens a stream in both directions. With an iterator of requests, gRPC would cancel it at a late write."""
        make = self.channel.stream_stream(f"/majority.v1.{method}", _serialize, reply.FromString)
        return Stream(make(metadata=metadata), reply, self)


def _serialize(message: Message) -> bytes:
    return message.SerializeToString()
