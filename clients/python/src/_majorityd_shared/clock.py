"""The clock for leases, which a time service can't slow down.

chrony corrects the time by changing the speed of CLOCK_BOOTTIME and of all timers: by up to a twelfth by default, and a
tenth at most. A holder would then rely on a lease of 30 s for 32.7 s. CLOCK_MONOTONIC_RAW is never slewed, but it
stands still while the machine sleeps. So this clock follows whichever of the two is faster at the moment.
"""

from __future__ import annotations

import time
from collections.abc import Callable

# A timer runs at no less than this part of the real speed.
TIMER_SPEED_MIN = 0.9


class FastClock:
    """Has no lock, because signal handlers and forked processes read it, too."""

    def __init__(self) -> None:
        self._boot, self._raw = _reader("CLOCK_BOOTTIME"), _reader("CLOCK_MONOTONIC_RAW")
        # The sums of what the boot clock has lost and gained against the raw clock.
        self._lost = self._gained = 0.0

    def now(self) -> float:
        """Seconds of a clock that never goes back, and that also runs while the machine sleeps."""
        # The sums must be older than the readings.
        lost, gained = self._lost, self._gained
        # When the boot clock was read, the raw clock was between `before` and `after`. Only a difference beyond that
        # range counts. Otherwise the time between the reads would add up in both sums.
        before, boot, after = self._raw(), self._boot(), self._raw()
        lost, gained = before + gained - boot, boot + lost - after
        if lost > self._lost:
            self._lost = lost
        if gained > self._gained:
            self._gained = gained
        return boot + self._lost


def _reader(name: str) -> Callable[[], float]:
    """Only Linux has both clocks. The monotonic clock of other systems may stand still during sleep."""
    try:
        clock = getattr(time, name)
        time.clock_gettime(clock)
    except (AttributeError, OSError):
        return lambda: time.monotonic()
    return lambda: time.clock_gettime(clock)


now = FastClock().now
# The clock of timers. Unlike `time.monotonic`, it goes on under freezegun.
monotonic = _reader("CLOCK_MONOTONIC")
