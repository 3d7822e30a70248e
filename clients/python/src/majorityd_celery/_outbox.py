"""Sends events and the replies to commands, in batches and on a thread of its own.

A worker publishes these from its loop, and repeats them without a limit. In an outage, that loop would neither stop a
task whose lease has ended, nor shut down. So they may get lost instead, as they do with Redis.
"""

from __future__ import annotations

import itertools
import time
from collections import defaultdict, deque

from majorityd_celery import _broadcasts, _messages, _native
from majorityd_celery._bindings import Bindings
from majorityd_celery._daemons import WARNING_INTERVAL, Caller, Daemons, Json
from majorityd_celery._errors import Failure, log

# Beyond this, the oldest are dropped.
WAITING_MAX = 10_000
# An event has up to 24 parts with about 3 KB each, and a call may have 4 MiB.
BATCH_MAX = 48
# Seconds between two batches.
INTERVAL = 0.05


class Outbox:
    def __init__(self, daemons: Daemons, bindings: Bindings) -> None:
        self._settings, self._caller, self._bindings = daemons.settings, Caller(daemons), bindings
        self._replies: deque[tuple[str, Json]] = deque(maxlen=WAITING_MAX)
        self._events: deque[Json] = deque(maxlen=WAITING_MAX)
        self._alarm = _native.Alarm()
        self._uses = itertools.count()
        self._is_sending = False
        self._next_warning = 0.0

    def add_reply(self, topic: str, message: Json) -> None:
        self._replies.append((topic, message))
        self._wake()

    def add_event(self, message: Json) -> None:
        # Celery uses one dict of headers for all events.
        self._events.append({**message, "headers": dict(message["headers"])})
        self._wake()

    def is_empty(self) -> bool:
        return not (self._replies or self._events or self._is_sending)

    def _wake(self) -> None:
        if next(self._uses) == 0:
            _native.start_thread(self._run)
        self._alarm.ring()

    def _run(self) -> None:
        while True:
            self._alarm.wait()
            self._is_sending = True
            while self._replies or self._events:
                try:
                    self._send_some()
                except Exception as error:
                    self._warn(error)
            self._is_sending = False
            if not self._replies:
                _native.sleep(INTERVAL)

    def _send_some(self) -> None:
        if self._replies:
            _broadcasts.send(self._caller, *self._replies.popleft())
            return
        by_queue = defaultdict(list)
        for message in [self._events.popleft() for _ in range(min(len(self._events), BATCH_MAX))]:
            route = message["properties"]["delivery_info"]
            for binding in self._bindings.find(self._caller, route["exchange"], route["routing_key"], must_exist=False):
                by_queue[binding.queue].append(_messages.to_item(message, False, binding.lifetime))
        for queue, items in by_queue.items():
            try:
                self._caller.call("QueueService/Put", {"queue": f"{self._settings.prefix}{queue}", "items": items})
            except Failure as error:
                # The other monitors still get theirs.
                self._warn(error)

    def _warn(self, error: Exception) -> None:
        if time.monotonic() >= self._next_warning:
            self._next_warning = time.monotonic() + WARNING_INTERVAL
            log.warning("events, or replies to commands, were not sent: %s", error)
