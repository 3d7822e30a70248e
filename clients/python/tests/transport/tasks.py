"""The application of these tests. Its tasks append to the file `journal`, and wait for files in the same folder."""

import ctypes
import json
import os
import signal
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import Reject

app = Celery("tasks")
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))


def note(*words):
    with open("journal", "a") as file:
        file.write(" ".join(map(str, words)) + "\n")


@app.task(name="quick")
def quick(name, padding=""):
    note("start", name)
    note("done", name)


@app.task(name="pid")
def pid():
    note("pid", os.getpid())


@app.task(name="wait")
def wait(name):
    note("start", name)
    while not Path(f"end-{name}").exists() and not Path("end-all").exists():
        time.sleep(0.05)
    note("done", name)


@app.task(name="compute")
def compute(name, seconds):
    """Lets no other greenlet run."""
    note("start", name)
    ctypes.CDLL(None).sleep(seconds)
    note("done", name)


@app.task(name="again", bind=True)
def again(self, name):
    note("start", name)
    if self.request.retries < 2:
        raise self.retry(countdown=0)
    note("done", name)


@app.task(name="wait_and_retry", bind=True)
def wait_and_retry(self, name):
    if self.request.retries:
        return note("done", name)
    note("start", name)
    while not Path("end-all").exists():
        time.sleep(0.05)
    raise self.retry(countdown=0)


@app.task(name="escape")
def escape(name):
    """Raises an exception that Celery does not take for the failure of a task."""
    note("start", name)
    raise {"memory": MemoryError, "exit": SystemExit}[name]


@app.task(name="send")
def send(queue):
    quick.apply_async(["sent"], queue=queue)


@app.task(name="requeue")
def requeue(name):
    note("start", name)
    raise Reject(requeue=True)


@app.task(name="crash")
def crash(name):
    note("start", name)
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(name="locked")
def locked(name, address):
    import majorityd

    with majorityd.connect(address).lock(name, wait=30):
        note("done", name)
