"""Distributed locks, work queues and consistent keys, with majorityd.

    client = majorityd.connect("localhost:7480")
    with client.lock("report", wait=10) as lock:
        write(report, fence=lock.token)

`majorityd.aio` has the same API for asyncio.
"""

from majorityd import aio
from majorityd._blocking import Client, Item, Kv, Lock, Queue, Schedules, Term, Worker
from majorityd._items import ItemId, NewItem
from majorityd._queue import Counts, ItemResult, StoredItem
from majorityd._schedule import Schedule
from majorityd._then import Then
from majorityd._values import Entry
from majorityd.errors import (
    AccessDenied,
    Error,
    Fenced,
    InvalidArgument,
    LockLost,
    NotAcquired,
    NotFound,
    OutcomeUnknown,
    PreconditionFailed,
    Retry,
    Unavailable,
)

connect = Client

__all__ = [
    "AccessDenied",
    "Client",
    "Counts",
    "Entry",
    "Error",
    "Fenced",
    "InvalidArgument",
    "Item",
    "ItemId",
    "ItemResult",
    "Kv",
    "Lock",
    "LockLost",
    "NewItem",
    "NotAcquired",
    "NotFound",
    "OutcomeUnknown",
    "PreconditionFailed",
    "Queue",
    "Retry",
    "Schedule",
    "Schedules",
    "StoredItem",
    "Term",
    "Then",
    "Unavailable",
    "Worker",
    "aio",
    "connect",
]
