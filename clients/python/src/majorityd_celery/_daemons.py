"""Calls with JSON over HTTP, and failover between daemons. Every request of this package is safe to repeat."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from celery._state import get_current_worker_task

from _majorityd_shared.endpoints import Endpoint
from majorityd_celery._credentials import Credentials
from majorityd_celery._errors import Failure, Refused, Unavailable, log
from majorityd_celery._settings import Settings

Json = dict[str, Any]

# Seconds for a call that a program waits for, and for each of its tries. So one daemon may hang.
CALL_TIMEOUT, TRY_TIMEOUT = 5.0, 2.5
# The pause between tries, once all daemons have failed.
PAUSE = 0.2
# With less time, a try would only make the outcome unknown.
TRY_MIN = 0.05
# A daemon closes a connection that is idle for two minutes, and a proxy may do so earlier.
IDLE_MAX = 45.0
# The most entries in one call.
BATCH_MAX = 1_000
WARNING_INTERVAL = 60.0
# Only tasks that end can make room, so no task waits for it.
NO_ROOM = {"QUEUE_FULL", "OUT_OF_MEMORY"}
# The codes of failures that don't pass, in the spelling of answers and in that of their entries.
FINAL_CODES = {
    "invalid_argument": 3,
    "not_found": 5,
    "permission_denied": 7,
    "failed_precondition": 9,
    "unimplemented": 12,
    "unauthenticated": 16,
}


def duration(seconds: float) -> str:
    return f"{seconds:.3f}s"


class Daemons:
    """The daemons of one cluster. All threads of a process call the same one until it fails."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.credentials = Credentials(settings)
        self.current = settings.endpoints[0]

    def advance(self, failed: Endpoint) -> None:
        endpoints = self.settings.endpoints
        if failed is self.current:
            self.current = endpoints[(endpoints.index(failed) + 1) % len(endpoints)]

    def pause(self, failures: int) -> float:
        """Seconds to wait after this number of failures in a row. A connection may only have been too old."""
        return PAUSE if failures > len(self.settings.endpoints) else 0


@dataclass
class Answer:
    body: Json
    recovery: str


class Caller:
    """Keeps a connection open between calls. Under gevent, it belongs to one real thread."""

    def __init__(self, daemons: Daemons) -> None:
        self.daemons = daemons
        self._idle: list[_Connection] = []

    def call(self, method: str, request: Json, timeout: float = CALL_TIMEOUT, try_timeout: float = TRY_TIMEOUT) -> Json:
        """Repeats a call until all its entries have succeeded, or the time is up. A running task has no such limit.

        If a task could not send its retry or the next part of its chain, Celery would end it without them.
        """
        next_warning = 0.0
        while True:
            try:
                return self._repeat(method, request, timeout, try_timeout)
            except Unavailable as error:
                task = get_current_worker_task()
                if not task or task.request.is_eager or error.reason in NO_ROOM:
                    raise
                if time.monotonic() >= next_warning:
                    next_warning = time.monotonic() + WARNING_INTERVAL
                    log.warning("a task waits for the daemons: %s[%s]: %s", task.name, task.request.id, error)
            time.sleep(PAUSE)

    def _repeat(self, method: str, request: Json, timeout: float, try_timeout: float) -> Json:
        give_up, failures = time.monotonic() + timeout, 0
        telling: Unavailable | None = None
        while True:
            try:
                body = self.try_once(method, request, min(try_timeout, give_up - time.monotonic())).body
                for entry in body.get("results") or body.get("entries") or ():
                    if "error" in entry:
                        raise failure(entry["error"])
                return body
            except Unavailable as error:
                # The last try may only say that no time was left.
                telling = error if error.reason or not telling else telling
                failures += 1
                pause = self.daemons.pause(failures)
                if error.reason == "QUEUE_FULL" or time.monotonic() + pause + TRY_MIN >= give_up:
                    raise telling from None
                time.sleep(pause)

    def try_once(self, method: str, request: Json, timeout: float, headers: Mapping[str, str] = {}) -> Answer:
        """Makes one try, such as of `QueueService/Put`. After a failure, the next one goes to another daemon."""
        timeout = max(timeout, TRY_MIN)
        # The daemon gives up first, so that its error can say why.
        fixed = {"content-type": "application/json", "connect-timeout-ms": str(int(timeout * 900))}
        connection = self._take()
        with connection.failing_over():
            response = connection.post(method, json.dumps(request).encode(), {**fixed, **headers}, timeout)
            answer = _read_answer(response, connection.endpoint)
        connection.used = time.monotonic()
        self._idle.append(connection)
        return answer

    def close(self) -> None:
        while self._idle:
            self._idle.pop().close()

    def _take(self) -> _Connection:
        with contextlib.suppress(IndexError):
            connection = self._idle.pop()
            if connection.endpoint is self.daemons.current and time.monotonic() - connection.used < IDLE_MAX:
                return connection
            connection.close()
        return _Connection(self.daemons)


