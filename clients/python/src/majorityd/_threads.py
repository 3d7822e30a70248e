"""The threads in which a worker without asyncio calls its function."""

from __future__ import annotations

import asyncio
import contextvars
import queue
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

NAME = "majorityd-worker"


class _Call(asyncio.Future[None]):
    def cancel(self, msg: Any = None) -> bool:
        """A thread can't be cancelled."""
        return False


class Threads:
    """They are used again, so functions can keep connections in them.

    `close` and the end of the process wait for them, unless they `may_hang`. ThreadPoolExecutor always waits.
    """

    def __init__(self, count: int, may_hang: bool) -> None:
        self._pool, self._may_hang = ThreadPoolExecutor(count, thread_name_prefix=NAME), may_hang
        self._calls: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)

    def call(self, function: Callable[[], None]) -> asyncio.Future[None]:
        """Calls it with a copy of the present context."""
        result, context = _Call(), contextvars.copy_context()

        def run() -> None:
            ending: tuple[Any, ...] = (result.set_result, None)
            try:
                context.run(function)
            except BaseException as error:
                ending = (result.set_exception, error)
            self._idle.release()
            result.get_loop().call_soon_threadsafe(*ending)

        has_thread = self._idle.acquire(blocking=False)
        if not self._may_hang:
            self._pool.submit(run)
            return result
        if not has_thread:
            threading.Thread(target=self._serve, name=NAME, daemon=True).start()
        self._calls.put(run)
        return result

    def close(self) -> None:
        self._calls.put(None)
        self._pool.shutdown()

    def _serve(self) -> None:
        while call := self._calls.get():
            call()
        self._calls.put(None)
