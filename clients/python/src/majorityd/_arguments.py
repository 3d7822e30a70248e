"""Checks what callers pass. An error names the argument.

None stands for an argument that was not given, except for text.
"""

from __future__ import annotations

import json
import operator
from collections.abc import Mapping
from numbers import Number
from typing import Any

from google.protobuf.duration_pb2 import Duration

#: A value to write. Text is stored as UTF-8, and a number as decimal text. Objects with the buffer protocol, such as
#: bytearray and memoryview, are stored as their bytes.
Value = bytes | bytearray | memoryview | str | int
#: The payload of an item: a value, or a dict or list, which is stored as JSON.
Payload = Value | dict[Any, Any] | list[Any]
#: The result of an item: a payload, or None or a tuple, which are stored as JSON.
Result = Payload | tuple[Any, ...] | None

INT32, INT64 = range(-(2**31), 2**31), range(-(2**63), 2**63)
UINT32, UINT64 = range(2**32), range(2**64)

# The longest time in a message of protobuf: 10,000 years.
_SECONDS_MAX = 315_576_000_000


def _wrong(name: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def text(name: str, value: object) -> str:
    if isinstance(value, bytes):
        return value.decode()
    if not isinstance(value, str):
        raise _wrong(name, "a str", value)
    return value


def number(name: str, value: Any) -> float:
    """A time in seconds."""
    if not hasattr(value, "__float__"):
        raise _wrong(name, "a number of seconds", value)
    return float(value)


def duration(name: str, value: float | None) -> Duration | None:
    if value is None:
        return None
    seconds = number(name, value)
    if not abs(seconds) <= _SECONDS_MAX:
        raise ValueError(f"{name} must be a finite number of seconds, not {value}")
    whole = int(seconds)
    return Duration(seconds=whole, nanos=int((seconds - whole) * 1e9))


def waiting_time(name: str, value: float | None) -> Duration | None:
    """The delay of an item. A negative one means now, because `when - now()` may have just passed."""
    time = duration(name, value)
    return Duration() if time is not None and time.ToNanoseconds() < 0 else time


def integer(name: str, value: Any, allowed: range) -> int | None:
    if value is None:
        return None
    try:
        result = operator.index(value)
    except TypeError:
        raise _wrong(name, "an int", value) from None
    if result not in allowed:
        raise ValueError(f"{name} must be from {allowed[0]} to {allowed[-1]}, not {result}")
    return result


def mapping(name: str, value: Mapping[str, str] | None) -> dict[str, str]:
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise _wrong(name, "a mapping", value)
    return {text(f"a key of {name}", key): text(f"{name}[{key!r}]", entry) for key, entry in value.items()}


def encode(name: str, value: Value) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return str.encode(value)
    if isinstance(value, (int, Number)):
        return str(value).encode()
    try:
        return memoryview(value).tobytes()
    except TypeError:
        raise _wrong(name, "bytes, text or a number", value) from None


def payload(name: str, value: Payload) -> bytes:
    return _json(name, value) if isinstance(value, dict | list) else encode(name, value)


def outcome(name: str, value: Result) -> bytes:
    return _json(name, value) if value is None or isinstance(value, tuple) else payload(name, value)


def _json(name: str, value: object) -> bytes:
    try:
        # Other languages can't read NaN.
        return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
    except (TypeError, ValueError) as error:
        kind = TypeError if isinstance(error, TypeError) else ValueError
        raise kind(f"{name} can't be stored as JSON: {error}") from None
