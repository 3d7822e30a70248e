"""Decides how a message travels: as an item, as a broadcast, or through the outbox."""

from __future__ import annotations

import time

from kombu import serialization

from majorityd_celery import _broadcasts, _messages, _revocations
from majorityd_celery._cluster import Cluster
from majorityd_celery._daemons import CALL_TIMEOUT, PAUSE, Caller, Json
from majorityd_celery._errors import Refused, Unavailable, log

# For how many seconds a put waits for room in a full queue. By default, Celery publishes four times.
FULL_WAIT = 1.0
TRANSIENT = 1


def is_mailbox(exchange: str) -> bool:
    """Whether this exchange carries commands for workers, or their replies."""
    return exchange.endswith(".pidbox")


def is_for_replies(exchange: str) -> bool:
    return is_mailbox(exchange) and exchange.startswith("reply.")


def publish(cluster: Cluster, caller: Caller, message: Json, timeout: float | None) -> bool:
    """Returns False if the message still waits in the outbox."""
    route = message["properties"]["delivery_info"]
    exchange, routing_key = route["exchange"], route["routing_key"]
    if is_for_replies(exchange):
        cluster.outbox.add_reply(_broadcasts.topic(cluster.settings, exchange, routing_key), message)
        return False
    if exchange and _is_event(message):
        cluster.outbox.add_event(message)
        return False
    if is_mailbox(exchange):
        _send_command(cluster, caller, exchange, message)
    elif exchange:
        _route(cluster, caller, exchange, routing_key, message, timeout)
    else:
        _put(caller, routing_key, _messages.to_item(message, cluster.settings.highest_first), timeout)
    return True


def _is_event(message: Json) -> bool:
    """Applications can rename the exchange for events, so this checks what Celery's dispatcher always sets."""
    is_transient: bool = message["properties"].get("delivery_mode") == TRANSIENT
    return is_transient and set(message["headers"]) == {"hostname"}


def _send_command(cluster: Cluster, caller: Caller, exchange: str, message: Json) -> None:
    # This process has made the body, so any serializer is safe.
    kind = message["content-type"]
    command = serialization.loads(message["body"], kind, message["content-encoding"], accept=[kind])
    command = command if isinstance(command, dict) else {}
    _revocations.record(caller, command)
    try:
        _broadcasts.send(caller, _broadcasts.topic(cluster.settings, exchange), message)
    except Refused as error:
        # This error would end a worker that greets the others with very many revoked ids.
        if error.reason != "TOO_LARGE" or command.get("method") != "hello":
            raise
        log.warning("the revoked ids were not sent to the other workers: %s", error)


def _route(
    cluster: Cluster, caller: Caller, exchange: str, routing_key: str, message: Json, timeout: float | None
) -> None:
    bindings = cluster.bindings.find(caller, exchange, routing_key, must_exist=True)
    for binding in bindings:
        if binding.queue is None:
            _broadcasts.send(caller, _broadcasts.topic(cluster.settings, exchange), message)
        else:
            item = _messages.to_item(message, cluster.settings.highest_first, binding.lifetime)
            _put(caller, binding.queue, item, timeout)
    if not bindings and _messages.is_task(message):
        problem = f"no queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}"
        raise Refused(f"{_messages.title(message)} was not sent: {problem}")


def _put(caller: Caller, queue: str, item: Json, timeout: float | None) -> None:
    request = {"queue": caller.daemons.settings.prefix + queue, "items": [item]}
    give_up = time.monotonic() + min(timeout or FULL_WAIT, FULL_WAIT)
    while True:
        try:
            caller.call("QueueService/Put", request, timeout or CALL_TIMEOUT)
            return
        except Unavailable as error:
            if error.reason != "QUEUE_FULL" or time.monotonic() + PAUSE > give_up:
                raise
        time.sleep(PAUSE)
