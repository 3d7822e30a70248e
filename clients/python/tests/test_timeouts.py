"""A job keeps its item for as long as its function runs: after its timeout, a stop or a cancellation, too."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from servers import LIMIT, Daemon, start, until

import majorityd
from majorityd import _interrupts, _work
from majorityd._leased import BaseItem

# The seconds of a lease in tests that wait for its extension.
TTL = 6


@pytest.fixture
def queue(client: majorityd.Client, request: pytest.FixtureRequest) -> majorityd.Queue:
    """Has the items "first" and "second" in one group, with one attempt each."""
    queue = client.queue(request.node.name)
    queue.configure(max_attempts=1)
    queue.put_many(majorityd.NewItem("", id=id, group="one") for id in ("first", "second"))
    return queue


@pytest.fixture
def name(queue: majorityd.Queue, request: pytest.FixtureRequest) -> str:
    return str(request.node.name)


@pytest.fixture(autouse=True)
def graces(monkeypatch: pytest.MonkeyPatch) -> None:
    """A thread gets its exception at once, and no worker ends the process of the tests."""
    monkeypatch.setattr(_work, "TIMEOUT_GRACE", 0)
    monkeypatch.setattr(_work, "END_GRACE", 100 * LIMIT)


def assert_is_kept(queue: majorityd.Queue, item: BaseItem[Any]) -> None:
    """Waits for an extension of the lease."""
    before = item._until
    until(lambda: item._until > before or queue.item("first").state != "leased")
    assert (queue.item("first").state, queue.item("second").state) == ("leased", "blocked")


def assert_times_out(queue: majorityd.Queue) -> None:
    item = queue.wait_for_item("first", LIMIT)
    assert (item.state, item.reason) == ("dead", "timed out after 0.5 s")


def test_blocked_thread_keeps_its_item_in_spite_of_a_stop(
    client: majorityd.Client,
    queue: majorityd.Queue,
    name: str,
    stack: contextlib.ExitStack,
    caplog: pytest.LogCaptureFixture,
) -> None:
    release, seen = threading.Event(), list[majorityd.Item]()

    @client.worker(name, timeout=0.5, ttl=TTL, concurrency=2)
    def report(item: majorityd.Item) -> None:
        seen.append(item)
        release.wait()

    start(stack, report)
    stack.callback(release.set)
    until(lambda: seen and "timed out" in caplog.text)
    assert_is_kept(queue, seen[0])
    report.stop()
    assert_is_kept(queue, seen[0])
    release.set()
    assert_times_out(queue)
    details = queue.item("first").details or ""
    assert "in report\n" in details and "release.wait()" in caplog.text and "release.wait()" not in details


HANGS: dict[str, Callable[[majorityd.Client], object]] = {
    "computes": lambda _: sum(range(100)),
    "sleeps": lambda _: time.sleep(0.01),
    "waits": lambda _: threading.Event().wait(0.01),
    "joins": lambda _: threading.main_thread().join(0.01),
    "logs": lambda _: logging.getLogger("job").warning("still here"),
    "calls": lambda client: client.kv.get("key"),
    "watches": lambda client: list(client.kv.watch("unchanged")),
    "updates": lambda client: client.kv.update("key", lambda _: max(str(it)[0] for it in itertools.count())),
    "locks": lambda client: client.lock("taken", wait=LIMIT).__enter__(),
}


@pytest.mark.parametrize("hang", HANGS)
def test_exception_ends_the_thread_and_lets_it_clean_up(
    client: majorityd.Client,
    queue: majorityd.Queue,
    name: str,
    stack: contextlib.ExitStack,
    monkeypatch: pytest.MonkeyPatch,
    hang: str,
) -> None:
    states, hangs, is_safe = list[str](), threading.Event(), _interrupts._is_safe
    # On a busy machine, the timeout may pass before the job has its lock.
    monkeypatch.setattr(_interrupts, "_is_safe", lambda frame: hangs.is_set() and is_safe(frame))

    def repeat() -> None:
        hangs.set()
        while True:
            with contextlib.suppress(Exception):
                HANGS[hang](client)

    @client.worker(name, timeout=0.5)
    def work(item: majorityd.Item) -> None:
        if item.id == "first":
            with client.lock(name, ttl=300):
                try:
                    repeat()
                finally:
                    states.extend(queue.item("first").state for _ in range(20))

    stack.enter_context(client.lock("taken"))
    start(stack, work)
    assert_times_out(queue)
    assert states == ["leased"] * 20 and not client.holders(name)


@pytest.mark.parametrize("notice", ["check", "is_set", "wait"])
def test_job_that_notices_its_timeout_cleans_up_undisturbed(
    client: majorityd.Client,
    queue: majorityd.Queue,
    name: str,
    stack: contextlib.ExitStack,
    monkeypatch: pytest.MonkeyPatch,
    notice: str,
) -> None:
    has_noticed, states, lose = threading.Event(), list[str](), BaseItem._time_out

    def time_out(item: BaseItem[Any], reason: str) -> None:
        # The grace period ends as soon as the job has noticed.
        lose(item, reason)
        assert has_noticed.wait(LIMIT)

    @client.worker(name, timeout=0.5)
    def work(item: majorityd.Item) -> None:
        work.stop()
        with contextlib.suppress(majorityd.LockLost):
            while not getattr(item if notice == "check" else item.lost, notice)():
                time.sleep(0.01)
        has_noticed.set()
        states.extend(queue.item("first").state for _ in range(20))

    monkeypatch.setattr(BaseItem, "_time_out", time_out)
    start(stack, work)
    assert_times_out(queue)
    assert states == ["leased"] * 20


def test_timeout_also_ends_a_job_that_has_lost_its_item(
    client: majorityd.Client, queue: majorityd.Queue, name: str, stack: contextlib.ExitStack
) -> None:
    has_ended = threading.Event()

    @client.worker(name, timeout=4, ttl=3)
    def work(item: majorityd.Item) -> None:
        work.stop()
        try:
            queue.cancel("first", even_if_leased=True)
            until(lambda: False)
        except _interrupts.JobTimeout:
            has_ended.set()

    start(stack, work)
    assert has_ended.wait(LIMIT)


@pytest.mark.parametrize("cause", ["timeout", "cancel", "end of the loop"])
def test_coroutine_that_goes_on_keeps_its_item(
    daemon: Daemon, queue: majorityd.Queue, name: str, stack: contextlib.ExitStack, cause: str
) -> None:
    release, cancelled = threading.Event(), list[majorityd.aio.Item]()

    async def main() -> None:
        has_begun = asyncio.Event()

        @majorityd.aio.connect(daemon.address).worker(name, timeout=0.5, ttl=TTL)
        async def work(item: majorityd.aio.Item) -> None:
            work.stop()
            # With the end of the loop, this also cancels the task that extends the lease.
            while cause == "end of the loop" and not isinstance(extending(item)._step, asyncio.Task):
                await pause(item)
            has_begun.set()
            while not release.is_set():
                await pause(item)

        async def pause(item: majorityd.aio.Item) -> None:
            try:
                await asyncio.sleep(0.01)
            except asyncio.CancelledError:
                cancelled.append(item)

        def extending(item: majorityd.aio.Item) -> Any:
            return work._work._extending[item._lease.lease_id][1]

        running = asyncio.create_task(work.run())
        await has_begun.wait()
        while cause != "end of the loop" and not running.done():
            if cause == "cancel":
                running.cancel()
            await asyncio.wait({running}, timeout=0.01)

    thread = threading.Thread(target=lambda: asyncio.run(main()))
    thread.start()
    stack.callback(thread.join, LIMIT)
    stack.callback(release.set)
    until(lambda: cancelled and cancelled[0].lost.is_set())
    for _ in range(2):
        assert_is_kept(queue, cancelled[0])
    release.set()
    assert_times_out(queue)


PROLOGUE = """
import asyncio, logging.handlers, signal, sys, threading, time, majorityd
signal.signal(signal.SIGINT, signal.default_int_handler)
majorityd._work.TIMEOUT_GRACE, majorityd._work.END_GRACE = 0, 0.1
address, name, log = sys.argv[1:]
logging.basicConfig(handlers=[logging.handlers.MemoryHandler(999, 999, logging.FileHandler(log))])
client = majorityd.connect(address)
"""
# The other worker has its own client and thread, and its program would end the process with success.
BESIDE = """
has_begun = threading.Event()

