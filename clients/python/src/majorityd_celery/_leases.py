"""The lease of one item. docs/reference/writing-a-client.md has the rules."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Protocol

from _majorityd_shared import clock
from majorityd_celery._daemons import Json

# The part of a lease that work has for stopping.
RESERVE = 1 / 5


class Stage(Enum):
    #: The work has not begun, so the item can still be returned.
    WAITING = auto()
    RUNNING = auto()
    #: An ack or nack is on its way, or has been answered.
    ENDED = auto()


class Owner(Protocol):
    """The keeper calls these while it holds its lock."""

    def on_end(self, lease: Lease) -> None: ...

    def on_time_out(self, lease: Lease) -> None: ...


@dataclass(eq=False, repr=False)
class Lease:
    owner: Owner
    #: With the prefix.
    queue: str
    id: str
    lease_id: str
    attempt: int
    #: Whether the item may be what crashes its workers.
    is_suspect: bool
    #: The end of the lease by `clock.now`. Its time counts from before the request.
    until: float
    ttl: float
    title: str = "a message"
    stage: Stage = Stage.WAITING
    #: Set for a task that a Celery worker has got. Says whether the worker has dropped it without an ack.
    is_dropped: Callable[[], bool] | None = None
    #: Whether its consumer has raised an exception, so that a return has to count as an attempt.
    has_failed: bool = False
    has_timed_out: bool = False
    is_lost: bool = False
    #: The latest recovery that the lease has outlasted.
    recovery: str = ""

    @staticmethod
    def of(item: Json, owner: Owner, queue: str, asked: float) -> Lease:
        return Lease(
            owner=owner,
            queue=queue,
            id=item["id"],
            lease_id=item["leaseId"],
            attempt=item["attempt"],
            is_suspect=item.get("expiredLeases", 0) >= 2,
            until=asked + seconds(item["remaining"]),
            ttl=seconds(item["ttl"]),
        )

    def left(self) -> float:
        return self.until - clock.now()

    def time_to_stop(self) -> float:
        return self.left() - self.ttl * RESERVE

    def needs_extension(self) -> bool:
        return not self.is_lost and self.left() < self.ttl * 2 / 3

    def name(self) -> Json:
        return {"id": self.id, "leaseId": self.lease_id}

    def __str__(self) -> str:
        return f"{self.title} (item {self.id!r} of queue {self.queue!r})"


def seconds(duration: str) -> float:
    return float(duration.removesuffix("s"))
