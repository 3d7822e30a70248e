"""Reserves the items of one queue, on a thread of its own."""

from __future__ import annotations

import contextlib
import os
import socket
import time
from collections.abc import Sequence

from _majorityd_shared import clock
from majorityd_celery import _messages, _native, _revocations
from majorityd_celery._bindings import IDLE_EXPIRY, Binding
from majorityd_celery._cluster import Cluster
from majorityd_celery._daemons import Caller, duration
from majorityd_celery._errors import Failure, Refused, Unavailable, log
from majorityd_celery._leases import Lease
from majorityd_celery._prefetch import Delivery, Order, Prefetch

# A stop waits for the answer, because a cancelled call could lose an item until its lease expires.
WAIT_MAX = 2.0
# How much longer than its wait a try may take. An answer that comes too late costs its items an attempt.
MARGIN_MIN, MARGIN_MAX = 1.0, 10.0
CONSUMER_MAX = 128


def reserve(caller: Caller, prefetch: Prefetch, queue: str, order: Order) -> tuple[list[Delivery], bool]:
    """Makes one try. Also returns whether the queue had all that was ordered."""
    settings, keeper = caller.daemons.settings, prefetch.keeper
    name, ttl = settings.prefix + queue, settings.lease_ttl
    wait = min(ttl / 3, WAIT_MAX) if order.waits else 0
    request = {"queue": name, "maxItems": order.count, "leaseTtl": duration(ttl), "waitTimeout": duration(wait)}
    timeout = wait + min(max(ttl / 6, MARGIN_MIN), MARGIN_MAX)
    asked = clock.now()
    items = caller.try_once("QueueService/Reserve", {**request, "consumer": _consumer()}, timeout).body["items"]
    deliveries = []
    for item in items:
        lease = Lease.of(item, prefetch, name, asked)
        keeper.add(lease)
        try:
            message = _messages.decode(item.get("text"))
        except ValueError as error:
            keeper.nack(lease, dead=True, reason=str(error))
            continue
        lease.title = _messages.title(message)
        deliveries.append(Delivery(queue, lease, message))
    try:
        revoked = _revocations.look_up(caller, (delivery.message for delivery in deliveries))
    except BaseException:
        for delivery in deliveries:
            keeper.give_back(delivery.lease)
        raise
    for delivery in deliveries:
        delivery.is_revoked = bool(revoked) and str(delivery.message["headers"].get("id")) in revoked
    return deliveries, len(items) >= order.count


def _consumer() -> str:
    name = os.environ.get("MAJORITYD_CONSUMER") or f"{socket.gethostname()}:{os.getpid()}"
    return name.encode(errors="replace")[-CONSUMER_MAX:].decode(errors="ignore")


class Fetcher:
    """`temporary` has the bindings of a queue that should vanish with its consumer, and is None for other queues."""

    def __init__(self, cluster: Cluster, prefetch: Prefetch, queue: str, temporary: Sequence[Binding] | None) -> None:
        self._cluster, self._prefetch, self._temporary = cluster, prefetch, temporary
        self._caller = Caller(cluster.daemons)
        self._source = prefetch.add_source(queue)
        self._name = cluster.settings.prefix + queue
        self._failures = 0
        self._next_renewal = 0.0

    def run(self) -> None:
        try:
            while not self._source.is_cancelled:
                self._renew()
                self._fetch()
        except Refused as error:
            self._prefetch.fail(error)
        except Exception as error:
            # The worker connects again, with a new thread.
            self._prefetch.fail(Unavailable(f"reserving from the queue {self._name!r} has failed: {error!r}"))
            raise
        finally:
            self._prefetch.remove_source(self._source)
            self._caller.close()

    def _fetch(self) -> None:
        source, daemons = self._source, self._cluster.daemons
        worth_a_warning = len(daemons.settings.endpoints) + 1
        if not (order := self._prefetch.next_order(source)):
            if self._prefetch.is_stopping:
                self._prefetch.cancel()
            return
        try:
            deliveries, is_full = reserve(self._caller, self._prefetch, source.queue, order)
        except Unavailable as error:
            self._prefetch.fill(source, [], is_full=False)
            self._failures += 1
            if self._failures == worth_a_warning:
                log.warning("can't reserve from the queue %r; trying again: %s", self._name, error)
            _native.sleep(daemons.pause(self._failures))
            return
        self._prefetch.fill(source, deliveries, is_full)
        if self._failures >= worth_a_warning:
            log.warning("the queue %r is available again", self._name)
        self._failures = 0

    def _renew(self) -> None:
        """Keeps a temporary queue and its bindings. Both expire when this thread has ended."""
        now = time.monotonic()
        if self._temporary is None or now < self._next_renewal:
            return
        with contextlib.suppress(Failure):
            # The queue is new, or may have expired in an outage. Each such call is in the audit log.
            if now > self._next_renewal + IDLE_EXPIRY / 3 or not self._next_renewal:
                self._configure()
            for binding in self._temporary:
                self._cluster.bindings.add(self._caller, binding)
            self._next_renewal = now + IDLE_EXPIRY / 3

    def _configure(self) -> None:
        try:
            self._caller.call("QueueService/ConfigureQueue", {"queue": self._name, "idleExpiry": duration(IDLE_EXPIRY)})
        except Refused as error:
            log.warning("the temporary queue %r will stay when this process has ended: %s", self._name, error)
