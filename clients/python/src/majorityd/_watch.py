"""Watching keys, across broken streams."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator
from typing import TypeVar

from majorityd._arguments import number
from majorityd._connection import heartbeat_interval
from majorityd._daemons import Daemons, follow
from majorityd._proto import kv_pb2
from majorityd._values import Entry, to_entry

Change = TypeVar("Change")


def impatient(changes: AsyncGenerator[Change, None], timeout: float | None) -> AsyncGenerator[Change, None]:
    """The same changes, until the wait for one of them lasts `timeout` seconds."""

    async def limited(seconds: float) -> AsyncGenerator[Change, None]:
        async with contextlib.aclosing(changes):
            while True:
                change = asyncio.ensure_future(anext(changes))
                try:
                    if not (await asyncio.wait({change}, timeout=seconds))[0]:
                        raise TimeoutError(f"no change within {seconds:g} s")
                finally:
                    if change.cancel():
                        await asyncio.wait({change})
                yield change.result()

    return changes if timeout is None else limited(number("timeout", timeout))


async def watch(daemons: Daemons, target: kv_pb2.WatchRequest) -> AsyncGenerator[Entry, None]:
    request = kv_pb2.WatchRequest(heartbeat_interval=heartbeat_interval())
    request.MergeFrom(target)
    # The last known state of each key that has a value, and of a single watched key.
    known: dict[str, Entry] = {}
    # The known keys that the current stream has not named yet.
    missing: set[str] = set()
    async with contextlib.aclosing(follow(daemons, "KvService/Watch", request, kv_pb2.WatchResponse)) as events:
        async for event in events:
            if event is None:
                missing = set(known)
                continue
            for entry in _entries(event, known, missing):
                missing.discard(entry.key)
                if not _is_same(entry, known.get(entry.key)):
                    known[entry.key] = entry
                    yield entry
                if entry.value is None and request.WhichOneof("target") == "prefix":
                    known.pop(entry.key, None)


def _entries(event: kv_pb2.WatchResponse, known: dict[str, Entry], missing: set[str]) -> list[Entry]:
    kind = event.WhichOneof("event")
    if kind == "value":
        return [to_entry(event.value.key_value)]
    if kind == "removed":
        return [Entry(event.removed.key, None, event.removed.version)]
    if kind == "synced":
        # A stream for a prefix does not report the keys that were deleted before it was opened.
        return [Entry(key, None, known[key].version) for key in sorted(missing)]
    return []


def _is_same(entry: Entry, before: Entry | None) -> bool:
    return before is not None and (entry.version, entry.value is None) == (before.version, before.value is None)
