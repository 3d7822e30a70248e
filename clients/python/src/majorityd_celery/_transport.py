"""One connection, as kombu sees it. It has no socket of its own that could break: each call finds a daemon."""

from __future__ import annotations

import atexit
import contextlib
import itertools
import time
from collections.abc import Callable
from typing import Any

from amqp.exceptions import RecoverableConnectionError
from kombu.transport import base

from _majorityd_shared.endpoints import DEFAULT_PORT
from majorityd_celery import _native
from majorityd_celery._channel import EXCHANGE_TYPES, Channel, Declared
from majorityd_celery._cluster import clusters
from majorityd_celery._consumers import Consumers, prefetches
from majorityd_celery._errors import Unavailable
from majorityd_celery._link import Link
from majorityd_celery._prefetch import Prefetch
from majorityd_celery._settings import Settings

# For how many seconds a close waits for events and replies.
OUTBOX_WAIT = 2.0


class Transport(base.Transport):
    """The value of `broker_transport`. Programs don't call it."""

    default_port = DEFAULT_PORT
    # Celery turns on gossip for the drivers that it knows. With that, each worker gets the events of all others.
    driver_type = driver_name = "majorityd"
    # So that a path or a query gets our error.
    can_parse_url = True
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGE_TYPES)
    recoverable_connection_errors = (Unavailable, RecoverableConnectionError)
    recoverable_channel_errors = ()

    def __init__(self, client: Any, **options: object) -> None:
        super().__init__(client, **options)
        if not (first := client.hostname):
            # A worker might load this package too late for its hooks.
            raise ValueError("broker_url is missing: set it to majorityd://HOST:PORT, or to majorityd:// alone")
        if client.port and "://" not in first:
            first = f"{first}:{client.port}"
        settings = Settings.read(client.alt or [first], client.transport_options, wants_tls=bool(client.ssl))
        self.link = _native.PerProcess(lambda: Link(settings))
        self.exchanges: dict[str, str] = {}
        self.queues: dict[str, Declared] = {}
        self._channels: list[Channel] = []
        self._channel_ids = itertools.count(1)
        # Of closed channels, while calls are on their way.
        self._closing: _native.PerProcess[list[Prefetch]] = _native.PerProcess(list)
        self._loop: _native.PerProcess[list[Any]] = _native.PerProcess(list)

    def driver_version(self) -> str:
        return "1"

    def establish_connection(self) -> Transport:
        link = self.link.get()
        link.caller.call("KvService/Get", {"key": link.cluster.settings.key_name("ping")})
        return self

    def create_channel(self, connection: object) -> Channel:
        self._channels.append(channel := Channel(self, next(self._channel_ids)))
        return channel

    def close_channel(self, channel: Channel) -> None:
        with contextlib.suppress(ValueError):
            self._channels.remove(channel)
        if consumers := channel.consumers.existing():
            closing = self._closing.get()
            closing[:] = filter(Prefetch.is_busy, [*closing, consumers.prefetch])

    def close_connection(self, connection: object) -> None:
        """Waits until the acks have arrived, for one TTL at most."""
        link = self.link.existing()
        self._collect(connection)
        _wait(lambda: any(prefetch.is_busy() for prefetch in self._closing.get()), time.sleep)
        if link and link.has_used_outbox:
            _wait(lambda: not link.cluster.outbox.is_empty(), time.sleep, OUTBOX_WAIT)

    def _collect(self, connection: object) -> None:
        """kombu calls this after a connection error. It must not wait: Celery may be about to end its tasks."""
        for channel in list(self._channels):
            channel.close()
        if link := self.link.existing():
            loops = self._loop.get()
            while loops:
                loops.pop().remove_reader(link.bell)
            link.close()

    # ----------------------------------------------------------------------------
    # Delivering

    def register_with_event_loop(self, connection: object, loop: Any) -> None:
        self._loop.get()[:] = [loop]
        loop.add_reader(self.link.get().bell, self._on_bell)

    def _on_bell(self) -> None:
        """Delivers one message. The pool `solo` runs it at once, and has to see a shutdown before the next."""
        link = self.link.get()
        link.wait(0)
        consumers = self._consumers()
        if any(map(Consumers.deliver_broadcast, consumers)) or any(map(Consumers.deliver_item, consumers)):
            link.ring()

    def drain_events(self, connection: object, timeout: float | None = None) -> None:
        give_up = None if timeout is None else time.monotonic() + timeout
        while not self._deliver():
            if give_up is not None and time.monotonic() >= give_up:
                raise TimeoutError
            self.link.get().wait(None if give_up is None else max(give_up - time.monotonic(), 0))

    def _deliver(self) -> bool:
        """Delivers one broadcast, or the items that have arrived."""
        all_consumers, count = self._consumers(), 0
        if any(map(Consumers.deliver_broadcast, all_consumers)):
            return True
        for consumers in all_consumers:
            for _ in range(max(consumers.prefetch.waiting(), 1)):
                count += consumers.deliver_item()
        return count > 0

    def _consumers(self) -> list[Consumers]:
        return [consumers for channel in self._channels if (consumers := channel.consumers.existing())]


def _wait(is_busy: Callable[[], bool], sleep: Callable[[float], None], seconds: float = float("inf")) -> None:
    give_up = time.monotonic() + seconds
    while is_busy() and time.monotonic() < give_up:
        sleep(0.005)


@atexit.register
def _finish() -> None:
    """Returns the tasks that a cold shutdown has ended, and sends the last acks. No greenlet runs meanwhile."""
    own = list(prefetches.existing() or ())
    for prefetch in own:
        prefetch.close(ends_tasks=True)
    _wait(lambda: any(prefetch.is_busy() for prefetch in own), _native.sleep)
    outboxes = [cluster.outbox for cluster in (clusters.existing() or {}).values()]
    _wait(lambda: not all(outbox.is_empty() for outbox in outboxes), _native.sleep, OUTBOX_WAIT)