@majorityd.connect(address).worker(name + " beside")
def beside(item):
    has_begun.set()
    item.stopping.wait()
    print("stopping", flush=True)
    input()
    print("finished")

def run_first():
    has_begun.wait()
    while True:
        try:
            run()
        except BaseException:
            pass

threading.Thread(target=run_first, daemon=True).start()
beside.run()
print("returned")
"""
STUCK = {
    "thread": "run = client.worker(name, timeout=0.5, ttl=6)(lambda item: time.sleep(9999)).run",
    "coroutine": """
@majorityd.aio.connect(address).worker(name, timeout=0.5, ttl=6)
async def work(item):
    try:
        await asyncio.sleep(9999)
    finally:
        await asyncio.sleep(9999)

run = lambda: asyncio.run(work.run())
""",
}


@pytest.fixture
def launch(
    daemon: Daemon, name: str, stack: contextlib.ExitStack, tmp_path: Path
) -> Callable[[str], subprocess.Popen[str]]:
    def launch(program: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-c", PROLOGUE + program, daemon.address, name, str(tmp_path / "log")]
        process = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )
        stack.callback(process.kill)
        return process

    return launch


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    timer = threading.Timer(LIMIT, process.kill)
    timer.start()
    line = process.stdout.readline()
    timer.cancel()
    return str(line).strip()


@pytest.mark.parametrize("kind", STUCK)
def test_stuck_job_ends_the_process_after_the_other_jobs(
    client: majorityd.Client,
    queue: majorityd.Queue,
    name: str,
    launch: Callable[[str], subprocess.Popen[str]],
    tmp_path: Path,
    kind: str,
) -> None:
    beside = client.queue(f"{name} beside")
    beside.put_many(majorityd.NewItem("", id=id) for id in ("begun", "later"))
    process = launch(STUCK[kind] + BESIDE)
    assert read_line(process) == "stopping"
    assert (queue.item("first").state, queue.item("second").state) == ("leased", "blocked")
    assert (process.communicate("\n", LIMIT)[0], process.returncode) == ("finished\n", 1)
    assert (beside.item("begun").state, beside.item("later").attempts) == ("done", 0)
    assert f"the function for item 'first' of queue {name!r} has timed out" in (tmp_path / "log").read_text()
    item = queue.wait_for_item("first", LIMIT)
    assert (item.state, item.attempts) == ("dead", 1) and "timed out" not in item.reason


def test_process_ends_although_its_output_is_blocked(launch: Callable[[str], subprocess.Popen[str]]) -> None:
    program = """
