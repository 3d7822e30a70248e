"""Messages for all present listeners, such as commands for workers and their replies. Each is a key that expires.

With a queue for each worker, a command would cost a put for each, and would also reach workers that start later.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable

from majorityd_celery import _messages
from majorityd_celery._daemons import CALL_TIMEOUT, Caller, Daemons, Json, Stream, duration
from majorityd_celery._errors import Failure, Refused, Unavailable, log
from majorityd_celery._settings import Settings

# A listener that is away for less than this many seconds misses nothing.
LIFETIME = 120
HEARTBEAT_INTERVAL, SILENCE_MAX = 2, 6
# The most messages that wait for a busy consumer. Beyond that, the oldest are dropped.
WAITING_MAX = 10_000


def topic(settings: Settings, exchange: str, routing_key: str = "") -> str:
    """The prefix of the keys."""
    return settings.key_name(
        "broadcasts", _messages.name_part(exchange), routing_key and _messages.name_part(routing_key), ""
    )


def send(caller: Caller, topic: str, message: Json) -> None:
    key = topic + message["properties"][_messages.ITEM_ID]
    caller.call("KvService/Set", {"key": key, "text": _messages.encode(message), "ttl": duration(LIFETIME)})


class Listener:
    """Collects the messages that follow its construction. It keeps no lease, so its thread may be a greenlet."""

    def __init__(self, daemons: Daemons, topic: str, on_message: Callable[[], None]) -> None:
        self.messages: deque[Json] = deque(maxlen=WAITING_MAX)
        #: Why it can't go on.
        self.refusal: Refused | None = None
        self._daemons, self._topic, self._on_message = daemons, topic, on_message
        self._seen: set[str] = set()
        self._stream = Stream(daemons)
        self._has_begun, self._closed = threading.Event(), threading.Event()
        self._failures = 0
        self._problem: Failure = Unavailable("no daemon has begun the watch in time")
        threading.Thread(target=self._run, name="majorityd-broadcasts", daemon=True).start()
        try:
            # Long enough for a daemon that hangs.
            if not self._has_begun.wait(SILENCE_MAX + CALL_TIMEOUT) or self.refusal:
                raise self.refusal or self._problem
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._closed.set()
        self._stream.interrupt()

    def _run(self) -> None:
        while not self._closed.wait(self._daemons.pause(self._failures)):
            self._stream = Stream(self._daemons)
            try:
                self._read()
            except Refused as error:
                self.refusal = error
                self._has_begun.set()
                self._on_message()
                return
            except Failure as error:
                self._problem = error
                self._failures += 1

    def _read(self) -> None:
        request = {"prefix": self._topic, "heartbeatInterval": duration(HEARTBEAT_INTERVAL)}
        # The values that precede `synced`.
        present: list[Json] | None = []
        for event in self._stream.read("KvService/Watch", request, SILENCE_MAX, lambda: not self._closed.is_set()):
            if "value" in event and present is not None:
                present.append(event["value"]["keyValue"])
            elif "value" in event:
                self._receive(event["value"]["keyValue"])
            elif "removed" in event:
                self._seen.discard(event["removed"]["key"])
            elif "synced" in event:
                self._catch_up(present or [])
                present, self._failures = None, 0

    def _catch_up(self, present: list[Json]) -> None:
        """A new listener skips what is there: a worker must not obey the `shutdown` of its predecessor."""
        if self._has_begun.is_set():
            # Versions come from the daemons' clocks, so this is about the order of sending.
            for entry in sorted(present, key=lambda entry: int(entry["version"])):
                self._receive(entry)
        self._seen = {entry["key"] for entry in present}
        self._has_begun.set()

    def _receive(self, entry: Json) -> None:
        if entry["key"] in self._seen:
            return
        self._seen.add(entry["key"])
        try:
            self.messages.append(_messages.decode(entry.get("text")))
        except ValueError as error:
            log.warning("ignoring the key %r: %s", entry["key"], error)
        self._on_message()
