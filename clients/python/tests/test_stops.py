"""Races of graceful stops. tests/scripts/recipes stops whole programs at each moment."""

import asyncio
import contextlib
import threading

import pytest
from servers import LIMIT, until, waiters

import majorityd
from _majorityd_shared.clock import now
from majorityd import _delivery, _hold, _loop, _work


def test_cancelled_waiter_does_not_get_the_lock(client, daemon, monkeypatch):
    async def main():
        cancel, own = threading.Event(), majorityd.aio.connect(daemon.address)
        async with own.lock("cancelled"):
            waiter = asyncio.create_task(own.lock("cancelled", wait=LIMIT).acquire(cancel=cancel))
            await asyncio.to_thread(until, lambda: waiters(client, "cancelled"))
            cancel.set()
        with pytest.raises(majorityd.NotAcquired, match="was cancelled"):
            await waiter
        assert not client.holders("cancelled")

    monkeypatch.setattr(_hold, "CANCEL_DELAY", LIMIT)
    asyncio.run(main())


def test_worker_reads_deliveries_after_a_failed_write(daemons, monkeypatch):
    queue, read = majorityd.connect(daemons[1].address).queue("unread"), _delivery.Delivery.read
    queue.configure(max_attempts=1, lease_ttl=300)
    queue.put_many([""] * 8)

    async def main():
        has_stopped, begun = asyncio.Event(), []

        async def read_late(delivery):
            if work._work.received >= 2:
                await has_stopped.wait()
                # Lets the acks fail first.
                await asyncio.sleep(0.1)
            return await read(delivery)

        @majorityd.aio.connect(*(it.address for it in daemons)).worker("unread", concurrency=8)
        async def work(item):
            begun.append(item.id)
            await has_stopped.wait()

        monkeypatch.setattr(_delivery.Delivery, "read", read_late)
        running = asyncio.create_task(work.run())
        await asyncio.to_thread(until, lambda: len(begun) == 2 and queue.counts().leased == 8)
        await asyncio.to_thread(daemons[0].stop)
        has_stopped.set()
        await asyncio.to_thread(until, lambda: queue.counts().done == 8, lambda: str(queue.counts()))
        work.stop()
        await running

    asyncio.run(main())


def test_reserve_returns_no_item_that_has_nearly_expired(client, monkeypatch):
    async def confirm(item, timeout):
        item._until = now() + (20 if item.id == "old" else 300)

    queue, granted = client.queue("aging"), majorityd.ReservedItem._granted
    monkeypatch.setattr(majorityd.ReservedItem, "_granted", lambda item, ttl, _: granted(item, ttl, now()))
    monkeypatch.setattr(majorityd.ReservedItem, "_confirm", confirm)
    for id in "old", "new":
        queue.put("", id=id)
    assert [item.id for item in queue.reserve(2, ttl=300)] == ["new"]
    assert (queue.item("old").state, queue.item("old").attempts) == ("ready", 0)


def test_interrupted_reserve_returns_its_items_first(client, monkeypatch):
    def interrupt(outcome):
        monkeypatch.undo()
        outcome.result()
        raise KeyboardInterrupt

    queue = client.queue("interrupted")
    queue.put("", id="x")
    monkeypatch.setattr(_loop, "_wait", interrupt)
    with pytest.raises(KeyboardInterrupt):
        queue.reserve(ttl=300)
    assert (queue.item("x").state, queue.item("x").attempts) == ("ready", 0)


def test_item_whose_ack_lacks_room_is_ready_after_a_stop(client):
    queue, full = client.queue("before full"), client.queue("full")
    queue.configure(backoff_min=300)
    full.configure(max_items=1)
    queue.put("", id="x")
    full.put("")

    @client.worker("before full")
    def work(item):
        item.then.put("full", "")
        work.stop()

    work.run()
    assert (queue.item("x").state, queue.item("x").attempts) == ("ready", 0)


def test_cancelled_worker_completes_its_ack(client, daemon, monkeypatch):
    async def main():
        async def cancel_first(*_):
            monkeypatch.undo()
            running.cancel()
            await asyncio.Event().wait()

        @majorityd.aio.connect(daemon.address).worker("acking")
        async def work(item):
            # From now on, calls carry the acks.
            work.stop()

        monkeypatch.setattr(_work, "settle_by_call", cancel_first)
        running = asyncio.create_task(work.run())
        await asyncio.wait({running})

    client.queue("acking").put("", id="x")
    asyncio.run(main())
    assert client.queue("acking").item("x").state == "done"


@pytest.mark.parametrize("has_block", [True, False])
def test_end_of_the_loop_keeps_the_lock_during_cleanup(client, daemon, has_block):
    own, seen = majorityd.aio.connect(daemon.address), []

    async def serve(has_begun):
        async with contextlib.AsyncExitStack() as stack:
            lock = own.lock("cleanup", ttl=300)
            await (stack.enter_async_context(lock) if has_block else lock.acquire())
            try:
                has_begun.set()
                await asyncio.Event().wait()
            finally:
                seen.extend([len(await own.holders("cleanup")), lock.lost.is_set()])

    async def main():
        has_begun = asyncio.Event()
        serving = asyncio.create_task(serve(has_begun))
        await has_begun.wait()
        return serving

    asyncio.run(main())
    assert seen == [1, False]
    assert not client.holders("cleanup")


def test_block_that_cancels_all_other_tasks_ends(client, daemon):
    async def main():
        async with majorityd.aio.connect(daemon.address) as own, own.lock("cancels", ttl=300):
            await own.holders("cancels")
            others = asyncio.all_tasks() - {asyncio.current_task()}
            for task in others:
                task.cancel()
            _, hanging = await asyncio.wait(others, timeout=60)
            assert not hanging

    with contextlib.suppress(majorityd.LockLost):
        asyncio.run(main())
