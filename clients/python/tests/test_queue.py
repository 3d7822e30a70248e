from __future__ import annotations

import os
import signal
import threading
from typing import Any

import pytest
from servers import LIMIT, until

import majorityd


def test_items_are_put_once(client: majorityd.Client) -> None:
    queue = client.queue("puts")
    first = queue.put(b"hello", id="a", delay=600, attributes={"to": "alice"})
    again = queue.put(b"again", id="a")
    assert first == again == "a"
    assert (first.duplicate, again.duplicate, queue.put("other").duplicate) == (False, True, False)
    item = queue.item("a")
    assert (item.state, item.data, item.attributes) == ("delayed", b"hello", {"to": "alice"})
    with pytest.raises(majorityd.NotFound):
        queue.item("b")


def test_many_items_are_put_in_batches(client: majorityd.Client) -> None:
    client._daemons.timeout = LIMIT
    queue = client.queue("many")
    queue.put_many(str(number) for number in range(1_500))
    queue.put_many(majorityd.NewItem(bytes(1 << 20), id=f"large {number}") for number in range(5))
    assert queue.counts().ready == 1_505
    assert queue.purge("ready") == 1_505


def test_put_many_tells_duplicates_apart(client: majorityd.Client) -> None:
    queue = client.queue("duplicates")
    queue.put("x", id="b")
    ids = queue.put_many([majorityd.NewItem("x", id="a"), majorityd.NewItem("x", id="b"), "x"])
    assert [id.duplicate for id in ids] == [False, True, False]
    assert ids[:2] == ["a", "b"]
    assert {item.id for item in queue.items("ready")} == set(ids)


def fill(queue: majorityd.Queue, room: int, items: list[Any]) -> majorityd.Error:
    """Makes a `put_many` fail after some items."""
    queue.configure(max_items=room)
    with pytest.raises(majorityd.Error, match=rf"\({room} of {len(items)} items were put\)") as full:
        queue.put_many(items)
    assert full.value.reason == "QUEUE_FULL"
    queue.configure(max_items=0)
    return full.value


def data(queue: majorityd.Queue) -> list[bytes | None]:
    return [item.data for item in queue.items("ready", payloads=True)]


def test_repeated_put_many_puts_each_item_once(client: majorityd.Client) -> None:
    queue = client.queue("repeated")
    # Two of them are equal.
    fill(queue, 2, ["a", "a", "b"])
    assert len(queue.put_many(["a", "a", "b"])) == 3
    assert data(queue) == [b"a", b"a", b"b"]
    # After a success, the same call puts new items.
    queue.put_many(["a", "a", "b"])
    assert queue.counts().ready == 6


def test_failed_put_many_says_what_is_left(client: majorityd.Client) -> None:
    queue = client.queue("left")
    new = [majorityd.NewItem(f"body {number}", id=str(number)) for number in range(3)]
    full = fill(queue, 2, [*new, "last"])
    assert full.items_put == ["0", "1"]
    assert [item.data for item in full.items_left] == ["body 2", "last"]
    queue.put_many(full.items_left)
    assert data(queue) == [b"body 0", b"body 1", b"body 2", b"last"]


def test_items_are_listed_by_state(client: majorityd.Client) -> None:
    queue = client.queue("listed")
    queue.put("soon", id="a", expires_after=600)
    queue.put_many([majorityd.NewItem("later", id="b", delay=600)])
    (ready,) = queue.items("ready")
    assert (ready.id, ready.data, ready.remaining) == ("a", None, None)
    assert ready.expires_in is not None and 0 < ready.expires_in <= 600
    (delayed,) = queue.items("delayed", payloads=True)
    assert (delayed.id, delayed.data, delayed.expires_in) == ("b", b"later", None)
    assert delayed.remaining is not None and 0 < delayed.remaining <= 600
    assert list(queue.items("leased")) == []


def test_items_are_rescheduled_and_cancelled(client: majorityd.Client) -> None:
    queue = client.queue("cancelled")
    queue.put("x", id="x", delay=600)
    assert queue.reschedule("x") == majorityd.ItemResult(changed=True, state="ready")
    assert queue.reschedule("x", 600).state == "delayed"
    assert queue.cancel("x")
    assert not queue.cancel("x")
    assert queue.reschedule("x") == majorityd.ItemResult(changed=False, state="done")
    for change in (queue.cancel, queue.reschedule):
        with pytest.raises(majorityd.NotFound):
            change("y")


