"""Whatever is cancelled or closed gets nothing, keeps nothing and uses nothing up."""

import asyncio
import contextlib

import pytest
from servers import LIMIT, until

import majorityd

pytestmark = pytest.mark.parametrize("closes", [False, True])


async def interrupt(daemon, closes, call, beside=None):
    """Yields the results of the calls that were not interrupted. Each is interrupted a little later."""
    for turn in range(30):
        async with majorityd.aio.connect(daemon.address) as client:
            await client.kv.get("connected")
            end = beside and await beside(turn)
            task = asyncio.create_task(call(client, turn))
            await asyncio.sleep(0.02 if end and turn % 2 else 0)
            ending = asyncio.create_task(end() if end else asyncio.sleep(0))
            await asyncio.sleep(turn * 0.0003)
            client.close() if closes else task.cancel()
            await ending
            with contextlib.suppress(RuntimeError if closes else asyncio.CancelledError):
                yield await task


def test_reserve(client, daemon, closes):
    name = f"interrupted {closes}"
    queue = client.queue(name)
    queue.configure(max_attempts=1, lease_ttl=300)
    queue.put_many([""] * 30)

    async def main():
        return [it async for it in interrupt(daemon, closes, lambda own, _: own.queue(name).reserve(wait=LIMIT))]

    left = 30 - len(asyncio.run(main()))
    until(lambda: queue.counts().ready == left)
    assert [item.attempts for item in queue.items("ready")] == [0] * left


@pytest.mark.parametrize("count", [1, 2])
def test_wait_for_locks(client, daemon, closes, count):
    names = [[f"interrupted {closes} {count} {turn} {part}" for part in range(count)] for turn in range(30)]

    async def main():
        async def hold(turn):
            return (await rival.lock(names[turn][0]).acquire()).release

        def wait(own, turn):
            return own.lock(*names[turn], ttl=300, wait=LIMIT).acquire()

        rival = majorityd.aio.connect(daemon.address)
        return [lock.name async for lock in interrupt(daemon, closes, wait, hold)]

    got = asyncio.run(main())
    until(lambda: not any(client.holders(name) for some in names if some[0] not in got for name in some))
