"""A worker can't see how long an item was on its way."""

import asyncio
import threading
import time

import pytest
from harness.wire import Wire
from servers import LIMIT, start, until

import majorityd


class LateRelay(Wire):
    """Holds back an item with the payload `overdue`, and all that follows in both directions."""

    def __init__(self, stack, daemon):
        self.has_item, self.may_go = threading.Event(), threading.Event()
        stack.callback(self.may_go.set)
        super().__init__(stack, daemon.address)

    def forward(self, data, direction):
        if b"overdue" in data:
            self.has_item.set()
        if self.has_item.is_set():
            self.may_go.wait()
        super().forward(data, direction)
        if b"overdue" in data:
            # The news of the lost lease is later still.
            time.sleep(0.3)


class SlowRelay(Wire):
    """Delays each answer about the item `tardy` by over a third of a lease of 4 s."""

    def forward(self, data, direction):
        if b"tardy" in data and not direction.is_request:
            time.sleep(1.4)
        super().forward(data, direction)


def test_item_starts_on_a_slow_network(client, daemon, stack):
    relay, begun = SlowRelay(stack, daemon.address), []
    client.queue("slow").put("x", id="tardy")
    start(stack, majorityd.connect(relay.address).worker("slow", ttl=4)(lambda item: begun.append(item.id)))
    until(lambda: begun)


def test_late_item_does_not_start_after_its_ack(client, daemon, stack):
    relay, queue, begun = LateRelay(stack, daemon), client.queue("q"), []
    queue.put("overdue")
    start(stack, majorityd.connect(relay.address).worker("q", ttl=2)(lambda item: begun.append(item.text)))
    assert relay.has_item.wait(LIMIT)
    queue.reserve(wait=LIMIT)[0].ack()
    relay.may_go.set()
    queue.put("next")
    until(lambda: "next" in begun)
    assert "overdue" not in begun


def test_only_the_first_item_after_a_silence_is_extended_first(client, stack, monkeypatch):
    queue, attempts, confirmed, extend = client.queue("idle"), [], [], majorityd.Item._extend

    def fail_once(item, timeout):
        confirmed.append(item)
        if len(confirmed) == 1:
            raise OSError("the token can't be read")
        return extend(item, timeout)

    monkeypatch.setattr(majorityd.Item, "_extend", fail_once)
    start(stack, client.worker("idle", ttl=4)(lambda item: attempts.append(item.attempt)))
    queue.put("x")
    until(lambda: queue.counts().done)
    time.sleep(4)
    for _ in range(20):
        queue.put("x")
    until(lambda: len(attempts) == 21)
    assert set(attempts) == {1}
    # A stall of this process is a silence, too.
    assert 2 <= len(confirmed) < 10


def test_reserve_returns_no_item_whose_extension_has_failed(client, monkeypatch):
    async def fail_slowly(item, timeout):
        # Outlasts the wait.
        await asyncio.sleep(8)
        raise majorityd.Unavailable("no answer")

    monkeypatch.setattr(majorityd.ReservedItem, "_extend", fail_slowly)
    queue = client.queue("unextended")
    queue.put("x", delay=2)
    with pytest.raises(majorityd.Unavailable, match="no answer"):
        until(lambda: queue.reserve(ttl=1, wait=8))


def test_block_begins_with_a_valid_lease_after_a_slow_extension(client, monkeypatch):
    delays, extend = [3], majorityd.Lock._extend

    async def slow_once(lock, timeout):
        await asyncio.sleep(delays.pop() if delays else 0)
        return await extend(lock, timeout)

    with client.lock("slowly", min_hold=3):
        pass
    monkeypatch.setattr(majorityd.Lock, "_extend", slow_once)
    with client.lock("slowly", ttl=3, wait=LIMIT) as lock:
        lock.check()
