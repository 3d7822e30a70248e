"""Uses each shared name until SIGTERM, and repeats no call. It writes the lines that judge.py describes."""

import asyncio
import contextlib
import itertools
import os
import random
import signal
import sys
import time
from collections.abc import Awaitable, Callable

import majorityd
from busy_day.judge import LIMITS, QUEUES
from majorityd import aio

# Seconds. All pods count at full speed at the same moments, as if a schedule had woken them.
RUSH_EVERY, RUSH = 30, 3
COUNTING_TASKS = 4
# The mean pause between two uses of a name by one pod. Two cores carry not much more.
PAUSE = 4
WAIT = 120


def note(*words: object) -> None:
    os.write(1, f"{' '.join(str(word) for word in words)}\n".encode())


async def work(name: str, lease: aio.Lock | aio.Term | aio.Item, until: Awaitable[object], *item: str) -> None:
    note("begin", name, lease.token, *item)
    await until
    lease.check()
    note("end", name, lease.token, *item)


def random_pause() -> float:
    return random.uniform(0, 2 * PAUSE)


def until_rush() -> float:
    since = time.time() % RUSH_EVERY
    return 0 if since < RUSH else RUSH_EVERY - since


class Service:
    def __init__(self, group: str) -> None:
        self.client, self.stopping, self.is_leader = aio.connect(), asyncio.Event(), False
        self.group, self.numbers = group, itertools.count()

    async def repeat(self, action: Callable[[], Awaitable[None]], pause: Callable[[], float]) -> None:
        while not self.stopping.is_set():
            try:
                await action()
            except majorityd.Error as error:
                note("error", time.strftime("%X"), action.__name__, repr(error))
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self.stopping.wait(), pause())

    async def count(self) -> None:
        note("sum", await self.client.kv.increment("counter"))

    async def lock(self) -> None:
        async with self.client.lock("lock", wait=WAIT) as lock:
            await work("lock", lock, asyncio.sleep(0.05))

    async def semaphore(self) -> None:
        async with self.client.semaphore("semaphore", LIMITS["semaphore"], wait=WAIT) as permit:
            await work("semaphore", permit, asyncio.sleep(0.5))

    async def produce(self) -> None:
        item = f"{self.group}.{os.getpid()}.{next(self.numbers)}"
        for queue in QUEUES:
            await self.client.queue(queue).put(item, id=item, group=self.group if queue == "ordered" else None)
            note("put", queue, item)

    async def lead(self) -> None:
        async with contextlib.aclosing(self.client.lead("leader")) as terms:
            term, self.is_leader = await anext(terms), True
            await work("leader", term, self.stopping.wait())

    async def run(self, queue: str, leads: bool) -> None:
        @self.client.worker(queue, concurrency=2)
        async def job(item: aio.Item) -> None:
            await work(queue, item, asyncio.sleep(0.2), item.id)

        def stop() -> None:
            self.stopping.set()
            job.stop()
            if not self.is_leader:
                candidate.cancel()

        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop)
        candidate = asyncio.create_task(self.lead() if leads else asyncio.sleep(0))
        note("started", os.getpid())
        await asyncio.gather(
            job.run(),
            *(self.repeat(self.count, until_rush) for _ in range(COUNTING_TASKS)),
            *(self.repeat(action, random_pause) for action in (self.count, self.lock, self.semaphore, self.produce)),
        )
        with contextlib.suppress(asyncio.CancelledError):
            await candidate


if __name__ == "__main__":
    asyncio.run(Service(group=sys.argv[1]).run(queue=sys.argv[2], leads="--lead" in sys.argv))
