"""Runs coroutines for callers without asyncio: on one event loop, in a background thread of the process.

So locks are extended while the caller's threads compute or sleep.
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import functools
import os
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from types import FrameType
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from _majorityd_shared import clock
from majorityd import _process

Inner = TypeVar("Inner")
Params = ParamSpec("Params")
Result = TypeVar("Result")

THREAD = "majorityd"
# How long the end of the process waits for locks to be released.
EXIT_TIMEOUT = 10.0
# How long a signal may be overlooked.
SIGNAL_DELAY = 0.5


class _Loop(asyncio.SelectorEventLoop):
    """Its timers run while a test has frozen the time."""

    def time(self) -> float:
        return clock.monotonic()


class Background:
    """An event loop in a thread of its own."""

    def __init__(self, name: str = THREAD) -> None:
        self.loop = _Loop()
        self._thread = threading.Thread(target=self.loop.run_forever, name=name, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Cancels all tasks. Those that hold locks release them."""

        async def cancel_all() -> None:
            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            if tasks:
                await asyncio.wait(tasks)

        ended = asyncio.run_coroutine_threadsafe(cancel_all(), self.loop)
        concurrent.futures.wait([ended], timeout=EXIT_TIMEOUT)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(1)


_background: Background | None = None
# A signal handler may need the loop while its thread starts it.
_starting = threading.RLock()
_is_exiting = False
# Runs the caller's functions that may hang.
_function_loop: Background | None = None


def _after_fork() -> None:
    """Only the thread that forks exists in the new process."""
    global _background, _function_loop, _starting
    _background, _function_loop, _starting = None, None, threading.RLock()


def _at_exit() -> None:
    global _is_exiting
    if _background is not None:
        _background.stop()
    _is_exiting = True


def _has_ended() -> bool:
    """Whether the loop has ended for good, or belongs to the parent process."""
    return _is_exiting or _process.is_forked()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
atexit.register(_at_exit)


def loop() -> asyncio.AbstractEventLoop:
    global _background
    if _is_exiting:
        raise RuntimeError("the interpreter is shutting down")
    _process.prepare(in_background=True)
    with _starting:
        if _background is None:
            _background = Background()
        return _background.loop


def _wait(outcome: concurrent.futures.Future[Result]) -> Result:
    # The caller may be interrupted here. `concurrent.futures.wait` could then keep a lock that the event loop needs.
    pending = threading.Lock()
    pending.acquire()
    outcome.add_done_callback(lambda _: pending.release())
    # A signal that arrives just before a thread begins to wait does not wake it. So look for signals again.
    while not pending.acquire(timeout=SIGNAL_DELAY):
        pass
    return outcome.result()


def is_waiting(frame: FrameType) -> bool:
    """Whether a thread with this innermost frame waits in `run`, which cancels its call after any exception."""
    caller = frame.f_back
    return frame.f_code is _wait.__code__ and caller is not None and caller.f_code is run.__code__


def run(coroutine: Coroutine[Any, Any, Result]) -> Result:
    """Waits for the result. If the caller is interrupted, by Ctrl-C for example, the coroutine is cancelled."""
    outcome: concurrent.futures.Future[Result] = concurrent.futures.Future()
    tasks: list[asyncio.Task[None]] = []

    async def work() -> None:
        try:
            outcome.set_result(await coroutine)
        except BaseException as error:
            outcome.set_exception(error)

    def start() -> None:
        tasks.append(asyncio.create_task(work()))
        # If the task is cancelled before its first step, nothing else ends the coroutine.
        tasks[0].add_done_callback(lambda _: coroutine.close())

    def cancel() -> None:
        if tasks:
            tasks[0].cancel()
        else:
            coroutine.close()

    try:
        loop().call_soon_threadsafe(start)
        return _wait(outcome)
    except BaseException:
        # The interruption may come at any moment, also before this thread knows the task. The loop starts it first.
        if _background is None or _has_ended():
            coroutine.close()
        else:
            loop().call_soon_threadsafe(cancel)
        raise


async def in_thread(coroutine: Coroutine[Any, Any, Result]) -> Result:
    """Runs a function of the caller that may hang. The loop goes on, and notices when a lease has ended."""
    global _function_loop
    if _function_loop is None:
        _function_loop = Background(f"{THREAD}-functions")
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, _function_loop.loop))


def finish(coroutine: Coroutine[Any, Any, None]) -> None:
    """Ends something. If the caller is interrupted, that continues in the background."""
    if _background is None or _has_ended():
        return coroutine.close()
    ended = asyncio.run_coroutine_threadsafe(coroutine, loop())
    # The garbage collector may close an abandoned iterator in the loop's own thread, which must not wait for itself.
    if threading.current_thread().name != THREAD:
        _wait(ended)


def iterate(items: AsyncGenerator[Result, None]) -> Generator[Result, None, None]:
    # If the caller is interrupted, `next_item` may still be running when `close` is called.
    busy = asyncio.Lock()

    async def next_item() -> Result:
        async with busy:
            return await items.__anext__()

    async def close() -> None:
        async with busy:
            await items.aclose()

    try:
        while True:
            yield run(next_item())
    except StopAsyncIteration:
        return
    finally:
        finish(close())


class Blocking(Generic[Inner]):
    """The same object for callers without asyncio. `blocking` and `iterating` make its methods."""

    def __init__(self, inner: Inner) -> None:
        self._inner = inner

    def __repr__(self) -> str:
        return repr(self._inner)


def blocking(
    method: Callable[Concatenate[Inner, Params], Coroutine[Any, Any, Result]],
) -> Callable[Concatenate[Blocking[Inner], Params], Result]:
    @functools.wraps(method)
    def call(self: Blocking[Inner], /, *args: Params.args, **kwargs: Params.kwargs) -> Result:
        return run(method(self._inner, *args, **kwargs))

    return call


def iterating(
    method: Callable[Concatenate[Inner, Params], AsyncGenerator[Result, None]],
) -> Callable[Concatenate[Blocking[Inner], Params], Generator[Result, None, None]]:
    @functools.wraps(method)
    def call(self: Blocking[Inner], /, *args: Params.args, **kwargs: Params.kwargs) -> Generator[Result, None, None]:
        return iterate(method(self._inner, *args, **kwargs))

    return call
