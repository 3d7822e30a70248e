"""What follows the ack of an item."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from majorityd._arguments import INT64, Payload, Result, Value, duration, encode, integer, outcome, text
from majorityd._effects import check_effect, refused
from majorityd._items import NewItem
from majorityd._proto.queue_pb2 import AckThenRequest, Effect
from majorityd._puts import to_template

EFFECTS_MAX, BYTES_MAX = 16, 64 << 10


class Then:
    """What follows when a worker's function returns: `item.then`. Up to 16 effects, and 64 KiB with the result.

    The methods only take notes, so they are never awaited. The effects happen exactly once and in order if the item is
    done by this delivery, and otherwise not at all. A call raises InvalidArgument if it has an invalid name or time,
    exceeds a limit, or names a key a second time.

    For tests, `notes` lists the calls: ("put", queue, data), ("set", key, value), ("increment", key, delta),
    ("delete", key) and ("result", value).
    """

    def __init__(self) -> None:
        self._request = AckThenRequest()
        self.notes: list[tuple[Any, ...]] = []

    def put(
        self,
        queue: str,
        data: Payload,
        *,
        id: str | None = None,
        delay: float = 0,
        priority: int = 0,
        attributes: Mapping[str, str] | None = None,
        expires_after: float | None = None,
        group: str | None = None,
    ) -> None:
        """Puts an item into any queue, like `Queue.put`. Under the id of a removed item, the put is left out."""
        item = NewItem(data, id, delay, priority, attributes or {}, expires_after, group)  # type: ignore[arg-type]
        self._add(Effect(put=Effect.Put(queue=text("queue", queue), item=to_template(item))), "put", queue, data)

    def set(self, key: str, value: Value, *, ttl: float | None = None) -> None:
        """Sets a key."""
        effect = Effect.Set(key=text("key", key), value=encode("value", value), ttl=duration("ttl", ttl))
        self._add(Effect(set=effect), "set", key, value)

    def increment(self, key: str, delta: int = 1, *, ttl: float | None = None) -> None:
        """Adds to the number in a key, which starts at 0."""
        effect = Effect.Increment(key=text("key", key), delta=integer("delta", delta, INT64), ttl=duration("ttl", ttl))
        self._add(Effect(increment=effect), "increment", key, delta)

    def delete(self, key: str) -> None:
        """Removes a key."""
        self._add(Effect(delete=Effect.Delete(key=text("key", key))), "delete", key)

    def result(self, value: Result) -> None:
        """Keeps a result for `Queue.wait_for_item`, for the queue's `done_retention`.

        Besides a dict or list, None and a tuple are stored as JSON.
        """
        result = outcome("value", value)
        self._check_size(len(result))
        self._request.result = result
        self.notes.append(("result", value))

    def _add(self, effect: Effect, *note: object) -> None:
        if len(self._request.effects) == EFFECTS_MAX:
            problem = f"an ack has at most {EFFECTS_MAX} effects, and this would make {EFFECTS_MAX + 1} entries"
            raise refused("TOO_LARGE", f"{problem}: use `put_many` with ids for more")
        check_effect(effect, f"effects[{len(self._request.effects)}]")
        if (key := _key(effect)) and key in map(_key, self._request.effects):
            field = f"effects[{len(self._request.effects)}].{note[0]}.key"
            raise refused("DUPLICATE_KEY", f"{field}: an ack may change the key {key!r} only once: combine the changes")
        self._check_size(effect.ByteSize() + len(self._request.result))
        self._request.effects.append(effect)
        self.notes.append(note)

    def _check_size(self, more: int) -> None:
        if (size := more + sum(effect.ByteSize() for effect in self._request.effects)) > BYTES_MAX:
            problem = (
                f"the effects would have {size} bytes together with the result, and an ack has at most {BYTES_MAX}"
            )
            raise refused("TOO_LARGE", f"{problem}: store the data elsewhere, and pass its name")


def _key(effect: Effect) -> str:
    return effect.set.key or effect.increment.key or effect.delete.key
