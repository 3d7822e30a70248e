"""No answer of a daemon leaves a worker stuck, or a wait without an end."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

import pytest
from servers import LIMIT, Daemon, start, until

import majorityd
from majorityd import _connection, _daemons, _delivery, _verdicts
from majorityd._proto import queue_pb2


def change_answers(monkeypatch: pytest.MonkeyPatch, method: str, change: Callable[[Any, Any], Any]) -> None:
    """Calls `change(request, answer)` for each answer of a method."""
    call = _daemons.Daemon.call

    async def changed(self: _daemons.Daemon, called: str, request: Any, *args: Any) -> Any:
        answer = await call(self, called, request, *args)
        if called == method:
            change(request, answer)
        return answer

    monkeypatch.setattr(_daemons.Daemon, "call", changed)


@pytest.mark.parametrize(("delay", "state"), [(-0.5, "done"), (30 * 86_400, "delayed")])
def test_retry_gets_the_nearest_delay_that_is_allowed(
    client: majorityd.Client, stack: contextlib.ExitStack, delay: float, state: str
) -> None:
    queue = client.queue(f"delay {delay}")
    first, second = queue.put_many(["retry", "other"])

    @client.worker(f"delay {delay}")
    def work(item: majorityd.Item) -> None:
        if item.id == first and item.attempt == 1:
            raise majorityd.Retry(delay)

    start(stack, work)
    assert queue.wait_for_item(second, LIMIT).state == "done"
    until(lambda: queue.item(first).state == state)


@pytest.mark.parametrize("delay", [8 * 86_400, "soon"])
def test_item_whose_nack_fails_comes_again(
    client: majorityd.Client, stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch, delay: Any
) -> None:
    monkeypatch.setattr(_verdicts, "DELAY_MAX", 9 * 86_400)
    name = f"no nack {delay}"

    @client.worker(name, ttl=1)
    def work(item: majorityd.Item) -> None:
        retry = majorityd.Retry(0)
        retry.delay = delay
        if item.attempt == 1:
            raise retry

    start(stack, work)
    queue = client.queue(name)
    assert queue.wait_for_item(queue.put(""), LIMIT).state == "done"


def test_worker_leaves_a_daemon_that_ends_each_stream(
    daemons: list[Daemon], stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, read = majorityd.connect(*(daemon.address for daemon in daemons), timeout=LIMIT), _delivery.Delivery.read

    async def fail_at_first_daemon(self: _delivery.Delivery) -> queue_pb2.ConsumeResponse:
        if self.daemon.place == daemons[0].address:
            raise majorityd.Unavailable("the daemon ended the stream")
        return await read(self)

    monkeypatch.setattr(_delivery.Delivery, "read", fail_at_first_daemon)
    start(stack, client.worker("ended", ttl=1)(lambda item: None))
    queue = client.queue("ended")
    assert queue.wait_for_item(queue.put(""), LIMIT).state == "done"


def test_worker_repeats_the_ack_while_the_next_queue_is_full(
    client: majorityd.Client, stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue, following, runs, extensions = client.queue("before full"), client.queue("full"), [], []
    change_answers(monkeypatch, "QueueService/Extend", lambda request, answer: extensions.append(answer))
    following.configure(max_items=1)
    earlier, id = following.put(""), queue.put("")

    @client.worker("before full", ttl=2)
    def work(item: majorityd.Item) -> None:
        runs.append(item.attempt)
        item.then.put("full", "next", id="next")

    start(stack, work)
    # For longer than one lease.
    until(lambda: len(extensions) > 3)
    following.cancel(earlier)
    assert (queue.wait_for_item(id, LIMIT).state, runs, following.item("next").data) == ("done", [1], b"next")


@pytest.mark.parametrize("how", ["stop", "cancel"])
def test_ended_worker_returns_the_item_whose_ack_waits(
    client: majorityd.Client, daemon: Daemon, caplog: pytest.LogCaptureFixture, how: str
) -> None:
    queue, full = client.queue(f"{how} before full"), f"{how} full"
    client.queue(full).configure(max_items=1)
    client.queue(full).put("")
    id = queue.put("")

    @majorityd.aio.connect(daemon.address).worker(f"{how} before full")
    async def work(item: majorityd.aio.Item) -> None:
        item.then.put(full, "")

    async def run() -> None:
        running = asyncio.create_task(work.run())
        await asyncio.to_thread(until, lambda: "its ack waits for room" in caplog.text)
        (work.stop if how == "stop" else running.cancel)()
        await asyncio.wait({running})

    asyncio.run(run())
    assert (queue.item(id).state in ("ready", "delayed"), queue.item(id).attempts) == (True, 0)


def test_worker_does_not_wait_for_room_that_can_not_come(client: majorityd.Client, stack: contextlib.ExitStack) -> None:
    queue = client.queue("own")
    queue.configure(max_items=2, max_attempts=1, backoff_min=60)
    client.queue("too small").configure(max_items=1)
    own, never = queue.put_many(["own", "too small"])

    @client.worker("own")
    def work(item: majorityd.Item) -> None:
        item.then.put(item.text, "")
        item.then.put(item.text, "")

    start(stack, work)
    assert queue.wait_for_item(never, LIMIT).state == "dead"
    assert (queue.item(own).state, queue.item(own).attempts) == ("delayed", 0)


def test_unknown_state_is_no_error(client: majorityd.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    queue = client.queue("unknown state")
    id = queue.put("")
    queue.cancel(id)
    for method in ("QueueService/GetItem", "QueueService/WaitForItem"):
        change_answers(monkeypatch, method, lambda request, answer: setattr(answer.item, "state", 99))
        change_answers(monkeypatch, method, lambda request, answer: setattr(answer.item, "ending", 99))
    assert queue.item(id).ending == queue.item(id).state == queue.wait_for_item(id).state == "unknown"


def test_wait_ends_if_its_item_is_forgotten_during_a_failover(
    client: majorityd.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue, call, waits = client.queue("forgotten"), _daemons.Daemon.call, []
    id = queue.put("")

    async def fail_in_the_wait(self: _daemons.Daemon, method: str, request: Any, *args: Any) -> Any:
        if request.wait_timeout.seconds:
            waits.append(request)
            if len(waits) == 1:
                raise majorityd.Unavailable("the daemon is stopping")
        if waits:
            raise majorityd.NotFound("the item was forgotten meanwhile")
        return await call(self, method, request, *args)

    monkeypatch.setattr(_daemons.Daemon, "call", fail_in_the_wait)
    with pytest.raises(majorityd.NotFound):
        queue.wait_for_item(id)
    assert len(waits) == 1


def test_removed_item_is_told_from_an_acked_one(
    client: majorityd.Client, stack: contextlib.ExitStack, caplog: pytest.LogCaptureFixture
) -> None:
    queue = client.queue("endings")
    purged = queue.put("")
    queue.purge("ready")
    cancelled, acked = queue.put_many([majorityd.NewItem(text, group="g") for text in ("cancel", "")])
    assert queue.item(acked).ending is None
    until(lambda: queue.counts().oldest_blocked_age is not None)

    @client.worker("endings")
    def work(item: majorityd.Item) -> None:
        if item.data:
            queue.cancel(item.id, even_if_leased=True)

    start(stack, work)
    endings = [queue.wait_for_item(id, LIMIT).ending for id in (purged, cancelled, acked)]
    assert endings == ["purged", "cancelled", "acked"]
    until(lambda: f"{cancelled!r} of queue 'endings' was cancelled or purged before its ack" in caplog.text)


@pytest.mark.parametrize("outcome", [queue_pb2.EFFECT_OUTCOME_LEFT_OUT, queue_pb2.EFFECT_OUTCOME_PENDING])
def test_worker_warns_about_an_effect_that_was_left_out(
    client: majorityd.Client,
    stack: contextlib.ExitStack,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    outcome: int,
) -> None:
    name = f"left out {outcome}"
    change_answers(monkeypatch, "QueueService/AckThen", lambda request, answer: answer.effects.insert(0, outcome))
    change_answers(monkeypatch, "QueueService/WaitForItem", lambda _, answer: answer.item.left_out_effects.append(0))
    client.queue(name).put("")
    start(stack, client.worker(name)(lambda item: item.then.increment(name)))
    until(lambda: f"the increment of {name!r} was left out" in caplog.text)


def test_ack_without_an_answer_is_repeated_in_a_call(
    client: majorityd.Client, stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = _connection.Stream.write

    async def drop_acks(stream: _connection.Stream[Any], message: Any) -> None:
        if not (isinstance(message, queue_pb2.ConsumeRequest) and message.HasField("ack")):
            await write(stream, message)

    monkeypatch.setattr(_connection.Stream, "write", drop_acks)
    monkeypatch.setattr(_delivery, "SETTLE_TIMEOUT", 0.1)
    start(stack, client.worker("unanswered", ttl=300)(lambda item: None))
    queue = client.queue("unanswered")
    assert queue.wait_for_item(queue.put(""), LIMIT).state == "done"
