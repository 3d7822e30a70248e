"""A program that uses what the package `majorityd` added for version 1.0, with the same types.

    python client.py HOST:PORT

`clients/python/test` runs it, and checks its types. The programs for earlier versions have the rest.
"""

from __future__ import annotations

import asyncio
import os
import sys
from datetime import datetime

import majorityd
from majorityd import aio, testing


def use_failures(client: majorityd.Client) -> None:
    queue = client.queue("mail")
    payload: majorityd.Payload = {"to": "bob"}
    queue.put(payload, id="a")

    @client.worker("mail", timeout=600, details=True)
    def send(item: majorityd.Item) -> None:
        assert isinstance(item.put_time, datetime) and item.expired_leases == 0
        raise majorityd.Fail(f"no user {item.json()['to']}")

    send.run(drain=True)
    stored = queue.item("a")
    assert (stored.state, stored.consumer, stored.expired_leases) == ("dead", "mailer", 0)
    assert "no user bob" in stored.reason and stored.lease_time and stored.failure_time
    assert queue.redrive(["a"]) == 1
    queue.reserve(wait=60)[0].nack("never", dead=True, details="line 7")
    assert queue.item("a").details == "line 7"
    assert queue.redrive(all=True) == 1
    client.run(drain=True)
    assert queue.item("a").state == "dead"


def use_stop(client: majorityd.Client) -> None:
    queue = client.queue("long")
    [id] = queue.put_many([{"n": 1}])

    @client.worker("long")
    def work(item: majorityd.Item) -> None:
        client.stop()
        item.then.result([item.stopping.wait(60)])

    work.run()
    assert queue.item(id).result == b"[true]"


async def use_asyncio() -> None:
    async with aio.connect() as client:
        queue = client.queue("async")
        await queue.put([1, 2], id="a")
        await (await queue.reserve(wait=60))[0].nack("never", dead=True, details="line 7")
        assert await queue.redrive(all=True) == 1

        @client.worker("async", timeout=600, details=False)
        async def add(item: aio.Item) -> None:
            assert not item.stopping.is_set()
            item.then.result([sum(item.json())])

        await add.run(drain=True)
        await client.run(drain=True)
        assert (await queue.item("a")).result == b"[3]"


def use_testing() -> None:
    item = testing.item({"n": 1})
    item.then.put("next", item.json())
    item.then.increment("sent")
    assert item.then.notes == [("put", "next", {"n": 1}), ("increment", "sent", 1)]


def main() -> None:
    os.environ.update(MAJORITYD_ENDPOINT=sys.argv[1], MAJORITYD_CONSUMER="mailer")
    with majorityd.connect() as client:
        use_failures(client)
        use_stop(client)
        with client.lock("report").acquire():
            assert len(set(client.holders("report"))) == 1
    asyncio.run(use_asyncio())
    use_testing()


main()
