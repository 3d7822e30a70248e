"""Proxies answer pings in place of both sides, and cut streams and calls that wait."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import math
import sys
import threading
import uuid
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import harness
import pytest
from grpc import StatusCode
from proxies import Cutter, haproxy, nginx
from servers import LIMIT, Daemon, force_release, start, until, waiters

import majorityd
from majorityd import _connection, _daemons, aio
from majorityd._proto import queue_pb2

Proxy = Callable[[contextlib.ExitStack, Daemon, int], str]

CUTS = [
    StatusCode.OK,
    StatusCode.INTERNAL,
    StatusCode.CANCELLED,
    StatusCode.UNKNOWN,
    StatusCode.UNAVAILABLE,
    StatusCode.DEADLINE_EXCEEDED,
    StatusCode.RESOURCE_EXHAUSTED,
    StatusCode.UNIMPLEMENTED,
]


@pytest.fixture
def name() -> str:
    return uuid.uuid4().hex


@pytest.fixture
def cutter(stack: contextlib.ExitStack, daemon: Daemon) -> Cutter:
    return Cutter(stack, daemon)


@pytest.fixture
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each call counts as one that has lasted. A client that still pauses after a cut does not come back."""
    monkeypatch.setattr("random.uniform", lambda *_: 6_000)
    monkeypatch.setattr(_daemons, "LASTING_MIN", 0)


def in_background(function: Callable[..., Any], *arguments: object) -> Future[Any]:
    threads = ThreadPoolExecutor(1)
    future = threads.submit(function, *arguments)
    threads.shutdown(wait=False)
    return future


def token_after_wait(client: majorityd.Client, *names: str) -> int:
    with client.lock(*names, wait=LIMIT) as lock:
        return lock.token


# --------------------------------------------------------------------------------
# Real proxies

FROZEN = """
import sys, time, majorityd
client, name = majorityd.connect(sys.argv[1], session=sys.argv[3] == "True"), sys.argv[2]

@client.worker(name, ttl=1, concurrency=3)
def work(item):
    print("works on", item.id, flush=True)
    item.lost.wait()

with client.lock(name, ttl=1):
    work.run()
"""


@pytest.mark.parametrize(("proxy", "session"), [(nginx, False), (haproxy, True)])
def test_frozen_client_loses_its_lock_and_items(
    proxy: Proxy, session: bool, stack: contextlib.ExitStack, daemon: Daemon, client: majorityd.Client, name: str
) -> None:
    queue, done = client.queue(name), []
    queue.put("", id="begun")
    frozen = harness.Process(stack, sys.executable, "-c", FROZEN, proxy(stack, daemon, 60), name, session)
    stack.callback(frozen.kill)
    frozen.wait_for_log("works on begun")
    frozen.hang()
    queue.put("", id="unread")
    until(lambda: queue.item("unread").attempts)

    with contextlib.ExitStack() as other:
        start(other, client.worker(name)(lambda item: done.append(item.id)))
        token_after_wait(client, name)
        until(lambda: sorted(done) == ["begun", "unread"])

    # The daemon has ended the stream. The worker opens another, and does not begin the item that it finds in the old.
    # It may find none, because a stream can end before an item is sent or read. test_late.py always delivers one.
    frozen.resume()
    frozen.wait_for_log("item 'begun' ")
    queue.put("", id="later")
    frozen.wait_for_log("works on later")
    assert "works on unread" not in frozen.log()


@pytest.mark.parametrize("proxy", [nginx, haproxy])
def test_waits_go_on_after_cuts_of_a_real_proxy(
    proxy: Proxy,
    stack: contextlib.ExitStack,
    daemon: Daemon,
    client: majorityd.Client,
    name: str,
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO, "majorityd")
    address = proxy(stack, daemon, 1)
    behind = majorityd.connect(address, session=True)
    id = behind.queue(name).put("", delay=600)
    start(stack, behind.worker(name)(lambda item: None))
    changes = behind.kv.watch(name)
    assert next(changes).value is None

    def levels() -> list[int]:
        return [record.levelno for record in caplog.records if record.name == "majorityd"]

    async def lead() -> int:
        async with contextlib.aclosing(aio.connect(address).lead(name)) as terms:
            return (await anext(terms)).token

    with client.lock(name) as first:
        tokens = [
            in_background(token_after_wait, behind, name),
            in_background(token_after_wait, behind, name, f"{name} too"),
            in_background(asyncio.run, lead()),
        ]
        item, change = in_background(behind.queue(name).wait_for_item, id, LIMIT), in_background(next, changes)
        # Five of them log their cuts.
        until(lambda: len(levels()) >= 10)
        behind.queue(name).reschedule(id)
        behind.kv.set(name, 1)
    assert min(token.result(LIMIT) for token in tokens) > first.token
    assert (item.result(LIMIT).ending, change.result(LIMIT).value) == ("acked", b"1")
    assert set(levels()) == {logging.INFO}


