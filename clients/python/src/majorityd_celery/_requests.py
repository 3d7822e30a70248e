"""Ties the lease of an item to Celery's request for its task, from its arrival at a worker to its end."""

from __future__ import annotations

import functools
import weakref
from collections.abc import Callable
from typing import Any

from celery.concurrency import thread
from celery.concurrency.base import BasePool
from celery.exceptions import TaskRevokedError
from celery.worker import state

from majorityd_celery._channel import Channel
from majorityd_celery._errors import log
from majorityd_celery._leases import Lease, Stage

USUAL_STRATEGY = "celery.worker.strategy:default"


class _NotStarted(Exception):
    pass


def follow(sender: Any, request: Any, **_: object) -> None:
    """Celery has got a task. It may wait there for a process, for its rate limit or for its ETA."""
    message = getattr(request, "message", None)
    channel = getattr(message, "channel", None)
    # Other strategies, such as that for batches, start tasks in their own ways.
    if not message or not isinstance(channel, Channel) or request.task.Strategy != USUAL_STRATEGY:
        return
    if lease := channel.consumers.get().prefetch.lease(message.delivery_tag):
        _Follower(request, sender.pool, channel, lease)


class _Follower:
    """Replaces some methods of one request, and lives as long as its request or its lease."""

    def __init__(self, request: Any, pool: Any, channel: Channel, lease: Lease) -> None:
        # A cycle would keep a dropped request alive.
        self._request: Callable[[], Any] = weakref.ref(request)
        self._pool, self._channel, self._lease = pool, channel, lease
        self._prefetch = channel.consumers.get().prefetch
        self._tag: int = request.message.delivery_tag
        self._is_killed = False
        # These pools take a task before they have room for it.
        self._starts_later = pool.is_green or isinstance(pool, thread.TaskPool)
        self._prefetch.defer(lease, self._is_dropped)
        request.execute_using_pool = self._execute
        # The pool keeps the request alive only through its callbacks, so one of these three has to stay.
        if self._starts_later:
            request.on_accepted = self._accept
        else:
            request.on_success = functools.partial(self._call, "on_success")
            request.on_failure = functools.partial(self._call, "on_failure")
        request.cancel = self._cancel
        request._on_ack = functools.partial(self._ack, request._on_ack)
        request._on_reject = functools.partial(self._reject, request._on_reject)

    def _original(self, method: str) -> Callable[..., Any]:
        request = self._request()
        return functools.partial(getattr(type(request), method), request)

    # ----------------------------------------------------------------------------
    # The start

    def _execute(self, *arguments: object, **options: object) -> object:
        if not self._starts_later:
            # The worker takes this error as "next task, please", and records nothing.
            self._begin_or_raise(TaskRevokedError)
        result = self._call("execute_using_pool", *arguments, **options)
        if hasattr(result, "link_exception"):
            result.link_exception(lambda greenlet: self._on_escape(greenlet.exception))
        elif isinstance(result, thread.ApplyResult):
            result.f.add_done_callback(lambda it: self._on_escape(None if it.cancelled() else it.exception()))
        return result

    def _accept(self, *arguments: object) -> None:
        if self._pool.is_green:
            from greenlet import GreenletExit

            self._begin_or_raise(GreenletExit)
        else:
            self._begin_or_raise(_NotStarted)
        self._original("on_accepted")(*arguments)

    def _begin_or_raise(self, refusal: type[BaseException]) -> None:
        """A task starts only if its item has not been returned or lost while it waited."""
        if not self._prefetch.begin(self._lease):
            self._forget()
            raise refusal

    # ----------------------------------------------------------------------------
    # The end

    def _ack(self, original: Callable[..., object], *arguments: object) -> None:
        """Celery leaves acks to its loop. That runs late with threads and gevent, and before 5.7 not in a shutdown."""
        if self._is_killed:
            self._prefetch.keeper.give_back(self._lease)
        else:
            self._channel.basic_ack(self._tag)
        original(*arguments)

    def _reject(self, original: Callable[..., object], logger: object, errors: object, requeue: bool = False) -> None:
        self._channel.basic_reject(self._tag, requeue)
        original(logger, errors, requeue)

    def _cancel(self, *arguments: object, **options: object) -> None:
        """For a cold shutdown or a lost connection. The task has to run again."""
        # A pool that can't end tasks raises an exception. That ends the worker, or with `solo` fails and acks the task.
        if getattr(self._pool.terminate_job, "__func__", None) is BasePool.terminate_job:
            return
        # Celery takes a killed greenlet for a success.
        self._is_killed = self._pool.is_green
        self._original("cancel")(*arguments, **options)

    def _call(self, method: str, *arguments: object, **options: object) -> Any:
        try:
            return self._original(method)(*arguments, **options)
        except TaskRevokedError:
            raise
        except BaseException as error:
            self._on_escape(error)
            raise

    def _on_escape(self, error: BaseException | None) -> None:
        """Celery neither acks nor rejects a task that raises MemoryError or SystemExit, and may end the worker."""
        if error is not None and self._lease.stage is Stage.RUNNING:
            log.error("%s has ended without a result: %r", self._lease, error)
            self._forget()
            self._channel.basic_reject(self._tag, requeue=True)

    def _forget(self) -> None:
        if (request := self._request()) is None:
            return
        state.reserved_requests.discard(request)
        state.active_requests.discard(request)
        # The same task may have come again.
        if state.requests.get(request.id) is request:
            del state.requests[request.id]

    def _is_dropped(self) -> bool:
        """Whether Celery will never ack the task. Its lease must not be extended for ever."""
        request, is_connected = self._request(), self._channel.connection is not None
        if request is None:
            # If it has run, it may be dropped again and again.
            if self._lease.stage is Stage.RUNNING and is_connected and not self._prefetch.is_stopping:
                self._lease.has_failed = True
            return True
        # At a reconnect, the pool forgets the tasks that it has not sent to a process yet.
        return not is_connected and (request._already_cancelled or request.time_start is None)
