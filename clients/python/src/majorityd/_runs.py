"""Runs the workers of several queues together: until they are stopped, or until their queues are drained."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Any

from majorityd._queue import Queue
from majorityd._work import Work
from majorityd.errors import Error, NotDrained, NotFound, is_temporary

# Seconds between two looks at workers that drain their queues.
DRAIN_INTERVAL = 0.05
# Daemons postpone a suspect for up to its TTL. That is at most this by default.
POSTPONED_MAX = 300.0


async def run_all(works: Sequence[Work[Any]], drain: bool, is_signalled: Callable[[], bool]) -> None:
    """If one of them fails, the others finish their items."""
    if not works:
        raise RuntimeError("this client has no workers; make one with `client.worker`")
    for work in works:
        work.unfinished = set() if drain else None
    tasks = [asyncio.create_task(work.run()) for work in works]
    draining = asyncio.create_task(_stop_when_drained(works)) if drain else None
    try:
        await asyncio.gather(*tasks)
        if draining is not None and draining.done():
            draining.result()
    finally:
        if draining is not None:
            draining.cancel()
        for work, task in zip(works, tasks, strict=True):
            if not task.done():
                work.stop()
        await asyncio.wait(tasks)
    if drain:
        await _check_drained(works, is_signalled())


async def _check_drained(works: Sequence[Work[Any]], is_signalled: bool) -> None:
    """Asks the queues, because another worker or an operator may have dealt with a failed item."""
    failed: dict[tuple[str, str], str] = {}
    for work in works:
        for id in sorted(work.unfinished or ()):
            with contextlib.suppress(NotFound):
                if (state := (await Queue(work._daemons, work._queue).item(id)).state) != "done":
                    failed[work._queue, id] = state
    dead = list(failed.values()).count("dead")
    counts = {"dead": str(dead), "waiting": str(len(failed) - dead)}
    if is_signalled:
        raise NotDrained("a signal has stopped the workers before they had drained their queues", metadata=counts)
    if failed:
        queue, id = next(iter(failed))
        problem = f"jobs have failed: {dead} dead, {len(failed) - dead} waiting for a retry"
        raise NotDrained(f"{problem}. One is item {id!r} of queue {queue!r}", metadata=counts)


async def _stop_when_drained(works: Sequence[Work[Any]]) -> None:
    """An item that is on its way here is neither ready nor at work. So a second pass follows, without streams."""
    try:
        quiet_passes = 0
        while quiet_passes < 2:
            await asyncio.sleep(DRAIN_INTERVAL)
            running = [work for work in works if work.loop]
            if all(work.is_idle for work in running):
                quiet_passes = quiet_passes + 1 if await _is_quiet(running) else 0
                for work in running:
                    work.suspend(quiet_passes > 0)
    finally:
        for work in works:
            if work.loop:
                work.stop()


async def _is_quiet(works: Sequence[Work[Any]]) -> bool:
    """An ack in one queue may put an item into another, so nothing may arrive during the whole pass."""
    before = [work.received for work in works]
    for work in works:
        try:
            if await _can_more_come(Queue(work._daemons, work._queue)):
                return False
        except NotFound:
            pass
        except Error as error:
            if not is_temporary(error):
                raise
            return False
    return before == [work.received for work in works]


async def _can_more_come(queue: Queue) -> bool:
    """Whether an item is ready, a postponed suspect, or blocked in a group that waits for no delay."""
    counts = await queue.counts()
    if counts.delayed and not counts.ready and await _has_postponed(queue):
        return True
    if counts.ready or not counts.blocked or not counts.delayed:
        return counts.ready + counts.blocked > 0
    delayed = {item.group async for item in queue.items("delayed")}
    async with contextlib.aclosing(queue.items("blocked")) as blocked:
        async for item in blocked:
            if item.group not in delayed:
                return True
    return False


async def _has_postponed(queue: Queue) -> bool:
    # Those that are due first come first.
    async with contextlib.aclosing(queue.items("delayed")) as delayed:
        async for item in delayed:
            if (item.remaining or 0) > POSTPONED_MAX:
                break
            if item.expired_leases >= 2:
                return True
    return False