# --------------------------------------------------------------------------------
# Cuts


@pytest.mark.parametrize("others", [[], ["~"]], ids=["one lock", "several"])
def test_waiter_keeps_its_turn(
    others: list[str], cutter: Cutter, client: majorityd.Client, name: str, no_pauses: None
) -> None:
    method = "AcquireAll" if others else "Hold"
    with client.lock(name):
        early = in_background(token_after_wait, majorityd.connect(cutter.address), name, *others)
        until(lambda: waiters(client, name) == 1 and cutter.answers[method])
        late = in_background(token_after_wait, client, name)
        until(lambda: waiters(client, name) == 2)
        for code in CUTS:
            answers = cutter.answers[method]
            with cutter.holding_back():
                cutter.cut(code)
                until(lambda: waiters(client, name) == 1)
            until(functools.partial(lambda n: waiters(client, name) == 2 and cutter.answers[method] > n, answers))
    assert early.result(LIMIT) < late.result(LIMIT)


def test_waiter_keeps_its_turn_at_another_daemon(daemons: list[Daemon], stack: contextlib.ExitStack) -> None:
    first, second = (Cutter(stack, daemon) for daemon in daemons)
    client = majorityd.connect(daemons[1].address)
    with client.lock("a"):
        early = in_background(token_after_wait, majorityd.connect(first.address, second.address), "a")
        until(lambda: first.answers["Hold"])
        late = in_background(token_after_wait, client, "a")
        until(lambda: waiters(client, "a") == 2)
        daemons[0].stop()
        until(lambda: second.answers["Hold"])
    assert early.result(LIMIT) < late.result(LIMIT)


