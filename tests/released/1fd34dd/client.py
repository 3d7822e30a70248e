"""A program that uses everything that the package `majorityd` added in version 1fd34dd, with the same types.

    python client.py HOST:PORT

`clients/python/test` runs it, and checks its types. The program for 6917baf has the rest.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from datetime import datetime

import majorityd
from majorityd import aio


def use_ids(client: majorityd.Client) -> None:
    full = client.queue("full")
    full.configure(max_items=2)
    first: majorityd.ItemId = full.put("a", id="a")
    is_duplicate: bool = full.put("a", id="a").duplicate
    assert (first, first.duplicate, is_duplicate) == ("a", False, True)
    try:
        full.put_many([majorityd.NewItem("b", id="b"), majorityd.NewItem("c", id="c")])
        raise AssertionError("a full queue took an item")
    except majorityd.Error as error:
        put: Sequence[majorityd.ItemId] = error.items_put
        left: Sequence[majorityd.NewItem] = error.items_left
        assert (error.reason, list(put), [item.id for item in left]) == ("QUEUE_FULL", ["b"], ["c"])


def use_groups_and_limits(client: majorityd.Client) -> None:
    events = client.queue("events")
    events.configure(max_attempts=1, max_in_flight=5, rate_limit=600, rate_period=60, idle_expiry=3_600)
    events.put("ordered", group="7")
    ids: list[majorityd.ItemId] = events.put_many([majorityd.NewItem("paid", group="7")])
    blocked: int = events.counts().blocked
    assert blocked == 1
    assert [(item.id, item.state, item.group) for item in events.items("blocked")] == [(ids[0], "blocked", "7")]
    seen: list[tuple[str, str | None]] = []

    @client.worker("events", concurrency=2)
    def handle(item: majorityd.Item) -> None:
        seen.append((item.text, item.group))
        if len(seen) == 1:
            retry = majorityd.Retry(0, "not yet", without_attempt=True)
            assert retry.without_attempt
            raise retry
        if len(seen) == 3:
            handle.stop()

    handle.run()
    assert seen == [("ordered", "7"), ("ordered", "7"), ("paid", "7")]


def use_effects(client: majorityd.Client) -> None:
    client.kv.set("cart", "full")
    id = client.queue("charge").put("order")

    @client.worker("charge")
    def charge(item: majorityd.Item) -> None:
        then: majorityd.Then = item.then
        then.set("state", "paid", ttl=3_600)
        then.increment("charged")
        then.increment("cents", 250, ttl=None)
        then.delete("cart")
        then.put("ship", item.data, id="parcel", delay=0, priority=1, attributes={"to": "ann"})
        then.put("mail", "bill", expires_after=3_600, group="ann")
        then.result(42)
        charge.stop()

    charge.run()
    done: majorityd.StoredItem = client.queue("charge").wait_for_item(id, wait=30)
    result: bytes | None = done.result
    assert (done.state, result) == ("done", b"42")
    assert [client.kv.get(key) for key in ("state", "charged", "cents", "cart")] == [b"paid", b"1", b"250", None]
    assert (client.queue("ship").item("parcel").data, client.queue("mail").counts().ready) == (b"order", 1)


def use_schedules(client: majorityd.Client) -> None:
    schedules: majorityd.Schedules = client.schedules
    nightly: majorityd.Schedule = schedules.put(
        "nightly",
        "report",
        queue="reports",
        cron="0 3 * * *",
        zone="Europe/Berlin",
        skip_missed=True,
        delay=0,
        priority=1,
        attributes={"kind": "sales"},
        expires_after=3_600,
        group="reports",
    )
    assert (nightly.name, nightly.queue, nightly.data) == ("nightly", "reports", b"report")
    assert (nightly.cron, nightly.zone, nightly.every) == ("0 3 * * *", "Europe/Berlin", None)
    times: Sequence[datetime] = nightly.next_times
    last: datetime | None = nightly.last_time
    assert (len(times), last, nightly.runs, nightly.skip_missed, nightly.paused) == (5, None, 0, True, False)
    schedules.pause("nightly")
    assert schedules.get("nightly").paused
    id: str = schedules.run("nightly")
    assert client.queue("reports").item(id).data == b"report"
    schedules.resume("nightly")
    assert [schedule.name for schedule in schedules.list(prefix="night")] == ["nightly"]
    schedules.delete("nightly")
    assert not list(schedules.list())


async def use_asyncio(address: str) -> None:
    client = aio.connect(address)
    schedules: aio.Schedules = client.schedules
    assert (await schedules.put(name="tick", data=12, queue="square", every=1)).every == 1
    ids: list[str] = []

    @client.worker("square")
    async def square(item: aio.Item) -> None:
        ids.append(item.id)
        item.then.result(value=int(item.text) ** 2)
        square.stop()

    await square.run()
    await schedules.pause(name="tick")
    assert ids[0].startswith("tick@") and (await schedules.get(name="tick")).runs >= 1
    assert (await client.queue("square").wait_for_item(id=ids[0])).result == b"144"
    assert await schedules.run(name="tick")
    await schedules.resume(name="tick")
    assert [schedule.name async for schedule in schedules.list()] == ["tick"]
    await schedules.delete(name="tick")


if __name__ == "__main__":
    [address] = sys.argv[1:]
    client = majorityd.connect(address)
    use_ids(client)
    use_groups_and_limits(client)
    use_effects(client)
    use_schedules(client)
    asyncio.run(use_asyncio(address))
