"""Reads and watches the holders of a lock."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator, Mapping
from dataclasses import dataclass, field

from majorityd._arguments import text
from majorityd._connection import heartbeat_interval
from majorityd._daemons import Daemons, follow
from majorityd._lease import seconds
from majorityd._proto import lock_pb2


@dataclass(frozen=True)
class Holder:
    """A client that holds a lock. It may have lost the lock by the time you read this."""

    #: For this package: the host, the process id, and a random part.
    owner: str
    #: Its fencing token.
    token: int
    #: The attributes that the client passed to `lock` or `lead`, such as its address.
    attributes: Mapping[str, str] = field(hash=False)
    shared: bool
    #: Seconds until others may take the lock, unless the lease is extended.
    remaining: float = field(compare=False)


async def holders(daemons: Daemons, name: str) -> list[Holder]:
    request = lock_pb2.GetLockRequest(name=text("name", name))
    answer = await daemons.call("LockService/GetLock", request, lock_pb2.GetLockResponse)
    return [_holder(holder) for holder in answer.lock.holders if not holder.released]


async def watch_holder(daemons: Daemons, name: str) -> AsyncGenerator[Holder | None, None]:
    request = lock_pb2.WatchLockRequest(name=text("name", name), heartbeat_interval=heartbeat_interval())
    latest: object = NotImplemented
    events = follow(daemons, "LockService/WatchLock", request, lock_pb2.WatchLockResponse)
    async with contextlib.aclosing(events):
        async for event in events:
            if event is None:
                continue
            holder = _holder(event.holder) if event.HasField("holder") and not event.holder.released else None
            if holder != latest:
                latest = holder
                yield holder


def _holder(holder: lock_pb2.Holder) -> Holder:
    return Holder(holder.owner, holder.fencing_token, dict(holder.attributes), holder.shared, seconds(holder.remaining))