def test_paused_queue_says_so(client: majorityd.Client) -> None:
    queue = client.queue("paused")
    with pytest.raises(majorityd.NotFound):
        queue.pause()
    queue.put("x")
    queue.pause()
    assert queue.counts() == majorityd.Counts(ready=1, delayed=0, leased=0, dead=0, done=0, paused=True)
    queue.resume()
    assert not queue.counts().paused


def test_worker_finishes_items_and_retries_failures(client: majorityd.Client) -> None:
    queue, done = client.queue("work"), set()
    queue.configure(backoff_min=0.05)
    queue.put_many(majorityd.NewItem(f"body {number}", id=str(number)) for number in range(20))

    @client.worker("work", concurrency=4)
    def work(item: majorityd.Item) -> None:
        """A docstring."""
        if item.id in ("7", "9") and item.attempt == 1:
            raise majorityd.Retry(0) if item.id == "9" else ValueError("not\nnow")
        assert item.text == f"body {item.id}"
        item.check()
        done.add(item.id)
        if len(done) == 20:
            work.stop()

    assert work.__doc__ == "A docstring."
    work.run()
    assert queue.counts() == majorityd.Counts(ready=0, delayed=0, leased=0, dead=0, done=20)


def test_dead_items_are_redriven(client: majorityd.Client) -> None:
    queue = client.queue("deadly")
    queue.configure(max_attempts=1)
    queue.put("x", id="x")

    @client.worker("deadly")
    def fail(item: majorityd.Item) -> None:
        fail.stop()
        raise ValueError("never")

    fail.run()
    dead = list(queue.dead())
    assert [(item.id, item.state, item.reason) for item in dead] == [("x", "dead", "ValueError")]
    assert queue.redrive(all=True) == 1
    assert queue.counts().ready == 1


def test_function_learns_that_its_item_is_lost(client: majorityd.Client) -> None:
    queue = client.queue("taken away")
    queue.configure(lease_ttl=3)
    queue.put("x")
    lost = []

    @client.worker("taken away")
    def work(item: majorityd.Item) -> None:
        assert queue.cancel(item.id) == majorityd.ItemResult(changed=False, state="leased")
        assert queue.cancel(item.id, even_if_leased=True)
        lost.append(item.lost.wait(LIMIT))
        with pytest.raises(majorityd.LockLost):
            item.check()
        work.stop()

    work.run()
    assert lost == [True]


def test_worker_returns_an_item_whose_lease_has_ended_by_its_own_clock(client: majorityd.Client) -> None:
    """After a pause of the process, the daemon may still extend the lease."""
    queue = client.queue("slept")
    queue.put("x")

    @client.worker("slept")
    def work(item: majorityd.Item) -> None:
        if item.attempt == 1:
            item._until = 0
            assert item.lost.wait(LIMIT)
        else:
            work.stop()

    work.run()
    assert queue.counts().done == 1


def test_signal_finishes_begun_items_and_leaves_the_rest(client: majorityd.Client) -> None:
    """`Client.run` runs all workers, here of two queues."""
    begun: list[str] = []
    stopping = threading.Event()

    def terminate() -> None:
        until(lambda: len(begun) == 4)
        os.kill(os.getpid(), signal.SIGTERM)
        # The second signal would end the process.
        until(lambda: signal.getsignal(signal.SIGTERM) == signal.SIG_DFL)
        stopping.set()

    for name in ("one", "two"):
        client.queue(name).put_many(majorityd.NewItem("", id=str(number)) for number in range(5))

        @client.worker(name, concurrency=2)
        def work(item: majorityd.Item) -> None:
            begun.append(item.id)
            assert stopping.wait(LIMIT)

    threading.Thread(target=terminate).start()
    client.run()
    for name in ("one", "two"):
        assert client.queue(name).counts() == majorityd.Counts(ready=3, delayed=0, leased=0, dead=0, done=2)


def test_function_that_exits_does_not_end_the_worker(client: majorityd.Client) -> None:
    client.queue("exits").put("x")

    @client.worker("exits")
    def work(item: majorityd.Item) -> None:
        if item.attempt == 1:
            raise SystemExit(1)
        work.stop()

    client.queue("exits").configure(backoff_min=0)
    work.run()
    assert client.queue("exits").counts().done == 1
