"""The HTTP workers that the README and the examples show. tests/scripts/frameworks runs the guide's other set-ups."""

import json
import re
import threading
import time
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from harness import ROOT, expect, free_ports, temporary_folder, tools
from recipe_tests.clients import EXAMPLES
from recipe_tests.stage import Stage

# Seconds: the default `backoff_max`, and the longest delay that the webhook service grants.
BACKOFF_MAX = 300
DELAY_MAX = 3600


def get_item(stage: Stage, queue: str, name: str) -> Any:
    return stage.call("QueueService/GetItem", queue=queue, id=name)["item"]


def readme_handler(stage: Stage) -> None:
    """The README's handler, which is also the guide's first one, takes JSON and survives errors."""
    tools.need("node", "nodejs")
    readme = (ROOT / "README.md").read_text()
    code = re.findall(r"```js\n(.*?)```", (ROOT / "docs/guides/http-workers.md").read_text(), re.DOTALL)[0]
    expect(code in readme, "the README has another handler than the guide")
    [port] = free_ports(1)
    file = temporary_folder(stage.stack) / "server.js"
    file.write_text(code.replace("3000", str(port)))
    [command] = re.findall(r"`majorityd (queue work mail .*) -- node server.js`", readme)
    jobs = {"no-json": "alice", "throws": "null", "good": '{"to": "alice"}'}
    stage.call("QueueService/ConfigureQueue", queue="mail", maxAttempts=1)
    stage.call("QueueService/Put", queue="mail", items=[{"id": name, "text": text} for name, text in jobs.items()])
    words = command.replace("3000", str(port)).split()
    worker = stage.daemons[0].client(stage.stack, *words, "--drain", "--", "node", file)
    expect(worker.wait() == 1, "the worker should fail, because two jobs are dead")
    expect("sending to alice" in worker.log(), "the handler has not done its work")
    for name, error in ("no-json", "SyntaxError"), ("throws", "TypeError"):
        item = get_item(stage, "mail", name)
        expect("500" in item["reason"] and error in worker.log(), f"the handler has not answered 500: {item}")
        expect(error not in item["details"], f"the item has the body of the answer: {item}")
    counts = stage.call("QueueService/GetQueue", queue="mail")["queue"]
    expect((counts["done"], counts["dead"]) == ("1", "2"), f"one item should be done, and two dead: {counts}")


def deliver(stage: Stage, queue: str, answers: dict[str, list[tuple[int, str]]], group: str | None = None) -> list[str]:
    """Runs the webhook service until the customer has given these statuses and Retry-After headers to each event.

    Returns the events in the order of their arrival.
    """
    tools.need("node", "nodejs")
    seen: list[str] = []

    class Customer(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            event = json.loads(self.rfile.read(int(self.headers["content-length"])))
            status, delay = answers[event][seen.count(event)]
            seen.append(event)
            self.wfile.write(f"HTTP/1.0 {status} X\r\nretry-after: {delay}\r\n\r\n".encode())

    customer = stage.stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Customer))
    threading.Thread(target=customer.serve_forever).start()
    stage.stack.callback(customer.shutdown)
    url = f"http://127.0.0.1:{customer.server_port}/"
    items = [{"id": event, "text": json.dumps({"url": url, "event": event}), "group": group} for event in answers]
    stage.call("QueueService/Put", queue=queue, items=items)
    [port] = free_ports(1)
    flags = [f"--max-items={sum(map(len, answers.values()))}", "--concurrency=8", "--content-type=application/json"]
    server = ["env", f"PORT={port}", "node", EXAMPLES / "webhooks/server.mjs"]
    stage.daemons[0].command("queue", "work", queue, *flags, f"--url=http://127.0.0.1:{port}/job", "--", *server)
    return seen


def webhooks(stage: Stage) -> None:
    """The webhook service keeps a customer's order through a retry and a permanent failure."""
    answers = {"retried": [(503, ""), (200, "")], "removed": [(410, "")], "last": [(200, "")]}
    seen = deliver(stage, "hooks", answers, group="acme")
    expect(seen == ["retried", "retried", "removed", "last"], f"the customer has got {seen}")
    counts = stage.call("QueueService/GetQueue", queue="hooks")["queue"]
    expect((counts["done"], counts["dead"]) == ("2", "1"), f"two items should be done, and one dead: {counts}")
    reason = get_item(stage, "hooks", "removed")["reason"]
    expect(reason == "the customer has removed this endpoint", f"the dead item has the reason {reason!r}")


def webhook_delays(stage: Stage) -> None:
    """A customer's Retry-After can lengthen the back-off to an hour, and can't shorten it."""
    # With this back-off, an item is still delayed when the scene looks at it.
    stage.call("QueueService/ConfigureQueue", queue="hooks", backoffMin=f"{BACKOFF_MAX}s")
    cases = {
        "at-once": ("0", BACKOFF_MAX),
        "past-date": (formatdate(0, usegmt=True), BACKOFF_MAX),
        "nonsense": ("soon", BACKOFF_MAX),
        "longer": ("1200", 1200),
        "later-date": (formatdate(time.time() + 1200, usegmt=True), 1200),
        "days": ("432000", DELAY_MAX),
    }
    deliver(stage, "hooks", {name: [(429, asked)] for name, (asked, _) in cases.items()})
    for name, (asked, delay) in cases.items():
        item = get_item(stage, "hooks", name)
        expect(item["reason"] == "the customer answers 429", f"the item has the reason {item['reason']!r}")
        remaining = float((item.get("remaining") or "0s").removesuffix("s"))
        is_right = delay / 2 < remaining <= delay + 1
        expect(is_right, f"after Retry-After: {asked}, the item waits for {remaining} s instead of {delay} s")


SCENES = {"readme-handler": readme_handler, "webhooks": webhooks, "webhook-delays": webhook_delays}
