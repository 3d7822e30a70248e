"""Follows docs/guides/celery.md with examples/celery, while customers place orders."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import sqlite3
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from celery_tests.versions import Installation
from harness import PATIENCE, ROOT, Cluster, Process, Redis, expect, free_ports, temporary_folder, until

BEFORE = """from mysite.settings import *
del CELERY_BROKER_TRANSPORT, CELERY_BROKER_TRANSPORT_OPTIONS, CELERY_TASK_ACKS_LATE, CELERY_TASK_REJECT_ON_WORKER_LOST
"""
SUBJECTS = "Your receipt", "How was it?"


class Site:
    def __init__(self, stack: ExitStack, installation: Installation) -> None:
        self._stack, self._installation = stack, installation
        self._folder = temporary_folder(stack) / "project"
        shutil.copytree(ROOT / "examples/celery", self._folder)
        (self._folder / "before.py").write_text(BEFORE)
        installation.run("manage", "migrate", "--run-syncdb", cwd=self._folder)
        self.env: dict[str, str] = {}
        self.orders: list[int] = []
        self._port = 0
        self._ordering = threading.Lock()
        self._web: Process | None = None

    def start(self, *words: object) -> Process:
        env = {**self.env, "PATH": f"{self._installation.bin}:{os.environ['PATH']}", "C_FORCE_ROOT": "1"}
        return Process(self._stack, "env", "-u", "PYTHONPATH", "-C", self._folder, *words, env=env)

    def celery(self, *words: object) -> Process:
        return self.start("celery", "-A", "mysite", *words)

    def worker(self, name: str) -> Process:
        worker = self.celery("worker", "--concurrency=3", "--loglevel=INFO", f"--hostname={name}@test")
        worker.wait_for_log(r" ready\.")
        return worker

    def beat(self) -> Process:
        return self.start(self._installation.binary, "elect", "beat", "--", "celery", "-A", "mysite", "beat", "-lINFO")

    def replace_web_server(self) -> None:
        [port] = free_ports(1)
        old, self._web = self._web, self.start("python", "manage.py", "runserver", "--noreload", port)
        self._web.wait_for_listener(f"127.0.0.1:{port}")
        with self._ordering:
            self._port = port
        if old:
            old.stop()

    def place_orders(self, enough: threading.Event) -> None:
        while not enough.wait(0.3):
            with self._ordering:
                self.orders.append(request(self._port, "POST", "/orders")["order"])

    def mails(self) -> Counter[tuple[int, str]]:
        with contextlib.closing(sqlite3.connect(self._folder / "db.sqlite3", timeout=PATIENCE)) as database:
            return Counter(database.execute("select order_id, subject from mysite_mail"))

    def wait_for_mails(self, orders: list[int]) -> None:
        wanted = {(order, subject) for order in orders for subject in SUBJECTS}
        until(lambda: wanted <= self.mails().keys(), lambda: f"not sent: {wanted - self.mails().keys()}", pause=0.5)

    def go_on(self) -> None:
        """Until ten more orders have been placed, and ten more mails sent."""
        orders, mails = len(self.orders) + 10, len(self.mails()) + 10
        until(lambda: len(self.orders) > orders and len(self.mails()) > mails, lambda: "the site has stopped", 0.3)


def request(port: int, method: str, path: str) -> Any:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        expect(response.status == 200, f"{method} {path} has failed with {response.status}")
        return json.load(response)


def example(stack: ExitStack, installation: Installation) -> str:
    """the Django project moves over from Redis, and meets a deploy, a killed server and a killed beat"""
    site, enough = Site(stack, installation), threading.Event()
    cluster = Cluster(stack, installation.binary, daemons=2, tcp=True)
    site.env = {"DJANGO_SETTINGS_MODULE": "before", "CELERY_BROKER_URL": f"redis://{Redis(stack, tcp=True).address}"}
    old_worker = site.worker("redis")
    site.replace_web_server()
    with ThreadPoolExecutor(1) as thread:
        customers = thread.submit(site.place_orders, enough)
        try:
            site.go_on()
            site.env = {"MAJORITYD_ENDPOINT": ",".join(cluster.endpoints)}
            site.env["CELERY_BROKER_URL"] = ";".join(f"majorityd://{daemon.address}" for daemon in cluster.daemons)
            workers = [site.worker(name) for name in "ab"]
            site.replace_web_server()
            site.wait_for_mails(list(site.orders))
            old_worker.stop()
            workers = deploy(site, cluster, workers)
            cluster.nodes[0].kill()
            site.go_on()
            kill_beat(site, workers)
            watch(site)
        finally:
            enough.set()
            customers.result()
    site.wait_for_mails(site.orders)
    for worker in workers:
        worker.stop()
    queue = json.loads(cluster.daemons[0].command("queue", "get", "mysite/celery", "--json"))["queue"]
    expect(queue["leased"] == queue["dead"] == queue["delayed"] == "0", f"tasks are left: {queue}")
    expect(site.mails().total() == 2 * len(site.orders), f"sent twice: {site.mails().most_common(5)}")
    return f"{len(site.orders)} orders, {site.mails().total()} mails"


def deploy(site: Site, cluster: Cluster, old: list[Process]) -> list[Process]:
    workers = []
    for name, worker, daemon in zip("cd", old, cluster.daemons, strict=True):
        workers.append(site.worker(name))
        worker.stop()
        expect(worker.exit_code() == 0 and "ERROR" not in worker.log(), f"a worker has logged errors:\n{worker.log()}")
        daemon.restart()
        daemon.wait_until_healthy()
        site.go_on()
    site.replace_web_server()
    return workers


def kill_beat(site: Site, workers: list[Process]) -> None:
    def wait_for_report() -> None:
        def reports() -> int:
            return sum(worker.log().count(" orders, ") for worker in workers)

        before = reports()
        until(lambda: reports() > before, lambda: "beat's task does not run")

    leader = site.beat()
    wait_for_report()
    successor = site.beat()
    wait_for_report()
    expect("beat: Starting" not in successor.log(), "two beats run")
    os.kill(leader.pid, signal.SIGKILL)
    successor.wait_for_log("Sending due task")
    wait_for_report()
    successor.stop()


def watch(site: Site) -> None:
    """Flower turns the workers' events on, and shows workers and tasks."""
    [port] = free_ports(1)
    site.env["FLOWER_UNAUTHENTICATED_API"] = "true"
    flower = site.celery("flower", "--address=127.0.0.1", f"--port={port}")
    flower.wait_for_listener(f"127.0.0.1:{port}")

    def shows_all() -> bool:
        time.sleep(1)
        workers = request(port, "GET", "/api/workers?refresh=1")
        return workers.keys() == {"c@test", "d@test"} and bool(request(port, "GET", "/api/tasks?state=SUCCESS"))

    flower.wait_for(shows_all, "show both workers and a finished task")
    flower.stop()
