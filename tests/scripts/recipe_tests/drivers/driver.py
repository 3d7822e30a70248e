"""Uses the Python package with threads. See ../clients.py."""

import os
import signal
import sys
import time
import traceback
from collections.abc import Callable
from types import FrameType

import majorityd

Lease = majorityd.Lock | majorityd.Term | majorityd.Item | majorityd.ReservedItem


def work(lease: Lease, each_step: Callable[[], None] = lambda: None) -> None:
    while True:
        os.write(1, f"{os.environ['ACTOR']} {lease.token} step\n".encode())
        lease.lost.wait(0.1)
        lease.check()
        each_step()
        if os.path.exists("abort"):
            raise majorityd.Retry(0, without_attempt=True)
        if os.path.exists("finish"):
            os.write(1, f"{os.environ['ACTOR']} {lease.token} done\n".encode())
            return


def serve(lease: Lease) -> None:
    try:
        work(lease)
    except SystemExit:
        work(lease)
        raise


def work_reserved(item: majorityd.ReservedItem) -> None:
    extended = time.monotonic()

    def extend() -> None:
        nonlocal extended
        if time.monotonic() > extended + ttl / 3:
            extended = time.monotonic()
            item.extend()

    try:
        work(item, extend)
        item.ack()
    except majorityd.Retry:
        item.nack(delay=0, without_attempt=True)


def take_items() -> None:
    is_stopping, queue = False, client.queue(name)

    def stop(_: int, frame: FrameType | None) -> None:
        """Interrupts only the wait."""
        nonlocal is_stopping
        is_stopping = True
        if any(caller.f_code.co_name == "reserve" for caller, _ in traceback.walk_stack(frame)):
            sys.exit()

    signal.signal(signal.SIGTERM, stop)
    while not is_stopping:
        for item in queue.reserve(2, ttl=ttl, wait=wait):
            work_reserved(item)


job, name = sys.argv[1:]
ttl, wait = int(os.environ["TTL"]), int(os.environ["WAIT"])
client = majorityd.connect(*os.environ["MAJORITYD_ADDRESS"].split(","))
if job == "lock":
    with client.lock(name, ttl=ttl, wait=wait) as lock:
        serve(lock)
elif job == "leader":
    for term in client.lead(name, ttl=ttl):
        serve(term)
        break
elif job == "worker":
    client.worker(name, ttl=ttl, concurrency=int(os.environ["CONCURRENCY"]))(work).run()
elif job == "reserve":
    take_items()
elif job == "producer":
    client.queue(name).put("text")
else:
    print(client.kv.increment(name))
