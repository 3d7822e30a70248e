"""Tests the API for libraries: reserved items, `acquire` and `release`, lock holders, and `close`."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import importlib.metadata
import math
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from harness.wire import Wire
from servers import LIMIT, Daemon, force_release, until, waiters

import majorityd
from majorityd import _connection, _daemons, _kv, _reserved


def test_reserved_items_are_acked_and_nacked(client: majorityd.Client) -> None:
    queue = client.queue("by hand")
    assert queue.reserve() == []
    queue.put_many([majorityd.NewItem(name, id=name) for name in "abc"])
    a, b, c = queue.reserve(5, ttl=300)
    a.check()
    a.extend()
    a.then.set("by hand", "done")
    with ThreadPoolExecutor() as threads:
        threads.submit(a.ack).result()
    assert (queue.wait_for_item("a").ending, client.kv.get("by hand")) == ("acked", b"done")
    with pytest.raises(majorityd.LockLost):
        a.check()

    b.nack("busy", delay=0)
    [again] = queue.reserve(wait=LIMIT)
    assert (again.id, again.attempt, queue.item("b").reason) == ("b", 2, "busy")
    queue.cancel("c", even_if_leased=True)
    for stale in (b, c):
        for call in (stale.ack, stale.nack, stale.extend):
            with pytest.raises(majorityd.LockLost):
                call()
        assert stale.lost.is_set()


def test_item_after_a_long_wait_has_a_lease(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        queue = majorityd.aio.connect(daemon.address).queue("waited for")
        await queue.put("x", delay=1)
        [item] = await queue.reserve(ttl=300, wait=math.inf)
        item.check()
        await item.extend()
        await item.nack(delay=0, without_attempt=True)
        [item] = await queue.reserve(wait=LIMIT)
        await item.ack()
        assert (item.attempt, (await queue.counts()).done) == (1, 1)

    monkeypatch.setattr(_reserved, "WAIT_STEP", 0.3)
    asyncio.run(main())


def test_lost_answer_is_not_taken_for_a_lost_item(client: majorityd.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    call, dropped = _daemons.Daemon._call, set()

    async def drop_first_answers(self: Any, method: str, *rest: Any) -> Any:
        answer = await call(self, method, *rest)
        if method not in dropped:
            dropped.add(method)
            raise majorityd.OutcomeUnknown("dropped")
        return answer

    queue = client.queue("lost answers")
    queue.put_many(["a", "b"])
    a, b = queue.reserve(2)
    monkeypatch.setattr(_daemons.Daemon, "_call", drop_first_answers)
    a.ack()
    with pytest.raises(majorityd.OutcomeUnknown):
        b.nack()


def test_lock_is_released_by_another_thread(client: majorityd.Client) -> None:
    lock = client.lock("handed over", ttl=300)
    for _ in range(2):
        assert lock.acquire() is lock
        with pytest.raises(RuntimeError, match="in use"):
            lock.acquire()
        with ThreadPoolExecutor() as threads:
            threads.submit(lock.release).result()
        assert client.holders("handed over") == []
    with pytest.raises(RuntimeError, match="not held"):
        lock.release()
    force_release(client, lock.acquire())
    assert lock.lost.wait(LIMIT)
    with pytest.raises(majorityd.LockLost):
        lock.release()


@pytest.mark.parametrize("is_async", [False, True])
def test_another_thread_cancels_a_wait(client: majorityd.Client, daemon: Daemon, is_async: bool) -> None:
    name, cancel = f"cancelled {is_async}", threading.Event()

    async def with_asyncio() -> None:
        lock = await majorityd.aio.connect(daemon.address).lock(name, wait=math.inf).acquire(cancel=cancel)
        await lock.release()

    def wait() -> None:
        asyncio.run(with_asyncio()) if is_async else client.lock(name, wait=math.inf).acquire(cancel=cancel).release()

    with client.lock(name), ThreadPoolExecutor() as threads:
        waiting = threads.submit(wait)
        until(lambda: waiters(client, name))
        cancel.set()
        assert isinstance(waiting.exception(LIMIT), majorityd.NotAcquired)
    with pytest.raises(majorityd.NotAcquired, match="cancelled"):
        wait()
    cancel.clear()
    wait()
    assert client.holders(name) == []


def test_cancelled_waiter_returns_a_grant_on_its_way(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    read, cancel = _connection.Stream.read, asyncio.Event()

    async def hold_the_grant_back(self: Any, timeout: float | None = None) -> Any:
        event = await read(self, timeout)
        if event.HasField("acquired"):
            cancel.set()
            await asyncio.sleep(LIMIT)
        return event

    async def main() -> None:
        client, plain = majorityd.aio.connect(daemon.address), majorityd.connect(daemon.address)
        async with client.lock("on its way"):
            monkeypatch.setattr(_connection.Stream, "read", hold_the_grant_back)
            waiting = asyncio.create_task(client.lock("on its way", ttl=300, wait=LIMIT).acquire(cancel=cancel))
            await asyncio.to_thread(until, lambda: waiters(plain, "on its way"))
        with pytest.raises(majorityd.NotAcquired):
            await waiting
        assert await client.holders("on its way") == []

    asyncio.run(main())


def test_nothing_is_relied_on_after_its_end(daemon: Daemon) -> None:
    async def extend_beside_nack() -> majorityd.aio.ReservedItem:
        await client.queue("revived").put("x")
        [item] = await client.queue("revived").reserve()
        await asyncio.gather(item.extend(), item.nack(), return_exceptions=True)
        return item

    client = majorityd.aio.connect(daemon.address)
    lock = asyncio.run(client.lock("of an ended loop").acquire())
    for lease in (lock, asyncio.run(extend_beside_nack())):
        with pytest.raises(majorityd.LockLost):
            lease.check()
    with pytest.raises(majorityd.LockLost, match="loop has ended"):
        asyncio.run(lock.release())


def test_follower_sees_who_leads(client: majorityd.Client) -> None:
    changes = client.watch_holder("followed", timeout=LIMIT)
    assert next(changes) is None
    for term in client.lead("followed", attributes={"address": "a:1"}):
        leader = next(changes)
        assert leader is not None
        assert (leader.token, leader.attributes) == (term.token, {"address": "a:1"})
        assert client.holders("followed") == [leader]
        break
    assert next(changes) is None
    changes.close()
    with client.lock("kept", min_hold=300):
        pass
    assert client.holders("kept") == []


def test_watch_gives_up(client: majorityd.Client) -> None:
    with pytest.raises(TimeoutError):
        list(client.kv.watch("never written", timeout=0.1))


def test_many_keys_are_read(client: majorityd.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """They don't fit into one call, nor their values into one answer."""
    values = {f"many/{number}": bytes([number]) * 900_000 for number in range(7)}
    for key, value in values.items():
        client.kv.set(key, value)
    monkeypatch.setattr(_kv, "BATCH_KEYS", 5)
    assert client.kv.get_many(key for key in [*values, "many/none", "many/0"]) == values | {"many/none": None}
    assert client.kv.get_many([]) == {}
    with pytest.raises(TypeError, match="several keys"):
        client.kv.get_many("many/0")


