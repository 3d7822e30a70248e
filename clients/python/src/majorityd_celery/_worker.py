"""Prepares a Celery worker for this transport, and returns its unstarted tasks when a shutdown begins."""

from __future__ import annotations

from typing import Any

from celery import bootsteps, signals
from celery.concurrency import prefork
from celery.worker.consumer import Mingle, Tasks

from majorityd_celery import _native, _requests
from majorityd_celery._errors import log
from majorityd_celery._prefetch import Prefetch


def prepare(app: Any) -> None:
    # A new worker then learns from the others which tasks are revoked.
    Mingle.compatible_transports.add("majorityd")
    app.steps["consumer"].add(Leases)
    signals.task_received.connect(_requests.follow)


class Leases(bootsteps.StartStopStep):
    """Returns the unstarted tasks when a shutdown begins. Celery would keep them until the running ones have ended."""

    requires = (Tasks,)
    _prefetch: Prefetch | None = None

    def start(self, consumer: Any) -> None:
        """Runs again after each reconnect."""
        if not self._prefetch:
            _warn_of(consumer.app.conf)
            self._watch_for_shutdown(consumer.controller)
            if isinstance(consumer.pool, prefork.TaskPool) and consumer.pool.flush:
                _keep_running_jobs(consumer.pool)
        self._prefetch = consumer.task_consumer.channel.consumers.get().prefetch

    def _watch_for_shutdown(self, worker: Any) -> None:
        signals.worker_shutting_down.connect(self._on_signal)
        # From 5.5 on, a cold shutdown begins with this method, and sends its signal at the end.
        if wait := getattr(worker, "wait_for_soft_shutdown", None):

            def return_and_wait() -> None:
                self._on_signal()
                wait()

            worker.wait_for_soft_shutdown = return_and_wait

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


def _warn_of(settings: Any) -> None:
    if not (settings.task_acks_late and settings.task_reject_on_worker_lost):
        log.warning("a task is lost if its process dies: set task_acks_late and task_reject_on_worker_lost")
    if settings.task_protocol == 1:
        log.warning("a revoked task may run, and an expired one gets no state: set task_protocol to 2")
    if str(settings.result_backend).startswith("rpc"):
        log.warning("with rpc://, results may not arrive, and their queues stay: use another result backend")


def _keep_running_jobs(pool: Any) -> None:
    """At a shutdown or a reconnect, the pool `prefork` forgets tasks that run, and never acks them.

    Before 5.7 it forgets all of them. From then on it forgets those whose process has not confirmed them yet.
    """
    flush, jobs = pool.flush, pool._pool._cache

    def will_run(job: Any) -> bool:
        return bool(job._accepted or (job._write_to and job._writer() not in pool._pool._active_writers))

    def flush_unstarted() -> None:
        running = {id: job for id, job in list(jobs.items()) if will_run(job)}
        flush()
        jobs.update({id: job for id, job in running.items() if not job.ready()})

    pool.flush = flush_unstarted
