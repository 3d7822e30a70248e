"""The ack or nack for each way in which a worker's function can end."""

from __future__ import annotations

import asyncio
import itertools
import sys
import traceback
from types import FrameType, TracebackType
from typing import Any

from majorityd._arguments import number
from majorityd._lease import describe, log
from majorityd._leased import BaseItem, Command, nack_of
from majorityd._proto import queue_pb2
from majorityd.errors import Fail, Retry

# The longest delay of a nack.
DELAY_MAX = 7 * 86_400.0


def ended(item: BaseItem[Any], working: asyncio.Future[Any]) -> Command:
    """The ack of an item whose function has ended, or the nack if it has raised an exception."""
    error = asyncio.CancelledError("cancelled") if working.cancelled() else working.exception()
    if error is None:
        return item._lease
    item._error = error
    details = "".join(traceback.format_exception(type(error), error, _from_function(error.__traceback__)))
    if isinstance(error, Retry):
        return nack_of(item, str(error), _allowed_delay(item, error.delay), error.without_attempt, details=details)
    if isinstance(error, Fail):
        return nack_of(item, str(error), dead=True, details=details)
    log.error("%s failed in attempt %d", item, item.attempt, exc_info=error)
    return nack_of(item, describe(error), details=details)


def stopped(item: BaseItem[Any]) -> queue_pb2.ItemNack:
    return nack_of(item, "the worker was stopped", delay=0, without_attempt=True)


def timed_out(item: BaseItem[Any], working: asyncio.Future[Any], timeout: float) -> queue_pb2.ItemNack:
    """Says where the function is now."""
    frames = []
    if isinstance(working, asyncio.Task):
        awaited: Any = working.get_coro()
        while frame := getattr(awaited, "cr_frame", None):
            frames.append((frame, frame.f_lineno))
            awaited = awaited.cr_await
    elif frame := sys._current_frames().get(item._thread or 0):
        frames = list(traceback.walk_stack(frame))[::-1]
    stack = traceback.StackSummary.extract(itertools.dropwhile(lambda it: _is_worker(it[0]), frames))
    details = "".join(["Stack at the time limit (most recent call last):\n", *stack.format()])
    return nack_of(item, f"timed out after {timeout:g} s", details=details)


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
