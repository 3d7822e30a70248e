"""Distributed locks, work queues and consistent keys, with majorityd.

    client = majorityd.connect("localhost:7480")
    with client.lock("report", wait=10) as lock:
        write(report, fence=lock.token)

`majorityd.aio` has the same API for asyncio.

PYTEST_DONT_REWRITE: without this word, pytest warns if the package was imported before it.
"""

from majorityd import aio
from majorityd._arguments import Payload, Value
from majorityd._blocking import Client, Item, Kv, Lock, Queue, ReservedItem, Schedules, Term, Worker
from majorityd._holders import Holder
from majorityd._items import ItemId, NewItem
from majorityd._queue import Counts, Ending, ItemResult, State, StoredItem
from majorityd._schedule import Schedule
from majorityd._then import Then
from majorityd._values import Entry
from majorityd.errors import (
    AccessDenied,
    Error,
    Fail,
    Fenced,
    InvalidArgument,
    LockLost,
    NotAcquired,
    NotDrained,
    NotFound,
    OutcomeUnknown,
    PreconditionFailed,
    Retry,
    Unavailable,
)

__version__ = "2.0.0.dev0"

connect = Client

__all__ = [
    "AccessDenied",
    "Client",
    "Counts",
    "Ending",
    "Entry",
    "Error",
    "Fail",
    "Fenced",
    "Holder",
    "InvalidArgument",
    "Item",
    "ItemId",
    "ItemResult",
    "Kv",
    "Lock",
    "LockLost",
    "NewItem",
    "NotAcquired",
    "NotDrained",
    "NotFound",
    "OutcomeUnknown",
    "Payload",
    "PreconditionFailed",
    "Queue",
    "ReservedItem",
    "Retry",
    "Schedule",
    "Schedules",
    "State",
    "StoredItem",
    "Term",
    "Then",
    "Unavailable",
    "Value",
    "Worker",
    "aio",
    "connect",
]
