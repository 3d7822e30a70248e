"""The exceptions of this package.

A call that returns was applied. One that raises `OutcomeUnknown` may have been applied, or may still be. One that
raises any other `Error` was not applied, except for the parts that the error names. If a daemon refuses the repeat of
an attempt that may have been applied, the error is an `OutcomeUnknown` that also has the class and the `reason` of the
refusal. So catch `OutcomeUnknown` first.

docs/reference/errors.md in the repository lists all reasons, and what to do about each.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

import grpc

from majorityd._arguments import duration
from majorityd._items import ItemId, NewItem
from majorityd._proto import error_pb2


class Error(Exception):
    """The base of all exceptions of this package.

    Branch on the class or on `reason`; messages may change. `metadata` has all values of the message.
    """

    #: After a failed `put` or `put_many`: the items that were put, and the others. `put_many` takes these again.
    items_put: Sequence[ItemId] = ()
    items_left: Sequence[NewItem] = ()

    def __init__(
        self,
        message: str,
        *,
        code: grpc.StatusCode | None = None,
        reason: str = "",
        metadata: Mapping[str, str] | None = None,
        retry_after: float = 0,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason
        self.metadata = dict(metadata or {})
        # The seconds that the daemon asks clients to wait before they repeat the call.
        self.retry_after = retry_after


class NotAcquired(Error):
    """Other clients held the lock until the end of the wait."""


class LockLost(Error):
    """The lease of a lock or an item has ended. Stop the work that it protects: another client may have it now."""


class PreconditionFailed(Error):
    """The key has another version than expected, or exists, or does not."""


class Fenced(Error):
    """A later holder of the lock has already written the key."""


class NotFound(Error):
    """There is no such queue, item or schedule."""


class InvalidArgument(Error, ValueError):
    """The daemon refuses the arguments. The message names each of them."""


class AccessDenied(Error):
    """The daemon does not accept the client's token or certificate, or it has no permission to do this."""


class Unavailable(Error):
    """No daemon could serve the call. Try again later."""


class OutcomeUnknown(Unavailable):
    """No daemon has confirmed the call. It may have been applied, may still be, or never will."""


class NotDrained(Error):
    """A run with `drain` has left work undone: some of its jobs have failed, or a signal has stopped it.

    `metadata` counts the failed jobs that are "dead", and those "waiting" for a retry. The log has their exceptions.
    """


class _RefusedAndUnknown(OutcomeUnknown):
    """A daemon has refused the call after an attempt whose outcome is unknown."""


class _DeniedAndUnknown(AccessDenied, _RefusedAndUnknown):
    """A proxy has denied access, or a daemon has after an attempt whose outcome is unknown."""


class _NotFoundAndUnknown(NotFound, _RefusedAndUnknown):
    """The earlier attempt may have removed it."""


class _InvalidAndUnknown(InvalidArgument, _RefusedAndUnknown):
    """The daemon of the earlier attempt may have other limits."""


class Retry(Exception):
    """Raise it in a worker's function to get the item again after `delay` seconds, instead of the queue's back-off.

    A negative delay means at once, and one of more than 7 days means 7 days.
    With `without_attempt`, this delivery does not count towards `max_attempts`: use it if the item is not at fault.
    """

    without_attempt = False

    def __init__(self, delay: float, reason: str = "", *, without_attempt: bool = False) -> None:
        duration("delay", delay)
        super().__init__(reason)
        self.delay, self.without_attempt = delay, without_attempt

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, `pickle` and `copy` would pass the reason as the delay. A subclass may have other arguments.
        return _restored, (type(self), self.args), self.__dict__


def _restored(kind: type[Retry], args: tuple[object, ...]) -> Retry:
    return kind.__new__(kind, *args)


class Fail(Exception):
    """Raise it in a worker's function if the item can never succeed. It is dead at once, for the given reason.

    All readers of the queue see the reason, here and in `Retry`. So pass another exception with `from`, not as text.
    """


_BY_REASON: dict[str, type[Error]] = {
    "LEASE_LOST": LockLost,
    "PRECONDITION_FAILED": PreconditionFailed,
    "FENCED": Fenced,
    "OUTCOME_UNKNOWN": OutcomeUnknown,
    "INTERNAL_ERROR": OutcomeUnknown,
}

_BY_CODE: dict[grpc.StatusCode, type[Error]] = {
    grpc.StatusCode.INVALID_ARGUMENT: InvalidArgument,
    grpc.StatusCode.NOT_FOUND: NotFound,
    grpc.StatusCode.UNAUTHENTICATED: AccessDenied,
    grpc.StatusCode.PERMISSION_DENIED: AccessDenied,
    grpc.StatusCode.UNAVAILABLE: Unavailable,
    grpc.StatusCode.DEADLINE_EXCEEDED: Unavailable,
}