@pytest.mark.parametrize("session", [False, True])
def test_closed_client_has_no_connection(stack: contextlib.ExitStack, session: bool) -> None:
    relay = Wire(stack, Daemon(stack).address)
    client = majorityd.connect(relay.address, session=session)
    client.queue("mail").put("x")
    changes = client.kv.watch("a")
    next(changes)
    client.close()
    for call in (lambda: client.kv.get("a"), lambda: next(changes)):
        with pytest.raises(RuntimeError, match="closed"):
            call()
    # gRPC keeps the socket for as long as the object of a stream exists.
    until(lambda: gc.collect() >= 0 and relay.ended, pause=0.2)
    client.close()


def test_variable_names_the_daemons(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MAJORITYD_ENDPOINT", "a:1, b,https://[::1]/,unix:///c")
    assert repr(majorityd.connect()) == "<Client a:1, b:7480, https://[::1]:7480, unix:///c>"
    monkeypatch.setenv("MAJORITYD_ENDPOINT", "")
    with pytest.raises(ValueError, match="MAJORITYD_ENDPOINT"):
        majorityd.connect()


def test_versions_agree() -> None:
    assert majorityd.__version__ == importlib.metadata.version("majorityd")
    assert f"majorityd-daemon=={majorityd.__version__};" in str(importlib.metadata.requires("majorityd"))
