"""A channel of AMQP, as far as kombu uses it.

It does not build on kombu's virtual transports. Those change between versions, and restore messages by putting copies.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from amqp.protocol import queue_declare_ok_t
from kombu.message import Message
from kombu.transport import base

from majorityd_celery import _broadcasts, _messages, _publisher
from majorityd_celery._bindings import IDLE_EXPIRY, Binding
from majorityd_celery._consumers import Consumer, Consumers
from majorityd_celery._daemons import CALL_TIMEOUT, Json
from majorityd_celery._errors import Refused
from majorityd_celery._link import Link
from majorityd_celery._native import PerProcess

EXCHANGE_TYPES = frozenset(["direct", "topic", "fanout"])
PURGE_TIMEOUT = 120.0


@dataclass
class Declared:
    """What a connection knows of a queue."""

    is_temporary: bool = False
    lifetime: float | None = None
    bindings: set[Binding] = field(default_factory=set)
    #: Set if its consumers listen to broadcasts. Then no queue is stored.
    topic: str | None = None


class Connection(Protocol):
    client: Any
    link: PerProcess[Link]
    exchanges: dict[str, str]
    queues: dict[str, Declared]

    def close_channel(self, channel: Channel) -> None: ...


class Channel(base.StdChannel):
    def __init__(self, connection: Connection, channel_id: int) -> None:
        #: kombu takes None for a closed channel.
        self.connection: Connection | None = connection
        self.channel_id = channel_id
        self.consumers = PerProcess(lambda: Consumers(self._link, self._wrap))
        self._connection = connection

    @property
    def _link(self) -> Link:
        return self._connection.link.get()

    def close(self) -> None:
        if self.connection is not None:
            self.connection = None
            if consumers := self.consumers.existing():
                consumers.close()
            self._connection.close_channel(self)

    # ----------------------------------------------------------------------------
    # Exchanges and queues

    def exchange_declare(self, exchange: str, type: str = "direct", passive: bool = False, **_: object) -> None:
        if passive:
            return
        if (type or "direct") not in EXCHANGE_TYPES:
            raise Refused(f"the exchange {exchange!r} has the type {type!r}: use direct, topic or fanout")
        self._connection.exchanges[exchange] = type or "direct"

    def exchange_delete(self, exchange: str, **_: object) -> None:
        self._connection.exchanges.pop(exchange, None)

    def prepare_queue_arguments(self, arguments: Json, **options: object) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self, queue: str = "", passive: bool = False, auto_delete: bool = False, arguments: Json | None = None, **_: Any
    ) -> Any:
        """A queue is a name, so even a passive declaration finds it."""
        queue, arguments = queue or f"amq.gen-{uuid.uuid4()}", arguments or {}
        if not passive:
            declared = self._connection.queues.setdefault(queue, Declared())
            declared.is_temporary = auto_delete or "x-expires" in arguments
            # A queue with items never expires.
            default = IDLE_EXPIRY if declared.is_temporary else None
            declared.lifetime = arguments["x-message-ttl"] / 1000 if "x-message-ttl" in arguments else default
        return queue_declare_ok_t(queue, 0 if _publisher.is_mailbox(queue) else self._count(queue, "ready"), 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: object) -> None:
        if not exchange:
            return
        link, declared = self._link, self._connection.queues.setdefault(queue, Declared())
        if _publisher.is_for_replies(exchange):
            declared.topic = _broadcasts.topic(link.cluster.settings, exchange, routing_key)
            # kombu sends its command before it consumes the replies.
            self.consumers.get().listen(queue, declared.topic)
            return
        if _publisher.is_mailbox(exchange):
            declared.topic = _broadcasts.topic(link.cluster.settings, exchange)
            return
        kind = self._connection.exchanges.get(exchange, "direct")
        binding = Binding(exchange, kind, routing_key or "", queue, declared.is_temporary, declared.lifetime)
        if kind == "fanout" and declared.is_temporary:
            declared.topic = _broadcasts.topic(link.cluster.settings, exchange)
            binding = Binding(exchange, kind, "", None)
        else:
            declared.bindings.add(binding)
        link.cluster.bindings.add(link.caller, binding)

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: object) -> None:
        link, declared = self._link, self._connection.queues.get(queue, Declared())
        route = exchange, routing_key or ""
        declared.bindings -= {it for it in declared.bindings if (it.exchange, it.routing_key) == route}
        link.cluster.bindings.remove(link.caller, Binding(exchange, "", routing_key or "", queue))

    def queue_purge(self, queue: str, **_: object) -> int:
        states = ["ITEM_STATE_READY", "ITEM_STATE_DELAYED"]
        return int(self._call_if_there("Purge", queue, PURGE_TIMEOUT, states=states).get("purged", 0))

    def queue_delete(self, queue: str, if_empty: bool = False, **_: object) -> None:
        if if_empty and self._count(queue, "ready", "delayed", "leased"):
            return
        link, declared = self._link, self._connection.queues.pop(queue, Declared())
        self.consumers.get().stop_listening(queue)
        for binding in declared.bindings:
            link.cluster.bindings.remove(link.caller, binding)
        if not declared.topic:
            self._call_if_there("DeleteQueue", queue, PURGE_TIMEOUT)

    def after_reply_message_received(self, queue: str) -> None:
        self.consumers.get().stop_listening(queue)
        self._connection.queues.pop(queue, None)

    def _count(self, queue: str, *states: str) -> int:
        counts = self._call_if_there("GetQueue", queue).get("queue", {})
        return sum(int(counts.get(state, 0)) for state in states)

    def _call_if_there(self, method: str, queue: str, timeout: float | None = None, **fields: object) -> Json:
        link = self._link
        request = {"queue": link.cluster.settings.prefix + queue, **fields}
        try:
            return link.caller.call(f"QueueService/{method}", request, *((timeout, timeout) if timeout else ()))
        except Refused as error:
            if error.reason != "NO_SUCH_QUEUE":
                raise
            return {}

    # ----------------------------------------------------------------------------
    # Publishing

    def prepare_message(
        self,
        body: str | bytes,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: Json | None = None,
        properties: Json | None = None,
    ) -> Json:
        properties = {} if properties is None else properties
        # kombu passes the same dict when it repeats a publish, so the queue takes the message once. The id of a task
        # would not do, because its retries have the same one.
        properties.setdefault(_messages.ITEM_ID, uuid.uuid4().hex)
        return {
            "body": body,
            "content-type": content_type,
            "content-encoding": content_encoding,
            "headers": headers or {},
            "properties": {"priority": priority or 0, **properties},
        }

    def basic_publish(
        self, message: Json, exchange: str = "", routing_key: str = "", timeout: float | None = None, **_: object
    ) -> None:
        link = self._link
        message["properties"]["delivery_info"] = {"exchange": exchange or "", "routing_key": routing_key or ""}
        if not _publisher.publish(link.cluster, link.caller, message, timeout):
            link.has_used_outbox = True

    # ----------------------------------------------------------------------------
    # Consuming

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, *_: object, **__: object) -> None:
        self.consumers.get().prefetch.set_limit(prefetch_count)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str, **_: object
    ) -> str:
        consumers, declared = self.consumers.get(), self._connection.queues.get(queue, Declared())
        if declared.topic:
            consumers.listen(queue, declared.topic)
        temporary = list(declared.bindings) if declared.is_temporary else None
        consumers.add(consumer_tag, Consumer(queue, callback, bool(no_ack)), temporary)
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: object) -> None:
        self.consumers.get().remove(consumer_tag)

    def basic_get(self, queue: str, no_ack: bool = False, **_: object) -> Any:
        consumers = self.consumers.get()
        # A message that was just requeued has to be there.
        give_up = time.monotonic() + CALL_TIMEOUT
        while consumers.prefetch.keeper.has_verdicts(consumers.prefetch) and time.monotonic() < give_up:
            time.sleep(0.002)
        return consumers.get(queue, no_ack)

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        prefetch = self.consumers.get().prefetch
        for lease in prefetch.delivered(up_to=delivery_tag) if multiple else [prefetch.lease(delivery_tag)]:
            if lease:
                prefetch.keeper.ack(lease)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        prefetch = self.consumers.get().prefetch
        if not (lease := prefetch.lease(delivery_tag)):
            return
        if not requeue:
            prefetch.keeper.nack(lease, dead=True, reason="it was rejected, or the worker does not know the task")
        elif prefetch.is_stopping:
            prefetch.keeper.give_back(lease)
        else:
            prefetch.keeper.nack(lease, delay="0s", reason="it was requeued, or its process has died")

    def basic_recover(self, requeue: bool = False) -> None:
        prefetch = self.consumers.get().prefetch
        for lease in prefetch.delivered():
            prefetch.keeper.give_back(lease)

    def message_to_python(self, message: Any) -> Any:
        return message

    def _wrap(self, message: Mapping[str, Any], tag: int) -> Any:
        return Message(
            body=message["body"],
            channel=self,
            delivery_tag=tag,
            content_type=message.get("content-type"),
            content_encoding=message.get("content-encoding"),
            headers=message["headers"],
            properties=message["properties"],
            delivery_info=message["properties"]["delivery_info"],
        )
