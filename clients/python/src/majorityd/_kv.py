"""Keys: values under names, each changed by one client at a time."""

from __future__ import annotations

import contextlib
import itertools
import math
from collections.abc import AsyncGenerator, Callable, Iterable
from typing import Any

from _majorityd_shared.clock import now
from majorityd._arguments import INT64, UINT64, Value, duration, encode, integer, text
from majorityd._callers import request_id
from majorityd._connection import Reply
from majorityd._daemons import Daemon, Daemons
from majorityd._hold import Hold
from majorityd._leased import BaseItem
from majorityd._proto import kv_pb2
from majorityd._values import Entry, to_entry
from majorityd._watch import impatient, watch
from majorityd.errors import OutcomeUnknown, PreconditionFailed, from_status

# The most keys in one call.
BATCH_KEYS = 1_000
# For how many seconds a write is repeated. A key remembers it for twice as long, which leaves time for the way there.
REPEAT_MAX = 300.0
REPEAT_HEADERS = (("majorityd-repeat", "true"),)


async def _write(
    daemons: Daemons,
    method: str,
    request: kv_pb2.SetRequest | kv_pb2.DeleteRequest | kv_pb2.IncrementRequest | kv_pb2.TouchRequest,
    reply: type[Reply],
) -> Reply:
    """Makes a call that is applied at most once."""
    # The start of the first attempt that may have been applied.
    first_doubt = math.inf

    async def attempt(daemon: Daemon, seconds: float) -> Reply:
        nonlocal first_doubt
        began = now()
        if began + seconds > first_doubt + REPEAT_MAX:
            message = f"no daemon has confirmed the write of {request.key!r} in {REPEAT_MAX:g} s: read the key"
            raise OutcomeUnknown(message, metadata={"final": "true"})
        try:
            # A key has room for only so many repeats. So an attempt after a refusal counts as the first.
            return await daemon.call(method, request, reply, seconds, REPEAT_HEADERS if first_doubt < math.inf else ())
        except OutcomeUnknown:
            first_doubt = min(first_doubt, began)
            raise

    with request_id() as request.request_id:
        return await daemons.repeat(attempt)


def _fence(hold: Hold[Any] | None) -> kv_pb2.Fence | None:
    if hold is None:
        return None
    try:
        return kv_pb2.Fence(lock=hold.name, token=hold.token)
    except AttributeError:
        if isinstance(hold, BaseItem):
            raise TypeError("fence must be a lock: to write only if an item is done, use `item.then.set`") from None
        raise TypeError(f"fence must be a lock that was acquired, not {hold!r}") from None


def unchanged(entry: Entry | None) -> dict[str, Any]:
    """The precondition of `set` that no other client has written since `entry` was read."""
    return {"exists": False} if entry is None else {"version": entry.version}


