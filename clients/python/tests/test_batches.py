"""Several events, acks or nacks in one message of a worker's stream."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import uuid
from typing import Any

import pytest
from servers import Daemon

import majorityd
from majorityd import _connection, _delivery
from majorityd._leased import Command
from majorityd._proto import queue_pb2


@pytest.fixture
def name() -> str:
    return uuid.uuid4().hex


@pytest.fixture
def written(monkeypatch: pytest.MonkeyPatch) -> list[queue_pb2.ConsumeRequest]:
    """The messages of all workers."""
    messages, write = list[queue_pb2.ConsumeRequest](), _connection.Stream.write

    async def note(stream: _connection.Stream[Any], message: Any) -> None:
        if isinstance(message, queue_pb2.ConsumeRequest):
            messages.append(message)
        await write(stream, message)

    monkeypatch.setattr(_connection.Stream, "write", note)
    return messages


def end_together(daemon: Daemon, name: str, count: int, failures: int = 0) -> None:
    """Runs `count` items, whose functions end at the same moment. The first ones fail with a long message."""
    queue = majorityd.connect(daemon.address).queue(name)
    queue.put_many(map(str, range(count)))

    async def main() -> None:
        begun, have_begun = list[str](), asyncio.Event()

        @majorityd.aio.connect(daemon.address).worker(name, concurrency=count, ttl=300)
        async def work(item: majorityd.aio.Item) -> None:
            begun.append(item.id)
            if len(begun) == count:
                have_begun.set()
            await have_begun.wait()
            if item.json() < failures:
                raise majorityd.Fail("x" * 5_000)

        await work.run(drain=True)

    with pytest.raises(majorityd.NotDrained) if failures else contextlib.nullcontext():
        asyncio.run(main())
    assert (queue.counts().done, queue.counts().dead) == (count - failures, failures)


def test_results_travel_together(daemon: Daemon, name: str, written: list[queue_pb2.ConsumeRequest]) -> None:
    """Their nacks have more bytes than one message may have, and there are too many acks."""
    end_together(daemon, name, 200, failures=30)
    assert sum(len(it.acks) + len(it.nacks) + it.HasField("ack") + it.HasField("nack") for it in written) == 200
    assert max(len(it.acks) for it in written) > 1
    assert max(it.ByteSize() for it in written) <= 4 << 10


def test_batches_keep_to_their_limits() -> None:
    def counts(*commands: Command) -> list[tuple[int, int]]:
        waiting = collections.deque(commands)
        messages = [_delivery.take_message(waiting) for _ in commands if waiting]
        return [(len(it.acks) + it.HasField("ack"), len(it.nacks) + it.HasField("nack")) for it in messages]

    ack, nack, long = queue_pb2.ItemLease(), *(queue_pb2.ItemNack(details="x" * size) for size in (2_000, 5_000))
    assert counts(*[ack] * 300) == [(128, 0), (128, 0), (44, 0)]
    assert counts(ack, long, nack, ack, nack, nack) == [(1, 0), (0, 1), (1, 2), (0, 1)]
