"""A program that uses what the package `majorityd` added up to version cff0247d, with the same types.

    python client.py HOST:PORT

`clients/python/test` runs it, and checks its types. The programs for earlier versions have the rest.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading

import majorityd
from majorityd import aio, testing


def use_locks(client: majorityd.Client) -> None:
    lock: majorityd.Lock = client.lock("report", attributes={"at": "here"}).acquire(cancel=threading.Event())
    holder: majorityd.Holder = client.holders("report")[0]
    assert (holder.token, holder.attributes, holder.shared) == (lock.token, {"at": "here"}, False)
    assert holder.owner and holder.remaining > 0
    changes = client.watch_holder("report", timeout=60)
    assert next(changes) == holder
    lock.release()
    assert next(changes) is None
    changes.close()
    for _ in client.lead("leader", attributes={"at": "there"}):
        assert client.holders("leader")[0].attributes == {"at": "there"}
        break


def use_items(client: majorityd.Client) -> None:
    queue = client.queue("mail")
    queue.configure(max_attempts=1)
    queue.put("hello", id="a")
    item: majorityd.ReservedItem = queue.reserve(2, ttl=60, wait=60)[0]
    item.extend()
    item.nack("not now", delay=0, without_attempt=True)
    queue.reserve(wait=60)[0].nack("never")
    queue.redrive()
    [item] = queue.reserve(wait=60)
    item.then.increment("sent")
    item.ack()
    values: dict[str, bytes | None] = client.kv.get_many(["sent", "none"])
    assert values == {"sent": b"1", "none": None}
    changes = client.kv.watch("sent", timeout=60)
    next(changes)
    changes.close()


async def use_asyncio() -> None:
    client = aio.connect()
    lock: aio.Lock = await client.lock("async").acquire(cancel=asyncio.Event())
    changes = client.watch_holder("async", timeout=60)
    assert [await anext(changes)] == await client.holders("async")
    await changes.aclose()
    await lock.release()
    queue = client.queue("async")
    await queue.put("hello")
    item: aio.ReservedItem = (await queue.reserve(1, ttl=60, wait=60))[0]
    await item.extend()
    await item.nack("not now", delay=0, without_attempt=True)
    await (await queue.reserve(wait=60))[0].ack()
    assert await client.kv.get_many(["none"]) == {"none": None}
    assert testing.aio_item("hello").text == "hello"
    client.close()


def use_testing() -> None:
    item: majorityd.Item = testing.item("x", id="a", attempt=2, priority=1, attributes={"a": "b"}, group="g", token=7)
    assert (item.text, item.id, item.attempt, item.group, item.token) == ("x", "a", 2, "g", 7)
    testing.lose(item)
    assert item.lost.is_set()


def main() -> None:
    os.environ["MAJORITYD_ENDPOINT"] = sys.argv[1]
    client = majorityd.connect()
    use_locks(client)
    use_items(client)
    client.close()
    asyncio.run(use_asyncio())
    use_testing()


main()
