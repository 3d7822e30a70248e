"""The HTTP workers that the manual and the examples show."""

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import ROOT, expect, free_ports, temporary_folder, tools
from recipe_tests.clients import EXAMPLES, run
from recipe_tests.stage import Stage


def drain(stage: Stage, queue: str, port: int, *server: object) -> tuple[str, str]:
    """Returns the numbers of done and dead items."""
    flags = ["--drain", "--concurrency=8", f"--url=http://127.0.0.1:{port}/job"]
    stage.daemons[0].command("queue", "work", queue, *flags, "--", *server)
    counts = stage.call("QueueService/GetQueue", queue=queue)["queue"]
    return counts["done"], counts["dead"]


def handlers(stage: Stage) -> None:
    """The guide's handlers finish one item, and fail an empty one."""
    tools.need("node", "nodejs")
    tools.install_debian("php-cli", "golang-go")
    folder, [port] = temporary_folder(stage.stack), free_ports(1)
    blocks = re.findall(r"```(js|php|go)\n(.*?)```", (ROOT / "docs/guides/http-workers.md").read_text(), re.DOTALL)
    expect(blocks[0][1] in (ROOT / "README.md").read_text(), "the README has another handler than the guide")
    for language, code in blocks[:3]:
        (folder / f"job.{language}").write_text(code.replace("3000", str(port)))
    run("go", "build", "-o", folder / "job", folder / "job.go")
    for file, words in ("job.js", ["node"]), ("job.php", ["php", "-S", f"127.0.0.1:{port}"]), ("job", []):
        stage.call("QueueService/ConfigureQueue", queue=file, maxAttempts=1)
        stage.call("QueueService/Put", queue=file, items=[{"id": "a", "text": "alice"}, {"id": "b", "text": ""}])
        expect(drain(stage, file, port, *words, folder / file) == ("1", "1"), f"{file} has not done its work")


def webhooks(stage: Stage) -> None:
    """The webhook service keeps a customer's order through a retry and a permanent failure."""
    tools.need("node", "nodejs")
    seen, statuses = [], [503, 200, 410, 200]

    class Customer(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            seen.append(int(self.rfile.read(1)))
            self.wfile.write(f"HTTP/1.0 {statuses.pop(0)} X\r\nretry-after: 0\r\n\r\n".encode())

    customer = stage.stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Customer))
    threading.Thread(target=customer.serve_forever).start()
    stage.stack.callback(customer.shutdown)
    hooks = [{"url": f"http://127.0.0.1:{customer.server_port}/", "event": event} for event in (1, 2, 3)]
    items = [{"id": f"event-{it['event']}", "text": json.dumps(it), "group": "acme"} for it in hooks]
    stage.call("QueueService/Put", queue="hooks", items=items)
    [port] = free_ports(1)
    counts = drain(stage, "hooks", port, "env", f"PORT={port}", "node", EXAMPLES / "webhooks/server.mjs")
    expect((seen, counts) == ([1, 1, 2, 3], ("2", "1")), f"the customer has got {seen}; done and dead: {counts}")


SCENES = {"handlers": handlers, "webhooks": webhooks}
