"""The threads in which a worker without asyncio calls its function."""

from __future__ import annotations

import asyncio
import atexit
import collections
import contextlib
import contextvars
import os
import queue
import threading
from collections.abc import Callable
from typing import Any

from majorityd._functions import NotRunError
from majorityd._interrupts import Interruptible
from majorityd._lease import log

NAME = "majorityd-worker"
# Seconds between two attempts to interrupt a function.
INTERRUPT_INTERVAL = 0.01


class Call(asyncio.Future[None]):
    """It is done when its function has ended."""

    def __init__(self, function: Callable[[], None]) -> None:
        super().__init__()
        self.function = Interruptible(function)

    def cancel(self, msg: Any = None) -> bool:
        """A thread can't be cancelled."""
        return False

    def interrupt(self) -> None:
        """Raises JobTimeout in the function, as soon as that is safe."""
        if not self.done() and not self.function.interrupt():
            self.get_loop().call_later(INTERRUPT_INTERVAL, self.interrupt)


class Threads:
    """They are used again, so functions can keep connections in them.

    `close` and the end of the process wait for them. ThreadPoolExecutor needs more processor time for each call.
    """

    def __init__(self) -> None:
        self._threads: list[threading.Thread] = []
        self._calls: queue.SimpleQueue[tuple[Call, contextvars.Context] | None] = queue.SimpleQueue()
        # No call may follow the None that ends the threads.
        self._closing, self._is_closed = threading.Lock(), False
        # The calls that have ended, with their exceptions. One wake-up of the event loop is for all of them.
        self._ended: collections.deque[tuple[Call, BaseException | None]] = collections.deque()
        self._is_woken = False
        # The calls whose futures are not done.
        self._busy = 0
        self._has_warned = False
        _awaited.add(self)

    def call(self, function: Callable[[], None]) -> Call:
        """Calls it at once, with a copy of the present context. Only for one event loop."""
        result = Call(function)
        with self._closing:
            if self._is_closed:
                result.set_exception(NotRunError("the worker's threads have ended, because the process is ending"))
            elif self._busy >= len(self._threads) and (error := self._add_thread()) and not self._threads:
                result.set_exception(NotRunError(f"the worker can't start a thread: {error}"))
            else:
                self._busy += 1
                self._calls.put((result, contextvars.copy_context()))
        return result

    def _add_thread(self) -> RuntimeError | None:
        thread = threading.Thread(target=self._serve, name=f"{NAME}_{len(self._threads)}", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:
            if self._threads and not self._has_warned:
                self._has_warned = True
                log.warning("%s, so items wait for one of the worker's %d threads", error, len(self._threads))
            return error
        self._threads.append(thread)
        return None

    def close(self) -> None:
        with self._closing:
            self._is_closed = True
            self._calls.put(None)
        for thread in self._threads:
            thread.join()
        _awaited.discard(self)

    def _serve(self) -> None:
        while call := self._calls.get():
            self._run(*call)
            # An idle thread must not keep its last item.
            del call
        self._calls.put(None)

    def _run(self, result: Call, context: contextvars.Context) -> None:
        try:
            context.run(result.function.run)
        except BaseException as error:
            self._ended.append((result, error))
        else:
            self._ended.append((result, None))
        if not self._is_woken:
            self._is_woken = True
            result.get_loop().call_soon_threadsafe(self._report)

    def _report(self) -> None:
        # First the flag: a thread that still finds it set has appended before, so the loop below sees its call.
        self._is_woken = False
        while self._ended:
            result, error = self._ended.popleft()
            self._busy -= 1
            if error is None:
                result.set_result(None)
            else:
                result.set_exception(error)


# Those that the end of the process waits for.
_awaited: set[Threads] = set()


def _at_exit() -> None:
    for threads in list(_awaited):
        threads.close()


# This is what ThreadPoolExecutor uses. It comes before the program's `atexit` handlers, which may close what the
# functions need. It fails if the main thread has ended already.
with contextlib.suppress(RuntimeError):
    getattr(threading, "_register_atexit", atexit.register)(_at_exit)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_awaited.clear)
