"""Signals: SIGTERM must not end the process before locks are released and items returned.

Only default handlers are replaced, only by the main thread, and only for a while. A program with handlers of its own
keeps them: it calls `stop`, or raises an exception in the main thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from types import FrameType

DEFAULTS = (signal.SIG_DFL, signal.default_int_handler)
Handler = Callable[[int, FrameType | None], object] | int | signal.Handlers | None

# The handlers that were replaced at some time.
_defaults: dict[signal.Signals, Handler] = {}


def _replaceable(numbers: tuple[signal.Signals, ...]) -> dict[signal.Signals, Handler]:
    """The current handlers of these signals that are defaults, or come from a surrounding block."""
    if threading.current_thread() is not threading.main_thread():
        return {}
    handlers = {number: signal.getsignal(number) for number in numbers}
    _defaults.update({number: old for number, old in handlers.items() if old in DEFAULTS})
    return {n: old for n, old in handlers.items() if old in DEFAULTS or getattr(old, "__module__", "") == __name__}


@contextmanager
def handled(handler: Callable[[], object], *numbers: signal.Signals) -> Iterator[None]:
    """Calls `handler` at the first of these signals. After that, they work as before."""
    replaced = _replaceable(numbers)

    def restore() -> None:
        # The garbage collector may end an abandoned loop over `Client.lead` in another thread.
        if threading.current_thread() is threading.main_thread():
            for number, old in replaced.items():
                if signal.getsignal(number) is handle:
                    signal.signal(number, old)

    def handle(_number: int, _frame: FrameType | None) -> None:
        restore()
        handler()

    for number in replaced:
        signal.signal(number, handle)
    try:
        yield
    finally:
        restore()


@dataclass(eq=False)
class _Block:
    """A block of code on an event loop that handles signals."""

    loop: asyncio.AbstractEventLoop
    handler: Callable[[], object]
    numbers: set[signal.Signals]
    is_terminated = False

    def end(self) -> None:
        if self in _blocks:
            _blocks.remove(self)
            for number in self.numbers - _numbers(self.loop):
                self.loop.remove_signal_handler(number)


_blocks: list[_Block] = []
# The blocks around the present code, also those in tasks that have started the present one.
_around: ContextVar[tuple[_Block, ...]] = ContextVar("majorityd blocks", default=())
# Tasks that release the lock of a task that has ended. asyncio.run may be ending, and an exit would abandon them.
last_releases: weakref.WeakSet[asyncio.Task[None]] = weakref.WeakSet()


def _numbers(loop: asyncio.AbstractEventLoop) -> set[signal.Signals]:
    """The signals that blocks on this loop handle."""
    return {number for block in _blocks if block.loop is loop for number in block.numbers}


def _handle(loop: asyncio.AbstractEventLoop, number: signal.Signals) -> None:
    """Stops the workers. Without any, ends the program, so that its blocks end in order."""
    blocks = [block for block in _blocks if block.loop is loop and number in block.numbers]
    chosen = [block for block in blocks if block.handler is not exit_at_sigterm] or blocks
    for block in chosen:
        block.end()
        block.is_terminated = number == signal.SIGTERM
    for handler in dict.fromkeys(block.handler for block in chosen):
        releases = [task for task in asyncio.all_tasks(loop) if task in last_releases]
        if handler is exit_at_sigterm and releases:
            asyncio.gather(*releases, return_exceptions=True).add_done_callback(lambda _: exit_at_sigterm())
        else:
            handler()


@contextmanager
def handled_by_loop(handler: Callable[[], object], *numbers: signal.Signals) -> Iterator[None]:
    """The same on an event loop in the main thread. `handler` runs between two steps of the loop."""
    loop = asyncio.get_running_loop()
    # The loop can only restore defaults.
    free = {number for number, old in _replaceable(numbers).items() if old in DEFAULTS}
    shared = _numbers(loop)
    around = tuple(block for block in _around.get() if block in _blocks)
    block = _Block(loop, handler, (free | shared) & set(numbers))
    with contextlib.suppress(NotImplementedError):  # Windows
        for number in free - shared:
            loop.add_signal_handler(number, _handle, loop, number)
        _blocks.append(block)
    _around.set((*around, block))
    try:
        yield
    finally:
        block.end()
        _around.set(around)
        others = [other for other in _blocks if other.loop is loop and other not in around]
        if block.is_terminated and others and all(other.handler is exit_at_sigterm for other in others):
            # The last worker has stopped. Other tasks hold locks, and nothing else tells them to end.
            loop.call_soon(_handle, loop, signal.SIGTERM)


def _after_fork() -> None:
    """A new process has nothing to release, and other code expects that SIGTERM ends it."""
    by_loop = {number for block in _blocks for number in block.numbers}
    if by_loop:
        # Otherwise, signals of this process would reach the event loop of its parent.
        signal.set_wakeup_fd(-1)
    for number, default in _defaults.items():
        if number in by_loop or getattr(signal.getsignal(number), "__module__", "") == __name__:
            signal.signal(number, default)
    _blocks.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def exit_at_sigterm() -> None:
    """Ends the main thread like Ctrl-C does, so that its blocks end in order."""
    sys.exit(128 + signal.SIGTERM)
