"""The threads of a worker, and what the end of the process does with them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import subprocess
import sys
import threading
import time
from types import FrameType

import pytest
from servers import LIMIT, Daemon

import majorityd
from majorityd import _interrupts
from majorityd._functions import NotRunError
from majorityd._threads import NAME, Threads


def output_of(program: str, *arguments: str) -> list[str]:
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.run(command, check=True, timeout=LIMIT, stdout=subprocess.PIPE, text=True).stdout.split()


def test_each_call_has_a_thread_and_threads_are_used_again() -> None:
    threads, barrier, used = Threads(), threading.Barrier(4), set[threading.Thread]()

    def meet() -> None:
        used.add(threading.current_thread())
        barrier.wait(LIMIT)

    async def main() -> None:
        for _ in range(200):
            await asyncio.gather(*(threads.call(meet) for _ in range(4)))
        threads.close()
        with pytest.raises(NotRunError, match="have ended"):
            await threads.call(meet)

    asyncio.run(main())
    assert [thread.is_alive() for thread in used] == [False] * 4


def test_interrupt_hits_neither_the_pool_nor_the_next_call(monkeypatch: pytest.MonkeyPatch) -> None:
    threads, has_begun, may_end = Threads(), threading.Event(), threading.Event()

    def end_function(_: object) -> bool:
        """The function ends between the decision and the exception."""
        may_end.set()
        time.sleep(0.001)
        return True

    def function() -> None:
        has_begun.set()
        may_end.wait()

    async def main() -> None:
        for _ in range(100):
            has_begun.clear()
            may_end.clear()
            call = threads.call(function)
            assert has_begun.wait(LIMIT)
            call.interrupt()
            assert (await asyncio.wait({call}, timeout=LIMIT))[0]
            assert isinstance(call.exception(), _interrupts.JobTimeout)
            following = threads.call(lambda: time.sleep(0))
            assert (await asyncio.wait({following}, timeout=LIMIT))[0] and following.exception() is None

    monkeypatch.setattr(_interrupts, "_is_safe", end_function)
    asyncio.run(main())
    threads.close()


@pytest.mark.parametrize("place", ["client", "logging"])
def test_interrupt_waits_while_it_would_leave_a_lock_held(client: majorityd.Client, place: str) -> None:
    handler = logging.Handler()
    lock = client.lock("interrupted", ttl=300)
    safe = list[bool]()

    def observe(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code in (type(lock).__exit__.__code__, logging.Handler.release.__code__):
            safe.append(_interrupts._is_safe(frame))

    sys.setprofile(observe)
    try:
        if place == "client":
            with lock:
                pass
        else:
            handler.acquire()
            handler.release()
    finally:
        sys.setprofile(None)
    assert safe == [False]


def test_end_of_the_process_waits_for_a_function(client: majorityd.Client, daemon: Daemon) -> None:
    program = """
import atexit, sys, threading, time, majorityd
has_begun = threading.Event()

@majorityd.connect(sys.argv[1]).worker("left running")
def work(item):
    has_begun.set()
    time.sleep(1)
    print("function")

threading.Thread(target=work.run, daemon=True).start()
has_begun.wait()
atexit.register(print, "atexit")
"""
    client.queue("left running").put("")
    assert output_of(program, daemon.address) == ["function", "atexit"]


def test_idle_worker_does_not_keep_the_process(client: majorityd.Client, daemon: Daemon) -> None:
    program = """
import sys, threading, majorityd
client = majorityd.connect(sys.argv[1])
threading.Thread(target=client.worker("left idle")(lambda item: None).run, daemon=True).start()
print(client.queue("left idle").wait_for_item(client.queue("left idle").put(""), 60).state)
"""
    assert output_of(program, daemon.address) == ["done"]


def test_forked_process_does_not_wait_for_the_threads_of_its_parent() -> None:
    program = """
import multiprocessing
from majorityd._threads import Threads

# As if the event loop were starting a call.
with Threads()._closing:
    (child := multiprocessing.get_context("fork").Process(target=int)).start()
child.join(30)
print(child.exitcode)
child.kill()
"""
    assert output_of(program) == ["0"]


@pytest.mark.parametrize("allowed", [0, 1])
def test_lack_of_threads_costs_no_attempt(
    client: majorityd.Client, monkeypatch: pytest.MonkeyPatch, allowed: int
) -> None:
    start, queue, attempts = threading.Thread.start, client.queue(f"{allowed} threads"), list[int]()

    def start_few(thread: threading.Thread) -> None:
        if thread.name.startswith(NAME) and int(thread.name.rpartition("_")[2]) >= allowed:
            raise RuntimeError("can't start new thread")
        start(thread)

    queue.put_many(["x"] * 8)
    worker = client.worker(f"{allowed} threads", concurrency=4, ttl=300)(lambda item: attempts.append(item.attempt))
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", start_few)
        with contextlib.nullcontext() if allowed else pytest.raises(NotRunError, match="can't start a thread"):
            worker.run(drain=True)
    if not allowed:
        client.worker(f"{allowed} threads")(lambda item: attempts.append(item.attempt)).run(drain=True)
    assert attempts == [1] * 8


def test_import_after_the_end_of_the_main_thread() -> None:
    program = """
import concurrent.futures.thread, threading

def late():
    threading.main_thread().join()
    import majorityd
    print("imported")

threading.Thread(target=late).start()
"""
    assert output_of(program) == ["imported"]
