"""A program that uses all that the manual offers of the packages `majorityd` and `majorityd_celery`, with its types.

    python client.py HOST:PORT PROGRAM

HOST:PORT is a daemon without data, and PROGRAM is the path of `majorityd`. `clients/python/test` runs this file, and
checks its types.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import os
import pickle
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import TypeVar

import grpc
import majorityd_celery
from celery import Celery
from kombu import exceptions

import majorityd
from majorityd import aio, testing

Problem = TypeVar("Problem", bound=BaseException)

HOUR = 3_600
# For waits that end at once, unless the machine is busy.
WAIT = 60


@contextlib.contextmanager
def raises(kind: type[Problem]) -> Iterator[list[Problem]]:
    """After the block, the list has the exception."""
    caught: list[Problem] = []
    try:
        yield caught
    except kind as error:
        caught.append(error)
    assert caught, f"the block has raised no {kind.__name__}"


# ------------------------------------------------------------------------------------
# Connecting


def read_token() -> str:
    return "secret"


def use_connections(address: str) -> None:
    with majorityd.connect(
        address,
        address,
        ca=None,
        cert=None,
        key=None,
        server_name=None,
        token=read_token,
        allow_plaintext_token=False,
        timeout=WAIT,
        session=True,
    ) as client:
        with client.lock("session"):
            client.kv.set("connected", "yes")
        twin: majorityd.Client = pickle.loads(pickle.dumps(client))
    with raises(RuntimeError):
        client.kv.get("connected")
    assert twin.kv.get("connected") == b"yes"
    twin.close()
    with raises(ValueError):
        majorityd.Client(address, ca="ca.crt")
    assert majorityd.__version__[0].isdigit()


def use_errors(client: majorityd.Client) -> None:
    client.kv.set("taken", "")
    with raises(majorityd.PreconditionFailed) as failed:
        client.kv.set("taken", "again", exists=False)
    code: grpc.StatusCode | None = failed[0].code
    metadata: dict[str, str] = failed[0].metadata
    assert (code, failed[0].reason) == (grpc.StatusCode.FAILED_PRECONDITION, "PRECONDITION_FAILED")
    assert metadata and failed[0].retry_after == 0
    with raises(majorityd.NotFound):
        client.queue("none").counts()
    with raises(majorityd.InvalidArgument) as invalid:
        client.kv.get("")
    assert isinstance(invalid[0], ValueError) and invalid[0].reason == "INVALID_NAME"
    for kind in majorityd.AccessDenied, majorityd.Unavailable, majorityd.OutcomeUnknown:
        made: majorityd.Error = kind("message", code=None, reason="WHY", metadata={"a": "b"}, retry_after=1)
        assert (str(made), made.reason, made.metadata, made.retry_after) == ("message", "WHY", {"a": "b"}, 1)
    assert issubclass(majorityd.OutcomeUnknown, majorityd.Unavailable)


# ------------------------------------------------------------------------------------
# Locks


def use_locks(client: majorityd.Client) -> None:
    lock: majorityd.Lock = client.lock(
        "report", ttl=WAIT, wait=WAIT, limit=None, shared=False, min_hold=0, lost_delay=0, attributes={"job": "7"}
    )
    with lock as held:
        token: int = held.token
        tokens: Mapping[str, int] = held.tokens
        lost: threading.Event = held.lost
        held.check()
        assert (held.name, tokens, lost.is_set()) == ("report", {"report": token}, False)
        with raises(majorityd.NotAcquired) as refused, client.lock("report"):
            pass
        assert refused[0].metadata["lock"] == "report"
    with client.lock("report") as later:
        assert later.token > token
        client.kv.set("protected", "new", fence=later)
    with raises(majorityd.Fenced):
        client.kv.set("protected", "old", fence=held)

    with client.lock("a", "b") as both:
        assert set(both.tokens) == {"a", "b"}
    with client.lock("book", shared=True), client.lock("book", shared=True):
        assert [holder.shared for holder in client.holders("book")] == [True, True]
    with client.semaphore("gpu", 2, ttl=WAIT, wait=0), client.semaphore(name="gpu", limit=2):
        third = client.semaphore("gpu", 2)
        with raises(majorityd.NotAcquired):
            third.acquire()


def use_holders(client: majorityd.Client) -> None:
    lock: majorityd.Lock = client.lock("owned", attributes={"at": "here"}).acquire(cancel=threading.Event())
    holder: majorityd.Holder = client.holders("owned")[0]
    assert (holder.token, holder.attributes, holder.shared) == (lock.token, {"at": "here"}, False)
    assert holder.owner and holder.remaining > 0
    stopping = threading.Event()
    stopping.set()
    with raises(majorityd.NotAcquired):
        client.lock("owned", wait=math.inf).acquire(cancel=stopping)
    with contextlib.closing(client.watch_holder("owned", timeout=WAIT)) as changes:
        assert next(changes) == holder
        lock.release()
        assert next(changes) is None
    with client.lock("owned").acquire():
        assert len(client.holders("owned")) == 1
    assert client.holders("owned") == []

    for leading in client.lead("leader", ttl=WAIT, attributes={"at": "there"}):
        term: majorityd.Term = leading
        with term:
            term.check()
            assert [(it.token, it.attributes) for it in client.holders("leader")] == [(term.token, {"at": "there"})]
        break


async def use_locks_with_asyncio(client: aio.Client) -> None:
    lock: aio.Lock = client.lock("aio", ttl=WAIT, wait=math.inf, attributes={"at": "here"})
    async with lock as held:
        held.check()
        lost: asyncio.Event = held.lost
        assert (held.name, held.tokens, lost.is_set()) == ("aio", {"aio": held.token}, False)
    async with client.semaphore("aio gpu", limit=2), client.semaphore("aio gpu", limit=2):
        assert len(await client.holders("aio gpu")) == 2

    lock = await client.lock("aio").acquire(cancel=asyncio.Event())
    async with contextlib.aclosing(client.watch_holder("aio", timeout=WAIT)) as changes:
        assert [await anext(changes)] == await client.holders("aio")
        await lock.release()
        assert await anext(changes) is None

    async with contextlib.aclosing(client.lead("aio leader", ttl=WAIT, attributes={"at": "there"})) as terms:
        term: aio.Term = await anext(terms)
        async with term:
            assert [it.token for it in await client.holders("aio leader")] == [term.token]
    assert await client.holders("aio leader") == []


# ------------------------------------------------------------------------------------
# Keys


def use_keys(client: majorityd.Client) -> None:
    kv: majorityd.Kv = client.kv
    first: majorityd.Value = "a"
    version: int = kv.set("text", first, ttl=HOUR, exists=False)
    kv.set("text", b"b", version=version)
    entry: majorityd.Entry | None = kv.entry("text")
    assert entry and (entry.key, entry.value, entry.remaining) == ("text", b"b", None) and entry.version > version
    assert kv.touch("text", HOUR) and not kv.touch("none", None)
    assert (entry := kv.entry("text")) and entry.remaining
    assert kv.update("text", lambda old: (old or b"") + b"c", ttl=None, fence=None) == b"bc"
    assert (kv.increment("number", 2, ttl=None, fence=None), kv.increment("number")) == (2, 3)
    assert kv.get_many(["number", "none"]) == {"number": b"3", "none": None}
    assert [(it.key, it.value) for it in kv.list("num", values=False)] == [("number", None)]
    with contextlib.closing(kv.watch(prefix="num", timeout=WAIT)) as changes:
        assert next(changes).value == b"3"
        assert kv.delete("number", version=None, fence=None)
        assert next(changes).value is None
    assert kv.get("number") is None and not kv.delete("number")
    with raises(TimeoutError):
        list(kv.watch("text", timeout=0.05))


async def use_keys_with_asyncio(client: aio.Client) -> None:
    kv: aio.Kv = client.kv
    version: int = await kv.set(key="aio", value=1, ttl=None, exists=None, version=None, fence=None)
    assert await kv.increment(key="aio", delta=1) == 2
    assert await kv.update(key="aio", change=lambda old: int(old or 0) + 1) == b"3"
    assert await kv.touch(key="aio", ttl=None)
    entry = await kv.entry(key="aio")
    assert entry and entry.version > version
    assert [it.value async for it in kv.list(prefix="aio")] == [await kv.get(key="aio")] == [b"3"]
    assert await kv.get_many(keys=["aio", "none"]) == {"aio": b"3", "none": None}
    async with contextlib.aclosing(kv.watch(key="aio", timeout=WAIT)) as changes:
        assert (await anext(changes)).value == b"3"
        assert await kv.delete(key="aio")
        assert (await anext(changes)).value is None


# ------------------------------------------------------------------------------------
# Queues


def use_puts(client: majorityd.Client) -> None:
    mail: majorityd.Queue = client.queue("mail")
    mail.configure(lease_ttl=WAIT, max_attempts=1, backoff_min=0, backoff_max=60, max_items=6, done_retention=HOUR)
    mail.configure(max_in_flight=5, rate_limit=600, rate_period=60, idle_expiry=HOUR)
    payload: majorityd.Payload = {"to": "ann"}
    id: majorityd.ItemId = mail.put(payload, id="1", delay=-1, priority=1, attributes={"a": "b"}, expires_after=HOUR)
    assert (id, id.duplicate, mail.put("again", id="1").duplicate) == ("1", False, True)
    later = majorityd.NewItem("later", id="2", delay=HOUR, priority=0, attributes={}, expires_after=None, group=None)
    ids = mail.put_many([later, majorityd.NewItem(b"first", group="g"), majorityd.NewItem("second", group="g"), 7])
    with raises(majorityd.Error) as full:
        mail.put_many([majorityd.NewItem("", id="fits"), majorityd.NewItem("", id="left")])
    put: Sequence[majorityd.ItemId] = full[0].items_put
    left: Sequence[majorityd.NewItem] = full[0].items_left
    assert (full[0].reason, list(put), [it.id for it in left]) == ("QUEUE_FULL", ["fits"], ["left"])

    counts: majorityd.Counts = mail.counts()
    assert counts == majorityd.Counts(ready=4, delayed=1, leased=0, dead=0, done=0, paused=False, blocked=1)
    assert counts.oldest_ready_age is not None and counts.oldest_blocked_age is not None and counts.estimated_bytes
    stored: majorityd.StoredItem = mail.item("1")
    state: majorityd.State = stored.state
    assert (stored.id, state, stored.attempts, stored.priority, stored.attributes) == ("1", "ready", 0, 1, {"a": "b"})
    assert json.loads(stored.data or "") == payload and stored.expires_in and stored.put_time
    assert [(it.id, it.data, it.group) for it in mail.items("blocked", payloads=True)] == [(ids[2], b"second", "g")]

    result: majorityd.ItemResult = mail.reschedule("2", delay=2 * HOUR)
    assert result and (result.changed, result.state) == (True, "delayed")
    assert (mail.item("2").remaining or 0) > HOUR
    assert mail.cancel("2", even_if_leased=True) and not mail.cancel("2")
    ending: majorityd.Ending | None = mail.item("2").ending
    assert ending == "cancelled"
    mail.pause()
    assert mail.counts().paused and mail.reserve() == []
    mail.resume()
    assert not mail.counts().paused and mail.purge("ready", "dead") == 5


def use_reservations(client: majorityd.Client) -> None:
    queue = client.queue("reserved")
    queue.configure(max_attempts=1)
    queue.put("hello", id="a")
    item: majorityd.ReservedItem = queue.reserve(2, ttl=WAIT, wait=WAIT)[0]
    item.extend()
    item.nack("not now", delay=0, without_attempt=True)
    queue.reserve(wait=WAIT)[0].nack("never", dead=True, details="line 7")
    dead = queue.item("a")
    assert (dead.state, dead.reason, dead.details, dead.consumer) == ("dead", "never", "line 7", "mailer")
    assert dead.lease_time and dead.failure_time and (dead.attempts, dead.expired_leases) == (1, 0)
    assert [it.id for it in queue.dead()] == ["a"]
    assert (queue.redrive([]), queue.redrive("a"), queue.redrive(all=True)) == (0, 1, 0)
    [item] = queue.reserve(wait=WAIT)
    item.then.increment("sent")
    item.ack()
    assert (queue.wait_for_item("a", wait=WAIT).ending, client.kv.get("sent")) == ("acked", b"1")


def use_workers(client: majorityd.Client) -> None:
    queue = client.queue("jobs")
    queue.configure(backoff_min=0, backoff_max=0)
    queue.put({"to": "ann"}, id="good", priority=1, attributes={"a": "b"}, group="g")
    queue.put("bad", id="bad", priority=2, group="g")
    seen: list[majorityd.Item] = []

    @client.worker("jobs", concurrency=2, ttl=WAIT, timeout=HOUR, details=True)
    def send(item: majorityd.Item) -> int:
        seen.append(item)
        item.check()
        if len(seen) == 1:
            raise majorityd.Retry(delay=0, reason="not yet", without_attempt=True)
        if item.text == "bad":
            send.stop()
            raise majorityd.Fail("no such user")
        return len(item.data)

    worker: majorityd.Worker[int] = send
    worker.run()
    assert [(it.id, it.attempt, it.expired_leases) for it in seen] == [("good", 1, 0), ("good", 1, 0), ("bad", 1, 0)]
    first = seen[0]
    assert (first.json(), first.priority, first.attributes, first.group) == ({"to": "ann"}, 1, {"a": "b"}, "g")
    assert isinstance(first.put_time, datetime) and first.token < seen[1].token
    assert (queue.item("bad").state, queue.item("bad").reason) == ("dead", "no such user")
    assert worker(testing.item("four")) == 4

    @client.worker("long")
    def work(item: majorityd.Item) -> None:
        client.stop()
        item.then.result((item.stopping.wait(WAIT), item.lost.is_set()))

    id = client.queue("long").put("")
    client.run()
    assert client.queue("long").item(id).result == b"[true,false]"


def use_effects(client: majorityd.Client) -> None:
    client.kv.set("cart", "full")
    id = client.queue("charge").put("order")

    @client.worker("charge")
    def charge(item: majorityd.Item) -> None:
        then: majorityd.Then = item.then
        then.set("state", "paid", ttl=HOUR)
        then.increment("cents", 250, ttl=None)
        then.delete("cart")
        then.put("ship", item.data, id="parcel", delay=0, priority=1, attributes={"to": "ann"})
        then.put("bills", "bill", expires_after=HOUR, group="ann")
        then.result(None)

    charge.run(drain=True)
    done = client.queue("charge").wait_for_item(id, wait=WAIT)
    assert (done.state, done.result, done.effects_pending, done.left_out_effects) == ("done", b"null", False, ())
    assert [client.kv.get(key) for key in ("state", "cents", "cart")] == [b"paid", b"250", None]
    assert (client.queue("ship").item("parcel").data, client.queue("bills").counts().ready) == (b"order", 1)


async def use_queues_with_asyncio(client: aio.Client) -> None:
    queue: aio.Queue = client.queue(name="aio")
    assert queue.name == "aio"
    await queue.configure(max_attempts=1)
    assert await queue.put(data=[1, 2], id="a") == "a"
    assert await queue.put_many(items=[majorityd.NewItem("", id=id, delay=HOUR) for id in "bc"]) == ["b", "c"]
    assert sorted([it.id async for it in queue.items(state="delayed")]) == ["b", "c"]
    assert await queue.reschedule(id="b", delay=2 * HOUR) and await queue.cancel(id="b")
    assert await queue.purge("delayed") == 1
    await queue.pause()
    assert (await queue.counts()).paused
    await queue.resume()

    item: aio.ReservedItem = (await queue.reserve(count=1, ttl=WAIT, wait=WAIT))[0]
    await item.extend()
    await item.nack(reason="never", dead=True, details="line 7")
    assert [it.id async for it in queue.dead()] == ["a"]
    assert await queue.redrive(all=True) == 1

    @client.worker(queue="aio", concurrency=2, ttl=WAIT, timeout=HOUR, details=False)
    async def add(item: aio.Item) -> int:
        item.then.result(value=sum(item.json()))
        return len(item.json())

    worker: aio.Worker[int] = add
    await worker.run(drain=True)
    assert (await queue.wait_for_item(id="a", wait=WAIT)).result == b"3"
    assert await worker(testing.aio_item([1, 2, 3])) == 3
    await queue.put("", id="d")
    await (await queue.reserve(wait=WAIT))[0].ack()
    assert (await queue.item(id="d")).ending == "acked"

    @client.worker("aio long")
    async def work(item: aio.Item) -> None:
        client.stop()
        item.then.result([await item.stopping.wait()])

    id = await client.queue("aio long").put("")
    await client.run()
    assert (await client.queue("aio long").item(id)).result == b"[true]"


# ------------------------------------------------------------------------------------
# Schedules


def use_schedules(client: majorityd.Client) -> None:
    schedules: majorityd.Schedules = client.schedules
    yearly: majorityd.Schedule = schedules.put(
        "yearly",
        "report",
        queue="reports",
        cron="0 3 29 2 *",
        zone="Europe/Berlin",
        skip_missed=True,
        skip_overlapping=True,
        delay=0,
        priority=1,
        attributes={"kind": "sales"},
        expires_after=HOUR,
        group="reports",
    )
    assert (yearly.name, yearly.queue, yearly.data) == ("yearly", "reports", b"report")
    assert (yearly.cron, yearly.zone, yearly.every) == ("0 3 29 2 *", "Europe/Berlin", None)
    assert (yearly.skip_missed, yearly.skip_overlapping, yearly.paused) == (True, True, False)
    times: Sequence[datetime] = yearly.next_times
    assert (len(times), yearly.last_time, yearly.runs, yearly.overlaps, list(yearly.warnings)) == (5, None, 0, 0, [])
    schedules.pause("yearly")
    assert schedules.get("yearly").paused
    assert client.queue("reports").item(schedules.run("yearly")).attributes["kind"] == "sales"
    schedules.resume("yearly")
    assert [(it.name, it.paused) for it in schedules.list(prefix="year")] == [("yearly", False)]
    schedules.delete("yearly")
    assert not list(schedules.list())


async def use_schedules_with_asyncio(client: aio.Client) -> None:
    schedules: aio.Schedules = client.schedules
    assert (await schedules.put(name="tick", data=12, queue="ticks", every=1)).every == 1
    seen: list[aio.Item] = []

    @client.worker("ticks")
    async def tick(item: aio.Item) -> None:
        seen.append(item)
        tick.stop()

    await tick.run()
    assert seen[0].id.startswith("tick@") and seen[0].text == "12"
    await schedules.pause(name="tick")
    assert (await schedules.get(name="tick")).paused
    assert (await client.queue("ticks").item(await schedules.run(name="tick"))).data == b"12"
    await schedules.resume(name="tick")
    assert [(it.name, it.paused) async for it in schedules.list()] == [("tick", False)]
    await schedules.delete(name="tick")
    with raises(majorityd.NotFound):
        await schedules.get("tick")


# ------------------------------------------------------------------------------------
# Testing, and Celery


def use_testing(program: str) -> None:
    item: majorityd.Item = testing.item("x", id="a", attempt=2, priority=1, attributes={"a": "b"}, group="g", token=7)
    assert (item.text, item.id, item.attempt, item.priority, item.group, item.token) == ("x", "a", 2, 1, "g", 7)
    item.then.put("next", {"n": 1})
    item.then.increment("sent")
    assert item.then.notes == [("put", "next", {"n": 1}), ("increment", "sent", 1)]
    testing.lose(item)
    with raises(majorityd.LockLost):
        item.check()

    async def lose_block(daemon: testing.DevDaemon) -> None:
        async with aio.connect(daemon.endpoint) as client, client.lock("aio"):
            daemon.take_away("aio")
            await asyncio.sleep(WAIT)

    with contextlib.closing(testing.DevDaemon(program)) as daemon, majorityd.connect(daemon.endpoint) as client:
        with raises(majorityd.LockLost), client.lock("report") as lock:
            daemon.take_away("report")
            assert lock.lost.wait(WAIT)
        with raises(majorityd.LockLost):
            asyncio.run(lose_block(daemon))


def application(url: str, **options: object) -> Celery:
    app = Celery(set_as_current=False)
    app.conf.update(broker_url=url, broker_transport="majorityd_celery:Transport", broker_transport_options=options)
    return app


def use_celery(client: majorityd.Client, address: str) -> None:
    with application(f"majorityd://{address};majorityd://{address}", prefix="shop/", highest_first=True) as app:
        app.send_task("mail", priority=1)
        urgent = app.send_task("mail", priority=9)
        with raises(majorityd_celery.Refused) as refused:
            app.send_task("mail", queue="x" * 600)
        assert refused[0].reason == "INVALID_NAME" and isinstance(refused[0], exceptions.ChannelError)
    [item] = client.queue("shop/celery").reserve(wait=WAIT)
    assert item.attributes == {"task": "mail", "task_id": urgent.id}
    assert json.loads(item.text)["headers"]["id"] == urgent.id
    item.ack()

    with application("majorityd://", endpoints=[address], lease_ttl=10, revoke_ttl=600, token="secret") as app:
        app.control.revoke("7")
    assert client.kv.get("celery/revoked/7") == b""
    assert issubclass(majorityd_celery.Unavailable, exceptions.ConnectionError)


async def use_asyncio() -> None:
    for use in use_locks_with_asyncio, use_keys_with_asyncio, use_queues_with_asyncio, use_schedules_with_asyncio:
        async with aio.connect() as client:
            await use(client)


def main() -> None:
    address, program = sys.argv[1:]
    os.environ.update(MAJORITYD_ENDPOINT=address, MAJORITYD_CONSUMER="mailer")
    use_connections(address)
    with majorityd.connect() as client:
        use_errors(client)
        use_locks(client)
        use_holders(client)
        use_keys(client)
        use_puts(client)
        use_reservations(client)
        use_workers(client)
        use_effects(client)
        use_schedules(client)
        use_celery(client, address)
    asyncio.run(use_asyncio())
    use_testing(program)


if __name__ == "__main__":
    main()
