"""What a Celery worker has to tell the transport: when a task really begins, and when the shutdown does."""

from __future__ import annotations

import functools
import weakref
from collections.abc import Callable
from typing import Any

from celery import bootsteps, signals
from celery.concurrency import thread
from celery.exceptions import TaskRevokedError
from celery.worker import state
from celery.worker.consumer import Mingle, Tasks

from majorityd_celery import _native
from majorityd_celery._channel import Channel
from majorityd_celery._errors import log
from majorityd_celery._leases import Lease, Stage
from majorityd_celery._prefetch import Prefetch

USUAL_STRATEGY = "celery.worker.strategy:default"


def prepare(app: Any) -> None:
    # A new worker then learns from the others which tasks are revoked.
    Mingle.compatible_transports.add("majorityd")
    app.steps["consumer"].add(Leases)
    signals.task_received.connect(_follow)


class Leases(bootsteps.StartStopStep):
    """Returns the unstarted tasks when a shutdown begins. Celery would keep them until the running ones have ended."""

    requires = (Tasks,)
    _prefetch: Prefetch | None = None

    def start(self, consumer: Any) -> None:
        settings = consumer.app.conf
        if not self._prefetch and not (settings.task_acks_late and settings.task_reject_on_worker_lost):
            log.warning("a task is lost if its process dies: set task_acks_late and task_reject_on_worker_lost")
        self._prefetch = consumer.task_consumer.channel.consumers.get().prefetch
        signals.worker_shutting_down.connect(self._on_signal)

    def close(self, consumer: Any) -> None:
        if self._prefetch:
            self._prefetch.is_stopping = True
            self._prefetch.cancel()

    def _on_signal(self, **_: object) -> None:
        """The pools `solo` and `gevent` get to `close` only after a task has ended."""
        if self._prefetch:
            self._prefetch.is_stopping = True
            # The signal may have interrupted code that holds the lock.
            _native.start_thread(self._prefetch.cancel)

    def info(self, consumer: Any) -> dict[str, Any]:
        """Replaces a part of `inspect stats`, which would show the token."""
        if not consumer.connection:
            return {}
        broker = consumer.connection.info()
        options = {name: value for name, value in broker["transport_options"].items() if name != "token"}
        return {"broker": {**{k: v for k, v in broker.items() if k != "password"}, "transport_options": options}}


class _NotStarted(Exception):
    pass


def _follow(sender: Any, request: Any, **_: object) -> None:
    """Celery has got a task. It may wait there for a process, for its rate limit or for its ETA."""
    message = getattr(request, "message", None)
    channel = getattr(message, "channel", None)
    # Other strategies, such as that for batches, start tasks in their own ways.
    if not message or not isinstance(channel, Channel) or request.task.Strategy != USUAL_STRATEGY:
        return
    prefetch = channel.consumers.get().prefetch
    if not (lease := prefetch.lease(message.delivery_tag)):
        return
    # A cycle would keep a dropped request alive.
    known = weakref.ref(request)
    prefetch.defer(lease, functools.partial(_is_dropped, known, lease, channel))
    _guard_start(known, sender.pool, functools.partial(prefetch.begin, lease))
    _settle_at_once(request, channel, message.delivery_tag)


def _guard_start(known: weakref.ref[Any], pool: Any, begin: Callable[[], bool]) -> None:
    """Lets the task start only if its item has not been returned or lost while it waited."""
    refusal: type[BaseException]
    if pool.is_green:
        from greenlet import GreenletExit

        name, refusal = "on_accepted", GreenletExit
    elif isinstance(pool, thread.TaskPool):
        # This pool takes all tasks at once, and calls this method when a thread is free.
        name, refusal = "on_accepted", _NotStarted
    else:
        # The worker takes this error as "next task, please", and records nothing.
        name, refusal = "execute_using_pool", TaskRevokedError

    def guarded(*arguments: object, **options: object) -> object:
        request: Any = known()
        if begin():
            return getattr(type(request), name)(request, *arguments, **options)
        state.reserved_requests.discard(request)
        # The same task may have come again.
        if state.requests.get(request.id) is request:
            del state.requests[request.id]
        raise refusal

    setattr(known(), name, guarded)


def _settle_at_once(request: Any, channel: Channel, tag: int) -> None:
    """Celery leaves acks to its loop. That runs late with threads and gevent, and before 5.7 not in a warm shutdown."""
    ack, reject = request._on_ack, request._on_reject

    def on_ack(*arguments: object) -> None:
        channel.basic_ack(tag)
        ack(*arguments)

    def on_reject(logger: object, errors: object, requeue: bool = False) -> None:
        channel.basic_reject(tag, requeue)
        reject(logger, errors, requeue)

    request._on_ack, request._on_reject = on_ack, on_reject


def _is_dropped(known: weakref.ref[Any], lease: Lease, channel: Channel) -> bool:
    """Whether Celery will never ack the task. Its lease must not be extended for ever."""
    request = known()
    if request is None:
        # If it has run, it may be dropped again and again.
        lease.has_failed = lease.has_failed or (lease.stage is Stage.RUNNING and channel.connection is not None)
        return True
    # At a reconnect, the pool forgets the tasks that it has not sent to a process yet.
    return channel.connection is None and (request._already_cancelled or request.time_start is None)
