"""Helps to test code that uses majorityd. With pytest, use the fixtures `majorityd_client` and `majorityd_daemon`."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from majorityd import aio
from majorityd._arguments import Payload, mapping, payload
from majorityd._blocking import Item
from majorityd._daemons import Daemons
from majorityd._dev import DevDaemon
from majorityd._endpoints import Security
from majorityd._lease import Lease
from majorityd._proto import queue_pb2
from majorityd._work import AnyItem
from majorityd.errors import LockLost

__all__ = ["DevDaemon", "aio_item", "item", "lose"]


def item(
    data: Payload,
    *,
    id: str = "test",
    attempt: int = 1,
    priority: int = 0,
    attributes: Mapping[str, str] | None = None,
    group: str | None = None,
    token: int = 1,
) -> Item:
    """An item to call a worker's function with. It needs no daemon, and its lease lasts until `lose`."""
    return _made(Item, data, attributes, id=id, attempt=attempt, priority=priority, group=group, fencing_token=token)


def aio_item(
    data: Payload,
    *,
    id: str = "test",
    attempt: int = 1,
    priority: int = 0,
    attributes: Mapping[str, str] | None = None,
    group: str | None = None,
    token: int = 1,
) -> aio.Item:
    """The same for an async function."""
    return _made(
        aio.Item, data, attributes, id=id, attempt=attempt, priority=priority, group=group, fencing_token=token
    )


def lose(lease: Lease[Any]) -> None:
    """Makes a lock, a term or an item be lost at once: `lost` is set, `check` raises, and an async block is cancelled.

    With asyncio, call it on the lease's event loop. If you don't have the object, use `DevDaemon.take_away`.
    """
    lease._lose(LockLost(f"a test has ended the lease of {lease}"))


def _made(kind: type[AnyItem], data: Payload, attributes: Mapping[str, str] | None, **fields: Any) -> AnyItem:
    reserved = queue_pb2.ReservedItem(
        payload=payload("data", data), attributes=mapping("attributes", attributes), **fields
    )
    return kind(Daemons([], Security(), 0), "test", reserved, math.inf)
