"""The ack or nack for each way in which a worker's function can end."""

from __future__ import annotations

import asyncio
import builtins
import itertools
import sys
import traceback
from collections.abc import Iterable
from types import FrameType, TracebackType
from typing import Any

from majorityd._arguments import number
from majorityd._functions import WrappedError
from majorityd._lease import describe, log
from majorityd._leased import BaseItem, Command, consumer_name, nack_of
from majorityd._proto import queue_pb2
from majorityd.errors import Fail, Retry

# The longest delay of a nack.
DELAY_MAX = 7 * 86_400.0
# An item has no room for more exceptions of a chain or a group.
EXCEPTIONS_MAX = 16


def ended(item: BaseItem[Any], working: asyncio.Future[Any], details: bool) -> Command:
    """The ack of an item whose function has ended, or the nack if it has raised an exception."""
    error = asyncio.CancelledError("cancelled") if working.cancelled() else working.exception()
    if isinstance(error, WrappedError):
        error = error.__cause__ or error
    if error is None:
        return item._lease
    item._error = error
    if details:
        trace = "".join(traceback.format_exception(type(error), error, _from_function(error.__traceback__)))
    else:
        trace = _without_messages(error)
    if isinstance(error, Retry) and not _related(error):
        return _retried(item, error, trace)
    if not details:
        trace += f"The messages are in the log of the worker {consumer_name()}. details=True also stores them here.\n"
    if isinstance(error, Retry):
        log.warning("%s asks for a retry in attempt %d", item, item.attempt, exc_info=error)
        return _retried(item, error, trace)
    if isinstance(error, Fail):
        # `log_death` logs it.
        return nack_of(item, str(error), dead=True, details=trace)
    log.error("%s failed in attempt %d", item, item.attempt, exc_info=error)
    return nack_of(item, describe(error) if details else type(error).__name__, details=trace)


def stopped(item: BaseItem[Any]) -> queue_pb2.ItemNack:
    return nack_of(item, "the worker was stopped", delay=0, without_attempt=True)


def timed_out(item: BaseItem[Any], working: asyncio.Future[Any], timeout: float, details: bool) -> queue_pb2.ItemNack:
    """Says where the function is now."""
    frames = []
    if isinstance(working, asyncio.Task):
        awaited: Any = working.get_coro()
        while frame := getattr(awaited, "cr_frame", None):
            frames.append((frame, frame.f_lineno))
            awaited = awaited.cr_await
    elif frame := sys._current_frames().get(item._thread or 0):
        frames = list(traceback.walk_stack(frame))[::-1]
    frames = list(itertools.dropwhile(lambda it: _is_worker(it[0]), frames))
    reason, title = f"timed out after {timeout:g} s", "Stack at the time limit (most recent call last):\n"
    with_source = title + "".join(traceback.StackSummary.extract(iter(frames)).format())
    log.error("%s %s in attempt %d. %s", item, reason, item.attempt, with_source.rstrip())
    return nack_of(item, reason, details=with_source if details else title + _places(frames))


def _retried(item: BaseItem[Any], retry: Retry, trace: str) -> queue_pb2.ItemNack:
    return nack_of(item, str(retry), _allowed_delay(item, retry.delay), retry.without_attempt, details=trace)


def _without_messages(error: BaseException) -> str:
    """The classes and frames of an exception and of those behind it. It comes last, because an item keeps the end.

    `traceback` would add messages, notes, source code and the text of a SyntaxError. Each of them can have a secret.
    """
    found = [(error, type(error).__name__)]
    for one, _ in found:
        for other, role in _related(one):
            if len(found) < EXCEPTIONS_MAX and not any(other is known for known, _ in found):
                found.append((other, f"{type(other).__name__} ({role} of {type(one).__name__})"))
    text = ""
    for one, name in reversed(found):
        places = _places(traceback.walk_tb(_from_function(one.__traceback__)))
        text += f"Traceback (most recent call last):\n{places}{name}\n" if places else f"{name}\n"
    return text


def _related(error: BaseException) -> list[tuple[BaseException, str]]:
    """The other exceptions that the traceback of this one shows."""
    related = []
    if error.__cause__ is not None:
        related.append((error.__cause__, "cause"))
    elif error.__context__ is not None and not error.__suppress_context__:
        related.append((error.__context__, "context"))
    if sys.version_info >= (3, 11) and isinstance(error, builtins.BaseExceptionGroup):
        related += [(member, "member") for member in error.exceptions]
    return related


def _places(frames: Iterable[tuple[FrameType, int]]) -> str:
    return "".join(f'  File "{it.f_code.co_filename}", line {line}, in {it.f_code.co_name}\n' for it, line in frames)


def _from_function(trace: TracebackType | None) -> TracebackType | None:
    while trace is not None and _is_worker(trace.tb_frame):
        trace = trace.tb_next
    return trace


def _is_worker(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).partition(".")[0] in ("majorityd", "threading", "concurrent")


def _allowed_delay(item: BaseItem[Any], delay: float | None) -> float | None:
    """The nearest delay that daemons accept."""
    if delay is None:
        return None
    delay = number("delay", delay)
    if delay > DELAY_MAX:
        log.warning("%s comes again after 7 days, the longest delay, instead of %s s", item, delay)
    return min(max(delay, 0), DELAY_MAX)
