"""This process: whether it can use gRPC, which needs real threads and does not survive a fork, and how to end it."""

from __future__ import annotations

import contextlib
import faulthandler
import logging
import os
import sys
from typing import NoReturn

# The exit code of a `majorityd` command that has failed. faulthandler uses the same.
EXIT_FAILURE = 1
# How long `abort` may take to flush logs and output.
FLUSH_TIMEOUT = 5.0

FORKED = (
    "the parent process had used majorityd before it forked, and gRPC does not work after that: make the first call "
    "after the fork (with `gunicorn --preload`, in the workers), or start processes with the method 'spawn' or "
    "'forkserver'"
)

_is_used = False
_has_forked = False


def _after_fork() -> None:
    global _has_forked
    _has_forked = _has_forked or _is_used


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def is_forked() -> bool:
    """Whether the parent process had used gRPC."""
    return _has_forked


def prepare(in_background: bool = False) -> None:
    """Has to be called before gRPC is used. Raises a RuntimeError if that can't work.

    `in_background` is for an event loop in a thread of its own.
    """
    global _is_used
    if _has_forked:
        raise RuntimeError(FORKED)
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    # What gevent puts in place of `select` works in the main thread only.
    needed = ("threading", "select") if in_background else ("threading",)
    if gevent is not None and any(map(gevent.is_module_patched, needed)):
        raise RuntimeError(_green("gevent"))
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        raise RuntimeError(_green("eventlet"))
    _is_used = True


def abort() -> NoReturn:
    """Ends the process from any thread. It runs no `atexit` handlers, because these may wait for a stuck thread."""
    try:
        # A stuck thread may hold the lock of a stream. This timer needs neither a lock nor a new Python thread.
        with contextlib.suppress(OSError, RuntimeError):
            faulthandler.dump_traceback_later(FLUSH_TIMEOUT, exit=True, file=os.open(os.devnull, os.O_WRONLY))
        logging.shutdown()
        sys.stderr.flush()
        sys.stdout.flush()
    finally:
        os._exit(EXIT_FAILURE)


def _green(library: str) -> str:
    return (
        f"{library} has replaced the threads of this process, and majorityd needs real ones: use workers with threads "
        "or processes, such as `gunicorn --worker-class gthread`"
    )
