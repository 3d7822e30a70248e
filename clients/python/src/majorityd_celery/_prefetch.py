"""The items of one channel, from their reservation to their ack. Decides how many each queue may reserve."""

from __future__ import annotations

import itertools
import math
import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from majorityd_celery import _native
from majorityd_celery._daemons import Json
from majorityd_celery._errors import Failure, Unavailable
from majorityd_celery._keeper import Keeper
from majorityd_celery._leases import Lease, Stage

# The most items that wait for the consumer's loop. A `Reserve` returns up to 128.
INBOX_MAX = 128
# For how many seconds a worker that has unstarted tasks puts off a small reservation, in favour of a larger one.
LINGER = 1.0
# Seconds until a suspect comes again that had to make way for another.
SUSPECT_DELAY = "1s"

_tags = itertools.count(1)


@dataclass(frozen=True)
class Order:
    count: int
    #: Whether the call waits for an item. Otherwise its places are kept free for it.
    waits: bool


@dataclass(eq=False)
class Source:
    """A queue that the channel consumes."""

    queue: str
    alarm: _native.Alarm = field(default_factory=_native.Alarm)
    order: Order | None = None
    #: Whether the last order was filled, and when.
    has_backlog: bool = False
    answered: float = 0
    is_cancelled: bool = False


@dataclass(eq=False)
class Delivery:
    #: Without the prefix.
    queue: str
    lease: Lease
    message: Json
    is_revoked: bool = False
    #: Not the lease's id, which is a secret: Celery logs delivery tags.
    tag: int = field(default_factory=lambda: next(_tags))


