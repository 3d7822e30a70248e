"""What follows the ack of an item."""

from __future__ import annotations

from collections.abc import Mapping

from majorityd._arguments import INT64, Value, duration, encode, integer, text
from majorityd._items import NewItem
from majorityd._proto.queue_pb2 import AckThenRequest, Effect
from majorityd._puts import to_template


class Then:
    """What follows when a worker's function returns: `item.then`. Up to 16 effects, and 64 KiB with the result.

    The methods only take notes, so they are never awaited. The effects happen exactly once and in order if the item is
    done by this delivery, and otherwise not at all.
    """

    def __init__(self) -> None:
        self._request = AckThenRequest()

    def put(
        self,
        queue: str,
        data: Value,
        *,
        id: str | None = None,
        delay: float = 0,
        priority: int = 0,
        attributes: Mapping[str, str] | None = None,
        expires_after: float | None = None,
        group: str | None = None,
    ) -> None:
        """Puts an item into any queue, like `Queue.put`."""
        item = NewItem(data, id, delay, priority, attributes or {}, expires_after, group)  # type: ignore[arg-type]
        self._request.effects.add(put=Effect.Put(queue=text("queue", queue), item=to_template(item)))

    def set(self, key: str, value: Value, *, ttl: float | None = None) -> None:
        """Sets a key."""
        self._request.effects.add(
            set=Effect.Set(key=text("key", key), value=encode("value", value), ttl=duration("ttl", ttl))
        )

    def increment(self, key: str, delta: int = 1, *, ttl: float | None = None) -> None:
        """Adds to the number in a key, which starts at 0."""
        effect = Effect.Increment(key=text("key", key), delta=integer("delta", delta, INT64), ttl=duration("ttl", ttl))
        self._request.effects.add(increment=effect)

    def delete(self, key: str) -> None:
        """Removes a key."""
        self._request.effects.add(delete=Effect.Delete(key=text("key", key)))

    def result(self, value: Value) -> None:
        """Keeps a result for `Queue.wait_for_item`, for the queue's `done_retention`."""
        self._request.result = encode("value", value)