@pytest.mark.parametrize("method", ["Hold", "Watch", "Consume", "WaitForItem"])
def test_client_pauses_if_each_call_is_cut_at_once(
    method: str, cutter: Cutter, client: majorityd.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: list[object] = []
    monkeypatch.setattr(_daemons, "LASTING_MIN", LIMIT)
    monkeypatch.setattr("random.uniform", lambda *_: pauses.append(None) or 0)  # type: ignore[func-returns-value]
    cutter.limits[method] = int(method in ("Hold", "Watch")), StatusCode.OK
    ids = client.queue(name).put_many(["x"] * 50)

    async def test() -> None:
        behind = aio.connect(cutter.address)

        async def watch() -> None:
            async for _ in behind.kv.watch(name):
                pass

        waits: dict[str, Callable[[], Any]] = {
            "Hold": behind.lock(name, wait=math.inf).__aenter__,
            "Watch": watch,
            "Consume": behind.worker(name)(lambda item: asyncio.sleep(0)).run,
            "WaitForItem": functools.partial(behind.queue(name).wait_for_item, ids[0]),
        }
        task = asyncio.create_task(waits[method]())
        await asyncio.to_thread(until, lambda: cutter.calls[method] >= 8)
        assert not task.done()
        task.cancel()
        await asyncio.wait([task])

    with client.lock(name):
        asyncio.run(test())
    assert len(pauses) >= cutter.calls[method] - 2


def test_worker_keeps_its_item_and_hoards_no_others(
    cutter: Cutter, stack: contextlib.ExitStack, client: majorityd.Client, name: str, no_pauses: None
) -> None:
    queue, may_end, begun = client.queue(name), threading.Event(), []

    @majorityd.connect(cutter.address).worker(name, ttl=2)
    def work(item: majorityd.Item) -> None:
        begun.append((item.id, item.attempt))
        may_end.wait(LIMIT)

    start(stack, work)
    for streams, code in enumerate([*CUTS, None], 1):
        until(functools.partial(lambda n: cutter.calls["Consume"] == n and cutter.is_passing_on, streams))
        if code is not None:
            cutter.cut(code)
    first, second = queue.put_many(["first", "second"])
    until(lambda: begun)
    cutter.cut(StatusCode.OK)
    until(lambda: cutter.answers["Extend"] >= 2)
    assert queue.counts().leased == 1
    may_end.set()
    until(lambda: queue.counts().done == 2)
    assert begun == [(first, 1), (second, 1)]


def test_holder_learns_of_a_forced_release_after_a_cut(cutter: Cutter, client: majorityd.Client, name: str) -> None:
    def block() -> None:
        with majorityd.connect(cutter.address).lock(name, ttl=300) as lock:
            cutter.cut(StatusCode.INTERNAL)
            until(lambda: cutter.answers["WatchLock"] == 1)
            cutter.cut(StatusCode.OK)
            until(lambda: cutter.answers["WatchLock"] == 2)
            lock.check()
            force_release(client, lock)
            assert lock.lost.wait(LIMIT)

    with pytest.raises(majorityd.LockLost):
        block()


def test_wait_for_item_outlasts_a_shortened_deadline(cutter: Cutter, client: majorityd.Client, name: str) -> None:
    cutter.timeout = 0.5
    id = client.queue(name).put("")
    item = in_background(majorityd.connect(cutter.address).queue(name).wait_for_item, id, LIMIT)
    until(lambda: cutter.answers["WaitForItem"] > 2 or item.done())
    client.queue(name).cancel(id)
    assert item.result(LIMIT).ending == "cancelled"


@pytest.mark.parametrize("session", [False, True])
def test_lost_answer_leaves_the_outcome_unknown(
    session: bool, cutter: Cutter, client: majorityd.Client, name: str
) -> None:
    behind = majorityd.connect(cutter.address, session=session)
    request = queue_pb2.PutRequest(queue=name, items=[queue_pb2.NewItem(text="")])

    async def put() -> None:
        await behind._daemons.current.call("QueueService/Put", request, queue_pb2.PutResponse, LIMIT)

    for code in StatusCode:
        cutter.limits["Session" if session else "Put"] = 0, code
        with pytest.raises(majorityd.OutcomeUnknown):
            asyncio.run(put())
    assert client.queue(name).counts().ready == len(StatusCode)


def test_late_answer_after_goaway_leaves_the_outcome_unknown(cutter: Cutter, name: str) -> None:
    with cutter.holding_back():
        write = in_background(majorityd.connect(cutter.address, timeout=2).kv.set, name, 1)
        until(lambda: cutter.calls["Set"])
        cutter.server.stop(LIMIT)
        assert type(write.exception(LIMIT)) is majorityd.OutcomeUnknown


# --------------------------------------------------------------------------------
# Heartbeats


def test_streams_ask_for_heartbeats_and_ignore_them(
    cutter: Cutter, stack: contextlib.ExitStack, client: majorityd.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_connection, "HEARTBEAT_INTERVAL", 0.1)
    monkeypatch.setattr(_connection, "HEARTBEATS_MISSED", 100)
    behind = majorityd.connect(cutter.address)
    with behind.lock(f"{name} watched", ttl=300) as watched, client.lock(name):
        cutter.cut(StatusCode.UNAVAILABLE)
        start(stack, behind.worker(name)(lambda item: None))
        changes = behind.kv.watch(name)
        next(changes)
        change, token = in_background(next, changes), in_background(token_after_wait, behind, name)
        until(lambda: all(cutter.answers[method] > 4 for method in ("Hold", "WatchLock", "Watch", "Consume")))
        assert not (change.done() or token.done() or cutter.calls["Extend"])
        watched.check()
    client.kv.set(name, 1)
    assert change.result(LIMIT).value == b"1"
    assert token.result(LIMIT)


def test_missing_heartbeats_end_a_stream(
    cutter: Cutter, daemon: Daemon, client: majorityd.Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_connection, "HEARTBEAT_INTERVAL", 0.1)
    changes = majorityd.connect(cutter.address, daemon.address).kv.watch(name)
    next(changes)
    change = in_background(next, changes)
    until(lambda: cutter.answers["Watch"] > 3)
    with cutter.holding_back():
        client.kv.set(name, 1)
        assert change.result(LIMIT).value == b"1"


def test_missing_heartbeats_end_the_stream_of_a_worker(
    cutter: Cutter,
    daemon: Daemon,
    stack: contextlib.ExitStack,
    client: majorityd.Client,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(_connection, "HEARTBEAT_INTERVAL", 0.5)
    start(stack, worker := majorityd.connect(cutter.address, daemon.address).worker(name)(lambda item: None))
    # More than may be missed.
    until(lambda: cutter.answers["Consume"] > 4)
    with cutter.holding_back():
        until(lambda: (delivery := worker._work._delivery) and delivery.daemon.place == daemon.address)
        assert client.queue(name).wait_for_item(client.queue(name).put(""), LIMIT).state == "done"