class Kv:
    """The keys of the cluster.

    Writes may name a `fence`, a held lock. They raise Fenced if a later holder of that lock has written the key.
    """

    def __init__(self, daemons: Daemons) -> None:
        self._daemons = daemons

    async def get(self, key: str) -> bytes | None:
        """Returns the value, or None if there is none."""
        entry = await self.entry(key)
        return None if entry is None else entry.value

    async def entry(self, key: str) -> Entry | None:
        """Returns the value with its version and remaining time."""
        answer = await self._daemons.call("KvService/Get", kv_pb2.GetRequest(key=text("key", key)), kv_pb2.GetResponse)
        return to_entry(answer.key_value) if answer.HasField("key_value") else None

    async def get_many(self, keys: Iterable[str]) -> dict[str, bytes | None]:
        """Returns the value of each key, or None. Each is read by itself, so together they are no snapshot."""
        if isinstance(keys, (str, bytes)):
            raise TypeError(f"keys must be several keys, not {type(keys).__name__}")
        values: dict[str, bytes | None] = dict.fromkeys(text("keys", key) for key in keys)
        unread = dict.fromkeys(values)

        async def attempt(daemon: Daemon, seconds: float) -> None:
            request = kv_pb2.BatchGetRequest(keys=itertools.islice(unread, BATCH_KEYS))
            answer = await daemon.call("KvService/BatchGet", request, kv_pb2.BatchGetResponse, seconds)
            problems = []
            for key, entry in zip(request.keys, answer.entries, strict=True):
                if entry.HasField("error"):
                    problems.append(from_status(entry.error))
                else:
                    values[key] = entry.key_value.value if entry.HasField("key_value") else None
                    del unread[key]
            for problem in problems:
                # The first value always fits, so the next call gets further.
                if problem.reason != "ANSWER_FULL":
                    raise problem

        while unread:
            await self._daemons.repeat(attempt)
        return values

    async def set(
        self,
        key: str,
        value: Value,
        *,
        ttl: float | None = None,
        exists: bool | None = None,
        version: int | None = None,
        fence: Hold[Any] | None = None,
    ) -> int:
        """Sets the value, and returns its version.

        With `version`, or with `exists=True` or `exists=False`, raises PreconditionFailed unless that is the current
        state.
        """
        if version is not None and exists is not None:
            raise TypeError("set takes `version` or `exists`, not both")
        request = kv_pb2.SetRequest(
            key=text("key", key),
            value=encode("value", value),
            ttl=duration("ttl", ttl),
            version=integer("version", version, UINT64),
            fence=_fence(fence),
        )
        if exists is not None:
            setattr(request, "present" if exists else "absent", True)
        return (await _write(self._daemons, "KvService/Set", request, kv_pb2.SetResponse)).key_value.version

    async def delete(self, key: str, *, version: int | None = None, fence: Hold[Any] | None = None) -> bool:
        """Deletes the value. Returns whether there was one."""
        request = kv_pb2.DeleteRequest(
            key=text("key", key),
            version=integer("version", version, UINT64),
            fence=_fence(fence),
        )
        return (await _write(self._daemons, "KvService/Delete", request, kv_pb2.DeleteResponse)).deleted

    async def increment(
        self, key: str, delta: int = 1, *, ttl: float | None = None, fence: Hold[Any] | None = None
    ) -> int:
        """Adds to a number, and returns the sum. A key without a value counts as 0. It keeps its TTL without `ttl`."""
        request = kv_pb2.IncrementRequest(
            key=text("key", key),
            delta=integer("delta", delta, INT64),
            ttl=duration("ttl", ttl),
            fence=_fence(fence),
        )
        return (await _write(self._daemons, "KvService/Increment", request, kv_pb2.IncrementResponse)).number

    async def touch(self, key: str, ttl: float | None) -> bool:
        """Starts the TTL again; None removes it. Returns whether there is a value."""
        request = kv_pb2.TouchRequest(key=text("key", key), ttl=duration("ttl", ttl))
        return (await _write(self._daemons, "KvService/Touch", request, kv_pb2.TouchResponse)).found

    async def update(
        self,
        key: str,
        change: Callable[[bytes | None], Value],
        *,
        ttl: float | None = None,
        fence: Hold[Any] | None = None,
    ) -> bytes:
        """Replaces the value by `change(value)`, and returns the new one. A missing value is None.

        If another client writes in between, `change` is called again with the value of that client. Like
        `set`, this replaces the key's TTL: without `ttl`, the key no longer expires.
        """
        duration("ttl", ttl)
        while True:
            entry = await self.entry(key)
            value = encode("the result of change", change(entry.value if entry else None))
            with contextlib.suppress(PreconditionFailed):
                await self.set(key, value, ttl=ttl, fence=fence, **unchanged(entry))
                return value

    def watch(
        self, key: str | None = None, *, prefix: str | None = None, timeout: float | None = None
    ) -> AsyncGenerator[Entry, None]:
        """Yields the current state of a key, or of all keys with a prefix, and then every change.

        A deleted or expired key has the value None. The latest state always arrives; a slow reader may miss earlier
        ones. With `timeout`, raises TimeoutError after waiting that many seconds for the next change.
        """
        if (key is None) == (prefix is None):
            raise TypeError("watch either a key or a prefix")
        if key is not None:
            request = kv_pb2.WatchRequest(key=text("key", key))
        else:
            request = kv_pb2.WatchRequest(prefix=text("prefix", prefix))
        return impatient(watch(self._daemons, request), timeout)

    async def list(self, prefix: str = "", *, values: bool = True) -> AsyncGenerator[Entry, None]:
        """The keys that start with `prefix`, in byte order. The list is not a snapshot."""
        request = kv_pb2.ListKeysRequest(prefix=text("prefix", prefix or ""), with_values=values)
        while True:
            page = await self._daemons.call("KvService/ListKeys", request, kv_pb2.ListKeysResponse)
            for key_value in page.keys:
                yield to_entry(key_value, has_value=values)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token
