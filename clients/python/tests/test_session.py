from __future__ import annotations

import asyncio
from typing import Any

import pytest
from google.protobuf.duration_pb2 import Duration
from servers import Daemon, until, waiters

import majorityd
from majorityd import _session
from majorityd._proto import lock_pb2


def test_session_serves_locks_and_queues(daemon: Daemon) -> None:
    client = majorityd.connect(daemon.address, session=True)
    with client.lock("in session") as lock:
        lock.check()
        with pytest.raises(majorityd.NotAcquired):
            majorityd.connect(daemon.address).lock("in session").__enter__()
    queue = client.queue("in session")
    id = queue.put("work")
    assert queue.counts().ready == 1
    assert queue.put("again", id=id) == id
    assert queue.counts().ready == 1
    with pytest.raises(majorityd.InvalidArgument):
        queue.put("work", delay=400 * 86_400)


def test_many_calls_share_a_session(daemon: Daemon) -> None:
    async def work() -> int:
        client = majorityd.aio.connect(daemon.address, session=True)
        queue = client.queue("shared session")
        await asyncio.gather(*(queue.put(str(number)) for number in range(200)))
        return (await queue.counts()).ready

    assert asyncio.run(work()) == 200


def test_new_session_follows_a_failed_daemon(daemons: list[Daemon]) -> None:
    client = majorityd.connect(*(daemon.address for daemon in daemons), session=True)
    queue = client.queue("failover")
    queue.put("one")
    daemons[0].kill()
    queue.put("two")
    assert queue.counts().ready == 2


def test_cancelled_wait_is_withdrawn(daemon: Daemon, client: majorityd.Client) -> None:
    async def work() -> None:
        daemons = majorityd.aio.connect(daemon.address, session=True)._daemons
        request = lock_pb2.AcquireRequest(name="withdrawn", wait_timeout=Duration(seconds=600))
        waiting = asyncio.create_task(
            daemons.current.call("LockService/Acquire", request, lock_pb2.AcquireResponse, 600)
        )
        await asyncio.to_thread(until, lambda: waiters(client, "withdrawn") == 1)
        waiting.cancel()
        await asyncio.to_thread(until, lambda: waiters(client, "withdrawn") == 0)

    with client.lock("withdrawn"):
        asyncio.run(work())


def test_refused_session_costs_no_lease(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: Any) -> None:
        raise majorityd.Error("too many connections", reason="RATE_LIMITED")

    client = majorityd.connect(daemon.address, session=True)
    client.queue("refused session").put("x")
    [item] = client.queue("refused session").reserve()
    monkeypatch.setattr(_session.Session, "call", refuse)
    item.extend()
    item.ack()
