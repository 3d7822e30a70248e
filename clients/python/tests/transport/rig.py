"""Real Celery workers on a real cluster, and a proxy that loses calls."""

import contextlib
import http.client
import http.server
import json
import os
import signal
import subprocess
import sys
import threading
import uuid
from pathlib import Path

import harness
from celery import Celery
from servers import LIMIT, until

# Short enough to outlast in a test, and long enough for a busy machine.
TTL = 9
POOLS = ["prefork", "threads", "solo", "gevent"]


class Site:
    """One application with a prefix of its own."""

    def __init__(self, stack, addresses):
        self.stack, self.addresses = stack, addresses
        self.folder = harness.temporary_folder(stack)
        self.prefix = f"shop-{uuid.uuid4().hex[:8]}/"
        (self.folder / "journal").touch()
        self.workers = []

    def settings(self, via=None, options=None, **more):
        return {
            "broker_url": ";".join(f"majorityd://{address}" for address in via or self.addresses),
            "broker_transport": "majorityd_celery:Transport",
            "broker_transport_options": {"prefix": self.prefix, **(options or {})},
            "broker_connection_retry_on_startup": True,
            "task_acks_late": True,
            "task_reject_on_worker_lost": True,
            **more,
        }

    def app(self, **settings):
        app = Celery(set_as_current=False)
        app.conf.update(self.settings(**settings))
        return self.stack.enter_context(app)

    def send(self, task, *arguments, **options):
        if not hasattr(self, "_producer"):
            self._producer = self.app()
        return self._producer.send_task(task, arguments, **options)

    def worker(self, *flags, pool="prefork", concurrency=1, env=None, wait=True, **settings):
        name = f"worker-{len(self.workers)}@test"
        flags = [f"--pool={pool}", f"--concurrency={concurrency}", f"--hostname={name}", *flags]
        if "--mingle" in flags:
            flags.remove("--mingle")
        else:
            flags.append("--without-mingle")
        self.workers.append(worker := Worker(self, name, flags, self.settings(**settings), env or {}))
        if wait:
            worker.wait_for_log(" ready.")
        return worker

    def journal(self, event):
        lines = (self.folder / "journal").read_text().splitlines()
        return [line.split()[1] for line in lines if line.startswith(f"{event} ")]

    def wait(self, condition):
        return until(condition, lambda: "\n".join(["waited in vain", *(it.log()[-3000:] for it in self.workers)]))

    def wait_for(self, event, *names):
        self.wait(lambda: set(names) <= set(self.journal(event)))

    def end(self, name="all"):
        (self.folder / f"end-{name}").touch()

    def call(self, method, **request):
        """Asks the last daemon, which no test harms."""
        with contextlib.closing(http.client.HTTPConnection(self.addresses[-1], timeout=LIMIT)) as connection:
            connection.request(
                "POST", f"/majority.v1.{method}", json.dumps(request), {"content-type": "application/json"}
            )
            return json.load(connection.getresponse())

    def queue(self, method, queue="celery", **request):
        return self.call(f"QueueService/{method}", queue=self.prefix + queue, **request)

    def counts(self, queue="celery"):
        found = self.queue("GetQueue", queue).get("queue", {})
        states = "ready", "delayed", "leased", "dead", "done"
        return {state: int(found[state]) for state in states if int(found.get(state, 0))}

    def wait_for_counts(self, queue="celery", **expected):
        until(
            lambda: self.counts(queue) == expected, lambda: f"{self.counts(queue)}\n" + self.workers[-1].log()[-3000:]
        )

    def items(self, state, queue="celery"):
        return self.queue("ListItems", queue, state=f"ITEM_STATE_{state.upper()}", withPayloads=True)["items"]


class Worker:
    def __init__(self, site, name, flags, settings, env):
        self.name, self._site, self._log = name, site, site.folder / name
        path = os.pathsep.join([str(Path(__file__).parent), *filter(None, [os.environ.get("PYTHONPATH")])])
        env = {**os.environ, "PYTHONPATH": path, "SETTINGS": json.dumps(settings), "C_FORCE_ROOT": "1", **env}
        command = [sys.executable, "-m", "celery", "--app=tasks", "worker", "--loglevel=INFO", *flags]
        with self._log.open("wb") as log:
            self.process = subprocess.Popen(
                command, cwd=site.folder, env=env, stdout=log, stderr=log, start_new_session=True
            )
        site.stack.callback(self.kill)

    def log(self):
        return self._log.read_text(errors="replace")

    def wait_for_log(self, text):
        self._site.wait(lambda: text in self.log())

    def terminate(self):
        self.process.terminate()

    def wait(self):
        self._site.wait(lambda: self.process.poll() is not None)
        return self.process.returncode

    def stop(self):
        self.terminate()
        assert self.wait() == 0, self.log()

    def kill(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


class Proxy:
    """Records calls. `fault(method, request)` may return "refuse", "lose" (the answer), or "entries" to fail each."""

    def __init__(self, stack, target):
        self.calls, self.fault = [], lambda method, request: None
        proxy = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                with contextlib.suppress(OSError, http.client.HTTPException):
                    proxy._forward(self, target)

            def log_message(self, *_):
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        stack.callback(server.server_close)
        stack.callback(server.shutdown)

    def of(self, method):
        return [request for name, request in list(self.calls) if name == method]

    def fail(self, methods, how="refuse", times=float("inf")):
        before = len(self.calls)

        def fault(method, _):
            return (
                how if method in methods and sum(name in methods for name, _ in self.calls[before:]) <= times else None
            )

        self.fault = fault

    def _forward(self, handler, target):
        method, body = handler.path.rpartition("/")[2], handler.rfile.read(int(handler.headers["content-length"]))
        request = json.loads(body[5:] if method == "Watch" else body)
        self.calls.append((method, request))
        fault = self.fault(method, request)
        if fault == "refuse":
            return handler.send_error(502)
        if fault == "entries":
            error = {"error": {"code": 14, "reason": "OUTCOME_UNKNOWN", "message": "made up"}}
            handler.send_response(200)
            handler.end_headers()
            return handler.wfile.write(json.dumps({"results": [error] * len(request["leases"])}).encode())
        with contextlib.closing(http.client.HTTPConnection(target)) as connection:
            connection.request("POST", handler.path, body, dict(handler.headers))
            response = connection.getresponse()
            if fault == "lose":
                return handler.send_error(502)
            handler.send_response(response.status)
            handler.end_headers()
            while data := response.read1():
                handler.wfile.write(data)
