"""The consumers of one channel, in one process. Hands them their messages."""

from __future__ import annotations

import sys
import weakref
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from majorityd_celery import _fetcher, _native
from majorityd_celery._bindings import Binding
from majorityd_celery._broadcasts import Listener
from majorityd_celery._daemons import Json
from majorityd_celery._link import Link
from majorityd_celery._prefetch import Delivery, Order, Prefetch

#: For the end of the process.
prefetches: _native.PerProcess[weakref.WeakSet[Prefetch]] = _native.PerProcess(weakref.WeakSet)


@dataclass
class Consumer:
    queue: str
    callback: Callable[[Any], object]
    no_ack: bool


class Consumers:
    """`wrap` makes kombu's object from a message and its delivery tag."""

    def __init__(self, link: Link, wrap: Callable[[Json, int], Any]) -> None:
        self.prefetch = Prefetch(link.cluster.keeper, link.ring)
        self._link, self._wrap = link, wrap
        self._by_tag: dict[str, Consumer] = {}
        self._listeners: dict[str, Listener] = {}
        prefetches.get().add(self.prefetch)

    def listen(self, queue: str, topic: str) -> None:
        """From now on, collects broadcasts as if they were in this queue."""
        if queue not in self._listeners:
            self._listeners[queue] = Listener(self._link.cluster.daemons, topic, self._link.ring)

    def stop_listening(self, queue: str) -> None:
        if listener := self._listeners.pop(queue, None):
            listener.close()

    def add(self, tag: str, consumer: Consumer, temporary: Sequence[Binding] | None) -> None:
        is_new = consumer.queue not in self._listeners and not self._of(consumer.queue)
        self._by_tag[tag] = consumer
        if is_new:
            self.prefetch.keeper.start()
            _native.start_thread(_fetcher.Fetcher(self._link.cluster, self.prefetch, consumer.queue, temporary).run)
        self._link.ring()

    def remove(self, tag: str) -> None:
        consumer = self._by_tag.pop(tag, None)
        if consumer and not self._of(consumer.queue):
            self.stop_listening(consumer.queue)
            self.prefetch.cancel(consumer.queue)

    def close(self) -> None:
        self._by_tag.clear()
        for queue in list(self._listeners):
            self.stop_listening(queue)
        self.prefetch.close()

    def get(self, queue: str, no_ack: bool) -> Any:
        self.prefetch.keeper.start()
        deliveries, _ = _fetcher.reserve(self._link.caller, self.prefetch, queue, Order(1, waits=False))
        for delivery in deliveries:
            if self.prefetch.hold(delivery) and self.prefetch.begin(delivery.lease):
                return self._unpack(delivery, no_ack)
        return None

    def deliver_broadcast(self) -> bool:
        """Delivers one at most, because kombu counts replies by its waits."""
        for queue, listener in list(self._listeners.items()):
            if listener.refusal:
                raise listener.refusal
            if listener.messages and (consumer := self._of(queue)):
                # A new monitor sends a command once it has its binding. It should not miss the events that follow.
                self._link.cluster.bindings.forget()
                consumer.callback(self._wrap(listener.messages.popleft(), 0))
                return True
        return False

    def deliver_item(self) -> bool:
        if not (delivery := self.prefetch.next_delivery()):
            return False
        if not (consumer := self._of(delivery.queue)):
            self.prefetch.keeper.give_back(delivery.lease)
            return True
        try:
            consumer.callback(self._unpack(delivery, consumer.no_ack))
        except Exception:
            # Otherwise a message that Celery can't take would end one worker after the other, for ever.
            delivery.lease.has_failed = not self.prefetch.is_stopping
            raise
        return True

    def _unpack(self, delivery: Delivery, no_ack: bool) -> Any:
        message = delivery.message
        message["properties"]["delivery_info"]["redelivered"] = delivery.lease.attempt > 1
        if delivery.is_revoked and (state := sys.modules.get("celery.worker.state")):
            state.revoked.add(message["headers"].get("id"))
        if no_ack:
            self.prefetch.keeper.ack(delivery.lease)
        return self._wrap(message, delivery.tag)

    def _of(self, queue: str) -> Consumer | None:
        return next((consumer for consumer in self._by_tag.values() if consumer.queue == queue), None)