class Prefetch:
    def __init__(self, keeper: Keeper, on_delivery: Callable[[], None]) -> None:
        self.keeper, self._lock, self._on_delivery = keeper, keeper.lock, on_delivery
        #: Set at once by a worker's shutdown, even in a signal handler. No further work begins.
        self.is_stopping = False
        self._limit = 0
        # In the order in which they get free places. A cancelled one stays until its last call has ended.
        self._sources: list[Source] = []
        self._inbox: deque[Delivery] = deque()
        self._held: dict[Lease, Delivery] = {}
        self._by_tag: dict[int, Lease] = {}
        self._problem: Failure | None = None

    # ----------------------------------------------------------------------------
    # For the channel

    def set_limit(self, count: int) -> None:
        with self._lock:
            self._limit = count
            self._plan()

    def next_delivery(self) -> Delivery | None:
        """Raises the error that should end the consumer's loop."""
        with self._lock:
            problem, self._problem = self._problem, None
            if problem:
                raise problem
            while self._inbox:
                delivery = self._inbox.popleft()
                if self.begin(delivery.lease):
                    return delivery
            return None

    def waiting(self) -> int:
        return len(self._inbox)

    def begin(self, lease: Lease) -> bool:
        """Whether the work may begin. If not, the item goes back."""
        with self._lock:
            if lease.stage is not Stage.WAITING:
                return lease.stage is Stage.RUNNING
            if self.is_stopping or lease.time_to_stop() <= 0:
                self.keeper.give_back(lease)
                return False
            lease.stage = Stage.RUNNING
            self._plan()
            return True

    def defer(self, lease: Lease, is_dropped: Callable[[], bool]) -> None:
        """A Celery worker has got the item, and asks again before it begins."""
        with self._lock:
            lease.is_dropped = is_dropped
            if lease.stage is Stage.RUNNING:
                lease.stage = Stage.WAITING

    def lease(self, tag: int) -> Lease | None:
        return self._by_tag.get(tag)

    def delivered(self, up_to: float = math.inf) -> list[Lease]:
        with self._lock:
            return [lease for tag, lease in self._by_tag.items() if tag <= up_to and lease.stage is Stage.RUNNING]

    def cancel(self, queue: str | None = None) -> None:
        """Stops to consume one queue or all, and returns the items whose work has not begun."""
        with self._lock:
            for source in self._sources:
                if queue in (None, source.queue):
                    source.is_cancelled = True
                    source.alarm.ring()
            for lease, delivery in list(self._held.items()):
                if queue in (None, delivery.queue) and lease.stage is Stage.WAITING:
                    self.keeper.give_back(lease)
            self._inbox = deque(delivery for delivery in self._inbox if delivery.lease in self._held)

    def close(self, *, ends_tasks: bool = False) -> None:
        """Tasks that run keep their leases, unless the process ends."""
        with self._lock:
            self.cancel()
            for lease in list(self._held):
                if ends_tasks or not lease.is_dropped:
                    self.keeper.give_back(lease)

    def is_busy(self) -> bool:
        """Whether items may still arrive, or acks and nacks are on their way."""
        with self._lock:
            return bool(self._sources) or self.keeper.has_verdicts(self)

    # ----------------------------------------------------------------------------
    # For the keeper

    def on_end(self, lease: Lease) -> None:
        if delivery := self._held.pop(lease, None):
            del self._by_tag[delivery.tag]
            self._plan()

    def on_time_out(self, lease: Lease) -> None:
        # With `worker_cancel_long_running_tasks_on_connection_loss`, Celery then ends its tasks.
        self.fail(Unavailable(f"the lease of {lease} could not be extended in time"))

    # ----------------------------------------------------------------------------
    # For the fetchers

    def add_source(self, queue: str) -> Source:
        with self._lock:
            self._sources.append(source := Source(queue))
            return source

    def remove_source(self, source: Source) -> None:
        with self._lock:
            self._sources.remove(source)
            self._plan()

    def next_order(self, source: Source) -> Order | None:
        """Waits for a short time only."""
        with self._lock:
            self._plan()
        if not source.order:
            source.alarm.wait(LINGER)
        return None if source.is_cancelled or self.is_stopping else source.order

    def fill(self, source: Source, deliveries: Iterable[Delivery], is_full: bool) -> None:
        """Ends the source's order. Returns the items for which there is no place."""
        with self._lock:
            source.order, source.has_backlog, source.answered = None, is_full, time.monotonic()
            for delivery in deliveries:
                lease = delivery.lease
                if source.is_cancelled or self.is_stopping or self._room() <= self._promised():
                    self.keeper.give_back(lease)
                    source.has_backlog = True
                elif lease.is_suspect and self._has_other_suspect():
                    # A crash would cost both an attempt.
                    self.keeper.nack(lease, delay=SUSPECT_DELAY, withoutAttempt=True)
                elif self.hold(delivery):
                    self._inbox.append(delivery)
            if self._inbox:
                self._on_delivery()

    def hold(self, delivery: Delivery) -> bool:
        """Counts an item against the limit, unless its lease has ended meanwhile."""
        with self._lock:
            if delivery.lease.stage is Stage.ENDED:
                return False
            self._held[delivery.lease], self._by_tag[delivery.tag] = delivery, delivery.lease
            return True

    def fail(self, problem: Failure) -> None:
        with self._lock:
            self._problem = problem
            self._on_delivery()

    # ----------------------------------------------------------------------------
    # Orders

    def _plan(self) -> None:
        """Gives out the free places.

        Queues with a backlog take turns. Empty ones all wait for an item at once, or a task would start late. If
        several of them get one for the last place, the surplus goes back.
        """
        room = self._room()
        idle = [source for source in self._sources if not source.order and not source.is_cancelled]
        if room <= 0 or not idle or self.is_stopping:
            return
        count = sum(not source.is_cancelled for source in self._sources)
        backlogs = sum(source.has_backlog for source in idle)
        for source in idle:
            if source.has_backlog and self._may_linger(source, room):
                continue
            if not source.has_backlog or count == 1:
                source.order = Order(max(room // count, 1), waits=True)
            elif (free := room - self._promised()) > 0:
                source.order = Order(math.ceil(free / backlogs), waits=False)
                backlogs -= 1
                self._sources.remove(source)
                self._sources.append(source)
            if source.order:
                source.alarm.ring()

    def _room(self) -> int:
        return min(INBOX_MAX - len(self._inbox), self._limit - len(self._held) if self._limit else INBOX_MAX)

    def _promised(self) -> int:
        return sum(source.order.count for source in self._sources if source.order and not source.order.waits)

    def _may_linger(self, source: Source, room: int) -> bool:
        """An item in a batch of 16 costs the servers a seventh of a single one."""
        is_small = room < min(self._limit or INBOX_MAX, INBOX_MAX) / 2
        is_recent = time.monotonic() < source.answered + LINGER
        # The latest items are the most likely to wait.
        return is_small and is_recent and any(lease.stage is Stage.WAITING for lease in reversed(self._held))

    def _has_other_suspect(self) -> bool:
        return any(lease.is_suspect for lease in self._held)
