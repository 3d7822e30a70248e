"""Which queues get the messages of an exchange. Each binding is a key, so that all producers know it."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from majorityd_celery._daemons import Caller, Json, duration
from majorityd_celery._errors import log
from majorityd_celery._messages import name_part
from majorityd_celery._settings import Settings

# For how many seconds a process uses the bindings that it has read.
CACHE_TIME = 5.0
#: Seconds after which the binding and the queue of a consumer that has died are gone.
IDLE_EXPIRY = 60.0


@dataclass(frozen=True)
class Binding:
    """Stored as JSON with these names. It has the exchange's type, because Celery does not always declare that."""

    exchange: str
    type: str
    routing_key: str
    #: None stands for all consumers that listen to broadcasts.
    queue: str | None
    is_temporary: bool = False
    #: Seconds for which the queue keeps a message that is no task.
    lifetime: float | None = None

    def matches(self, routing_key: str) -> bool:
        if self.type == "topic":
            return _matches(self.routing_key.split("."), routing_key.split("."))
        return self.type == "fanout" or self.routing_key == routing_key


class Bindings:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._cache: dict[str, tuple[float, list[Binding]]] = {}

    def add(self, caller: Caller, binding: Binding) -> None:
        request = {"key": self._key(binding), "text": json.dumps(asdict(binding))}
        caller.call("KvService/Set", {**request, "ttl": duration(IDLE_EXPIRY) if binding.is_temporary else None})
        self.forget()

    def remove(self, caller: Caller, binding: Binding) -> None:
        caller.call("KvService/Delete", {"key": self._key(binding)})
        self.forget()

    def forget(self) -> None:
        self._cache = {}

    def find(self, caller: Caller, exchange: str, routing_key: str, *, must_exist: bool) -> list[Binding]:
        """One binding for each queue. With `must_exist`, an empty list never comes from the cache."""
        cache = self._cache
        until, bindings = cache.get(exchange, (0, []))
        if time.monotonic() >= until or (must_exist and not any(it.matches(routing_key) for it in bindings)):
            bindings = self._read(caller, exchange)
            cache[exchange] = time.monotonic() + CACHE_TIME, bindings
        return list({binding.queue: binding for binding in bindings if binding.matches(routing_key)}.values())

    def _read(self, caller: Caller, exchange: str) -> list[Binding]:
        prefix = self._settings.key_name("bindings", name_part(exchange), "")
        request: Json = {"prefix": prefix, "withValues": True, "pageSize": 1_000}
        bindings = []
        while True:
            page = caller.call("KvService/ListKeys", request)
            for entry in page["keys"]:
                try:
                    fields = json.loads(entry["text"])
                    bindings.append(Binding(**{name: fields[name] for name in Binding.__dataclass_fields__}))
                except (KeyError, TypeError, ValueError):
                    log.warning("ignoring the key %r, which is no binding", entry["key"])
            if not page["nextPageToken"]:
                return bindings
            request["pageToken"] = page["nextPageToken"]

    def _key(self, binding: Binding) -> str:
        parts = binding.exchange, binding.queue or "", binding.routing_key
        return self._settings.key_name("bindings", *(name_part(part) if part else "" for part in parts))


def _matches(pattern: Sequence[str], words: Sequence[str]) -> bool:
    """As in AMQP, `*` stands for one word and `#` for any number."""
    # The numbers of words that the pattern so far can cover.
    covered = {0}
    for part in pattern:
        if part == "#":
            covered = set(range(min(covered), len(words) + 1)) if covered else set()
        else:
            covered = {count + 1 for count in covered if count < len(words) and part in ("*", words[count])}
    return len(words) in covered
