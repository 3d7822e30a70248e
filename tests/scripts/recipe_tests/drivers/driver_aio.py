"""Uses the Python package with asyncio. See ../clients.py."""

import asyncio
import os
import signal
import sys

from majorityd import Retry, aio


async def work(lease: aio.Lock | aio.Term | aio.Item | aio.ReservedItem) -> None:
    while True:
        print(f"{os.environ['ACTOR']} {lease.token} step\n", end="", flush=True)
        await asyncio.sleep(0.1)
        if os.path.exists("abort"):
            raise Retry(0, without_attempt=True)
        if os.path.exists("finish"):
            print(f"{os.environ['ACTOR']} {lease.token} done\n", end="", flush=True)
            return


async def serve(lease: aio.Lock | aio.Term) -> None:
    try:
        await work(lease)
    except asyncio.CancelledError:
        if not lease.lost.is_set():
            await work(lease)
        raise


async def work_reserved(item: aio.ReservedItem) -> None:
    working = asyncio.create_task(work(item))
    while not (await asyncio.wait({working}, timeout=ttl / 3))[0]:
        await item.extend()
    await (item.nack(delay=0, without_attempt=True) if working.exception() else item.ack())


async def take_items() -> None:
    def stop() -> None:
        """Cancels only the wait."""
        stopping.set()
        reserving.cancel()

    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop)
    while not stopping.is_set():
        reserving = asyncio.create_task(client.queue(name).reserve(2, ttl=ttl, wait=wait))
        await asyncio.gather(*map(work_reserved, await reserving))


async def main() -> None:
    if job == "lock":
        async with client.lock(name, ttl=ttl, wait=wait) as lock:
            await serve(lock)
    elif job == "leader":
        async for term in client.lead(name, ttl=ttl):
            async with term:
                return await serve(term)
    elif job == "worker":
        await client.worker(name, ttl=ttl, concurrency=int(os.environ["CONCURRENCY"]))(work).run()
    else:
        await take_items()


job, name = sys.argv[1:]
ttl, wait = int(os.environ["TTL"]), int(os.environ["WAIT"])
client = aio.connect(*os.environ["MAJORITYD_ADDRESS"].split(","))
asyncio.run(main())