class Stream:
    """One call whose answer is a stream. It ends only by a failure."""

    def __init__(self, daemons: Daemons) -> None:
        self._connection = _Connection(daemons)

    def read(self, method: str, request: Json, silence_max: float, is_wanted: Callable[[], bool]) -> Iterator[Json]:
        connection, data = self._connection, json.dumps(request).encode()
        headers = {"content-type": "application/connect+json"}
        with contextlib.closing(connection), connection.failing_over(is_wanted):
            response = connection.post(method, len(data).to_bytes(5, "big") + data, headers, silence_max)
            if response.status != 200:
                _read_answer(response, connection.endpoint)
            while is_wanted():
                prefix = response.read(5)
                event = json.loads(response.read(int.from_bytes(prefix[1:], "big")))
                if prefix[0] & 2:
                    raise failure(event.get("error") or {"message": "the stream has ended"})
                yield event

    def interrupt(self) -> None:
        """Ends a `read` in another thread, whose `is_wanted` must say no by now."""
        with contextlib.suppress(OSError, AttributeError):
            self._connection.sock.shutdown(socket.SHUT_RDWR)


def failure(error: Json) -> Failure:
    """The exception for the error of a call, of a stream or of one entry."""
    details = [detail.get("debug", detail) for detail in error.get("details") or ()]
    info: Json = next((detail for detail in details if "reason" in detail), {})
    reason, code = error.get("reason") or info.get("reason", ""), error.get("code")
    is_final = code in FINAL_CODES or code in FINAL_CODES.values() or reason == "TOO_LARGE"
    # The next try has the current token and certificate.
    is_outdated = reason == "CERTIFICATE_LAPSED" or "token_removed" in info.get("metadata", ())
    message = f"{error.get('message')} ({reason})" if reason else str(error.get("message"))
    return Refused(message, reason) if reason and is_final and not is_outdated else Unavailable(message, reason)


def _read_answer(response: http.client.HTTPResponse, endpoint: Endpoint) -> Answer:
    data, recovery = response.read(), response.getheader("majorityd-recovery", "")
    try:
        body = json.loads(data)
    except ValueError:
        body = None
    if not isinstance(body, dict) or (response.status != 200 and "reason" not in body):
        raise Unavailable(f"{endpoint.url}: the answer has the HTTP status {response.status}, and is not from a daemon")
    # The entries of a batch have their own errors, and some leases may have been extended or ended.
    if response.status == 200 or body["reason"] == "PARTIAL_FAILURE":
        return Answer(body, recovery)
    error = failure(body)
    if isinstance(error, Unavailable):
        error.recovery = recovery
    raise error


class _Connection(http.client.HTTPConnection):
    def __init__(self, daemons: Daemons) -> None:
        self._daemons, self.endpoint = daemons, daemons.current
        self.used = 0.0
        super().__init__(self.endpoint.host or "localhost", self.endpoint.port or None)

    def connect(self) -> None:
        endpoint, timeout = self.endpoint, min(self.timeout or TRY_TIMEOUT, TRY_TIMEOUT)
        if endpoint.path:
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.settimeout(timeout)
            self.sock.connect(endpoint.path)
            return
        self.sock = socket.create_connection((endpoint.host, endpoint.port), timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if endpoint.has_tls:
            name = self._daemons.settings.server_name or endpoint.host
            self.sock = self._daemons.credentials.tls().wrap_socket(self.sock, server_hostname=name)

    def post(self, method: str, body: bytes, headers: Mapping[str, str], timeout: float) -> http.client.HTTPResponse:
        self.timeout = timeout
        if self.sock is None:
            self.connect()
        self.sock.settimeout(timeout)
        # The daemon refuses a request that is too large before it has all of it. Its answer says why.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self.request("POST", f"/majority.v1.{method}", body, {**headers, **self._daemons.credentials.headers()})
        return self.getresponse()

    @contextlib.contextmanager
    def failing_over(self, is_wanted: Callable[[], bool] = lambda: True) -> Iterator[None]:
        """Closes the connection at any exception, since an answer may still be on its way."""
        try:
            try:
                yield
            except (OSError, ValueError, http.client.HTTPException) as error:
                raise Unavailable(f"{self.endpoint.url}: {error or type(error).__name__}") from None
        except BaseException as error:
            self.close()
            if isinstance(error, Unavailable) and error.reason != "QUEUE_FULL" and is_wanted():
                self._daemons.advance(self.endpoint)
            raise