majorityd._process.FLUSH_TIMEOUT = 0.1
client.worker(name, timeout=0.5)(lambda item: print("x" * 10**7)).run(drain=True)
"""
    assert launch(program).wait(LIMIT) == 1


def test_second_interrupt_returns_no_item_of_a_running_thread(
    queue: majorityd.Queue, launch: Callable[[str], subprocess.Popen[str]]
) -> None:
    program = """
majorityd._work.TIMEOUT_GRACE = 9999

@client.worker(name, timeout=0.5, ttl=6)
def work(item):
    print("begun", flush=True)
    item.stopping.wait()
    print("stopping", flush=True)
    item.lost.wait()
    for _ in range(2):
        before = item._until
        while item._until == before:
            time.sleep(0.01)
    print("extended", flush=True)
    input()

work.run()
"""
    process = launch(program)
    for line in "begun", "stopping":
        assert read_line(process) == line
        process.send_signal(signal.SIGINT)
    assert read_line(process) == "extended" and queue.item("first").state == "leased"
    process.communicate("\n", LIMIT)
    assert_times_out(queue)


@pytest.mark.xfail(strict=True, reason="a known fault: the worker does not see threads that a job has started")
def test_coroutine_keeps_its_item_while_its_thread_runs(daemon: Daemon, queue: majorityd.Queue, name: str) -> None:
    release = threading.Event()

    async def main() -> None:
        @majorityd.aio.connect(daemon.address).worker(name, timeout=0.5, ttl=TTL)
        async def work(item: majorityd.aio.Item) -> None:
            work.stop()
            seen.set_result(item)
            await asyncio.to_thread(release.wait)

        seen = asyncio.Future[majorityd.aio.Item]()
        running = asyncio.create_task(work.run())
        try:
            await asyncio.to_thread(assert_is_kept, queue, await seen)
        finally:
            release.set()
            await running

    asyncio.run(main())
