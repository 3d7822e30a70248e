"""Items to put, and their ids."""

from __future__ import annotations

import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field

from majorityd._arguments import Payload


class ItemId(str):
    """The id of an item that was put."""

    #: Whether the id was in the queue already, or was acked recently. Then nothing was put. Also true if the client had
    #: to repeat the call because an answer was lost, and the id is one that you have chosen.
    duplicate: bool = False
    #: The name of the queue that the item was put into.
    _queue: str | None = None


class _RandomId(str):
    """An id that the caller has not chosen."""


def _random_id() -> str:
    return _RandomId(uuid.uuid4())


@dataclass(frozen=True)
class NewItem:
    """An item to put."""

    data: Payload
    #: The same id is the same item, so a second put changes nothing. By default, a new one.
    id: str = field(default_factory=_random_id)
    #: Seconds until the item is delivered. A negative delay means now.
    delay: float = 0
    #: Lower comes first.
    priority: int = 0
    attributes: Mapping[str, str] = field(default_factory=dict)
    #: Remove the item if no worker gets it within this many seconds after it became ready. By default, never.
    expires_after: float | None = None
    #: The items of a group are delivered in order, one at a time.
    group: str | None = None

    def __post_init__(self) -> None:
        if self.id is None:
            object.__setattr__(self, "id", _random_id())
