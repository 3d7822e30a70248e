"""A Celery worker with the transport. See ../clients.py."""

import os
import sys
import time

from celery import Celery
from celery.exceptions import Reject
from kombu import Queue


def work() -> None:
    # A task has no fencing token.
    name = f"{os.environ['ACTOR']} {time.time_ns()}"
    while True:
        os.write(1, f"{name} step\n".encode())
        time.sleep(0.1)
        if os.path.exists("abort"):
            raise Reject(requeue=True)
        if os.path.exists("finish"):
            os.write(1, f"{name} done\n".encode())
            return


app = Celery()
app.conf.update(
    broker_url="majorityd://",
    broker_transport="majorityd_celery:Transport",
    broker_transport_options={"lease_ttl": int(os.environ["TTL"])},
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_cancel_long_running_tasks_on_connection_loss=True,
    # A scene takes the first request with the queue's name for a reservation.
    task_queues=[Queue(sys.argv[2], no_declare=True)],
)
app.task(name="work")(work)
app.worker_main(["worker", "--without-mingle", f"--concurrency={os.environ['CONCURRENCY']}"])
