"""Raises an exception in the thread of a job that has timed out.

CPython raises it where the thread next runs Python code, so a call that blocks in C has to return first.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from types import FrameType

from majorityd._loop import is_waiting

# These modules take locks that the event loop needs, too, and an exception can leave one held. Their functions with
# these names block inside a `try`, and a job may spend all of its time in them.
LOCKING_MODULES = ("logging", "threading")
BLOCKING_FUNCTIONS = ("emit", "flush", "join", "wait", "_wait_for_tstate_lock")


class JobTimeout(BaseException):
    """The job has run for longer than its worker's `timeout`. `except Exception` does not catch this."""


class Interruptible:
    """One call of a function, in which another thread may raise JobTimeout once."""

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._guard = threading.Lock()
        # Only set while the function runs.
        self._thread: int | None = None

    def run(self) -> None:
        """JobTimeout is raised in here or never, also if the function ends at the same moment."""
        try:
            self._thread = threading.get_ident()
            self._function()
        finally:
            with self._guard:
                self._thread = None
            _raise_pending()

    def interrupt(self) -> bool:
        """Returns False if this is a bad moment. After True, it must not be called again."""
        try:
            import ctypes

            raise_in = ctypes.pythonapi.PyThreadState_SetAsyncExc
        except (ImportError, AttributeError):
            # This interpreter can't do it, so the job ends by itself or with its process.
            return True
        with self._guard:
            if self._thread is None:
                return False
            arguments = ctypes.c_ulong(self._thread), ctypes.py_object(JobTimeout)
            # The thread stands still while this one has the GIL. So nothing that releases it may come before the call.
            if not _is_safe(sys._current_frames()[self._thread]):
                return False
            raise_in(*arguments)
            return True


def _raise_pending() -> None:
    """The interpreter raises a pending exception when it enters a function."""


def _is_safe(innermost: FrameType) -> bool:
    """Whether an exception here leaves this client intact. At the start of `Lock.__exit__`, it would keep the lock."""
    if is_waiting(innermost):
        return True
    if _package(innermost) in LOCKING_MODULES and innermost.f_code.co_name not in BLOCKING_FUNCTIONS:
        return False
    frame = innermost
    while _package(frame) in sys.stdlib_module_names and frame.f_back is not None:
        frame = frame.f_back
    return _package(frame) not in ("majorityd", "_majorityd_shared")


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]
