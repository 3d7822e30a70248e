"""Threads and locks that work in spite of gevent and of forks.

gevent turns threads into greenlets, which stand still while a task computes. That task would lose its lease.
"""

from __future__ import annotations

import _thread
import contextlib
import importlib
import os
import sys
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from majorityd_celery._errors import log

Value = TypeVar("Value")

#: gevent leaves this class alone. It is reentrant, because Celery cancels consumers in a signal handler. Code that
#: holds such a lock must neither wait nor log.
Lock = _thread.RLock


def _original(module: str, name: str) -> Any:
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original(module, name)
    return getattr(importlib.import_module(module), name)


sleep: Callable[[float], None] = _original("time", "sleep")


def start_thread(function: Callable[[], None]) -> None:
    """The process does not wait for this thread."""

    def run() -> None:
        try:
            function()
        except Exception:
            log.exception("a thread of the transport has failed; please report this")
        # gevent gives each thread that uses a socket an event loop, with files of its own.
        if (hubs := sys.modules.get("gevent._hub_local")) and (hub := hubs.get_hub_if_exists()):
            hub.destroy(destroy_loop=True)

    _original("_thread", "start_new_thread")(run, ())


class Alarm:
    """Wakes one thread. If that is not waiting, its next wait ends at once."""

    def __init__(self) -> None:
        self._silence = _original("_thread", "allocate_lock")()

    def ring(self) -> None:
        with contextlib.suppress(RuntimeError):
            self._silence.release()

    def wait(self, seconds: float | None = None) -> None:
        self._silence.acquire(timeout=-1 if seconds is None else max(seconds, 0))


class PerProcess(Generic[Value]):
    """A value that is made at its first use. A forked child gets its own, and so never touches its parent's leases.

    This compares process ids, because servers such as uWSGI fork without running Python's hooks.
    """

    def __init__(self, make: Callable[[], Value]) -> None:
        self._make = make
        self._by_pid: dict[int, Value] = {}

    def existing(self) -> Value | None:
        return self._by_pid.get(os.getpid())

    def get(self) -> Value:
        pid = os.getpid()
        if (value := self._by_pid.get(pid)) is None:
            # If two threads get here, both use the value of the first.
            value = self._by_pid.setdefault(pid, self._make())
            self._by_pid = {pid: value}
        return value
