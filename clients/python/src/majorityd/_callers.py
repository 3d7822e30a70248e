"""Numbered request ids: see docs/reference/keys.md in the repository.

A key remembers the latest request of each of 128 callers. So the fewer callers a process uses, the longer a key can
repeat a lost answer. All clients and threads of the process share them, and a pickled client takes none along.
"""

from __future__ import annotations

import collections
import contextlib
import os
import time
from collections.abc import Iterator

from majorityd.errors import Error, OutcomeUnknown

NUMBER_MAX = 2**52 - 1
# A key remembers no more callers than this.
IDLE_MAX = 128
# A caller is dropped if its number is this many microseconds away from the clock. Otherwise it would stay in the future
# after a wrong date, and processes that are restored from one snapshot would share it.
DISTANCE_MAX = 60_000_000

# A stack of the callers without a call, each with its last number. `pop` and `append` are atomic.
_idle: collections.deque[tuple[str, int]] = collections.deque(maxlen=IDLE_MAX)

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_idle.clear)


@contextlib.contextmanager
def request_id() -> Iterator[str]:
    """The id for all attempts of one call.

    A caller has one call at a time. A call that is cancelled or ends as unknown may still run, so its caller ends.
    """
    caller, number = _take()
    digits = f"{number:013x}"
    try:
        yield f"{digits[:8]}-{digits[8:12]}-8{digits[12]}6d-a10c-e1{caller}"
    except Error as error:
        if not isinstance(error, OutcomeUnknown):
            _idle.append((caller, number))
        raise
    _idle.append((caller, number))


def _take() -> tuple[str, int]:
    """A caller and its next number."""
    clock = time.time_ns() // 1_000
    if not 1 <= clock <= NUMBER_MAX:
        # The highest number would make the repeats of other clients unknown.
        clock = 1
    with contextlib.suppress(IndexError):
        caller, last = _idle.pop()
        if last < NUMBER_MAX and abs(clock - last) < DISTANCE_MAX:
            return caller, max(last + 1, clock)
    return os.urandom(5).hex(), clock