_AFTER_UNKNOWN: dict[type[Error], type[Error]] = {
    AccessDenied: _DeniedAndUnknown,
    NotFound: _NotFoundAndUnknown,
    InvalidArgument: _InvalidAndUnknown,
}

# A key looks for an earlier attempt before it refuses a write for one of these reasons.
_DECIDED_BY_KEY = ("PRECONDITION_FAILED", "FENCED", "NOT_AN_INTEGER", "INTEGER_OVERFLOW", "REQUEST_ID_REUSED")

# How gRPC begins its message if it has found no connection for a call, so nothing was sent. A message that is missing
# here only makes the outcome unknown.
_NOT_CONNECTED = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")

# How the messages of `not_connected` begin.
NO_DAEMON, NO_HANDSHAKE = "no daemon answers at", "the TLS handshake with"

_CODES = {code.value[0]: code for code in grpc.StatusCode}


def is_temporary(error: Error) -> bool:
    """Whether the same call may succeed soon, or at another daemon."""
    if isinstance(error, AccessDenied):
        # The token with which a stream or a waiting call began is gone. The next attempt asks for the current one.
        return "token_removed" in error.metadata
    if isinstance(error, _RefusedAndUnknown) or error.metadata.get("final") == "true":
        return False
    return isinstance(error, Unavailable) or error.reason in ("OVERLOADED", "RATE_LIMITED")


def covers_earlier_attempts(error: Error) -> bool:
    """Whether the error is true of the whole call, even after an attempt whose outcome is unknown."""
    return isinstance(error, (OutcomeUnknown, LockLost, NotAcquired)) or error.reason in _DECIDED_BY_KEY


def after_unknown(error: Error) -> Error:
    """Makes a refusal an OutcomeUnknown. Handlers for its class or its reason still get it."""
    return _AFTER_UNKNOWN.get(type(error), _RefusedAndUnknown)(
        f"{error} (an earlier attempt may have been applied)",
        code=error.code,
        reason=error.reason,
        metadata=error.metadata,
        retry_after=error.retry_after,
    )


def ended(place: str) -> OutcomeUnknown:
    """A stream or a call has ended with the status OK, but too early."""
    return OutcomeUnknown(f"{place} ended the call", code=grpc.StatusCode.UNAVAILABLE)


def no_answer(place: str) -> OutcomeUnknown:
    return OutcomeUnknown(f"{place} did not answer in time", code=grpc.StatusCode.DEADLINE_EXCEEDED)


def not_connected(place: str, cause: str) -> Unavailable:
    """Nothing was sent."""
    message = f"{NO_DAEMON} {place}: is a daemon running? ({cause})"
    # With TLS 1.3, a daemon refuses a client's certificate after the handshake, and gRPC only sees the end.
    if place.startswith("https://") and re.search(
        r"(?i)ssl|tls|tsi_|certificate|verif|socket closed|reset|broken pipe", cause
    ):
        message = f"{NO_HANDSHAKE} {place} has failed: check `ca`, `cert` and `key`, and their expiry ({cause})"
    return Unavailable(message, code=grpc.StatusCode.UNAVAILABLE)


def is_late(error: Error) -> bool:
    """Whether there was no answer in time. An error of the daemon has a reason."""
    return error.code is grpc.StatusCode.DEADLINE_EXCEEDED and not error.reason


def from_call(error: grpc.aio.AioRpcError, place: str) -> Error:
    """Converts the error of a call to the daemon at this place."""
    for key, value in error.trailing_metadata() or ():
        if key == "grpc-status-details-bin" and isinstance(value, bytes):
            return from_status(error_pb2.Status.FromString(value))
    details = error.details() or ""
    if details.startswith(_NOT_CONNECTED):
        return not_connected(place, details.partition("last error: ")[2] or details)
    return from_status(error_pb2.Status(code=error.code().value[0], message=details))


def from_status(status: error_pb2.Status) -> Error:
    """Converts the error of a call, or of one item in the answer to a call."""
    info, retry = error_pb2.ErrorInfo(), error_pb2.RetryInfo()
    for detail in status.details:
        if detail.type_url.endswith("/google.rpc.ErrorInfo"):
            info.ParseFromString(detail.value)
        elif detail.type_url.endswith("/google.rpc.RetryInfo"):
            retry.ParseFromString(detail.value)
    if info.domain != "majorityd":
        info.Clear()
    code = _CODES.get(status.code, grpc.StatusCode.UNKNOWN)
    kind = _BY_REASON.get(info.reason) or _BY_CODE.get(code, Error)
    if not info.reason:
        # It is from a proxy or from gRPC. Whatever its code, the call may have reached a daemon.
        kind = _DeniedAndUnknown if kind is AccessDenied else OutcomeUnknown
    return kind(
        status.message or f"the call failed with {code.name}",
        code=code,
        reason=info.reason,
        metadata=info.metadata,
        retry_after=retry.retry_delay.ToNanoseconds() / 1e9,
    )
