"""The cluster of the checklist, with many daemons and much data."""

import base64
import contextlib
import http.client
import json
import os
import shlex
import ssl
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import PATIENCE, Process, expect, free_ports
from harness.checklist import Reader

BATCH = 500


def resting_names(count: int) -> Iterator[list[str]]:
    for first in range(0, count, BATCH):
        yield [f"resting/{number}" for number in range(first, min(first + BATCH, count))]


class Cluster:
    """Also gives this process the operator's variables, which its clients inherit."""

    def __init__(self, stack: ExitStack, binary: Path, daemons: int) -> None:
        self.reader = reader = Reader(stack, binary)
        self.servers, settings = reader.start_servers(), reader.configure_daemons()
        self.ports = [reader.grpc, *free_ports(daemons - 1)]
        self.endpoints = [f"https://127.0.0.1:{port}" for port in self.ports]
        targets = [f"127.0.0.1:{port}" for port in free_ports(daemons)]
        serve = f"{shlex.quote(str(binary.resolve()))} serve --config {settings}"
        self.daemons = [
            reader.start(f"{serve} --set grpc.listen=127.0.0.1:{port} --set http.listen={target}", port)
            for port, target in zip(self.ports, targets, strict=True)
        ]
        reader.run(reader.block("cluster bootstrap"))
        os.environ["MAJORITYD_TLS_CA"] = str(reader.folder / "ca.crt")
        os.environ["MAJORITYD_TOKEN_FILE"] = str(reader.folder / "ops.token")
        for number in range(daemons):
            self.wait_until_healthy(number)
        reader.start_prometheus(reader.block("scrape_configs").replace(f'["127.0.0.1:{reader.http}"]', str(targets)))

    def wait_until_healthy(self, daemon: int) -> None:
        flags = ["--wait=5m", "--follow-joins", f"--endpoint={self.endpoints[daemon]}"]
        with ExitStack() as stack:
            status = Process(stack, self.reader.folder / "majorityd", "status", *flags)
            expect(status.wait(15 * PATIENCE) == 0, "the cluster does not become healthy")

    def restart_server(self, number: int) -> None:
        self.wait_until_healthy(0)
        self.servers[number].restart()
        self.wait_until_healthy(0)

    def restart_daemon(self, number: int) -> None:
        daemon = self.daemons[number]
        daemon.stop()
        expect(daemon.exit_code() == 0, f"daemon {number} has ended with {daemon.exit_code()}")
        daemon.restart()
        self.wait_until_healthy(number)

    def call(self, method: str, **request: object) -> Any:
        token = (self.reader.folder / "ops.token").read_text().strip()
        headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
        tls = ssl.create_default_context(cafile=self.reader.folder / "ca.crt")
        connection = http.client.HTTPSConnection("127.0.0.1", self.ports[0], timeout=PATIENCE, context=tls)
        with contextlib.closing(connection):
            connection.request("POST", f"/majority.v1.{method}", json.dumps(request), headers)
            response = connection.getresponse()
            answer = json.load(response)
        errors = [result["error"] for result in answer.get("results", []) if "error" in result]
        expect(response.status == 200 and not errors, f"{method} has failed: {errors[:1] or answer}")
        return answer

    def counts(self, queue: str) -> Counter[str]:
        found = self.call("QueueService/GetQueue", queue=queue)["queue"]
        states = "ready", "blocked", "delayed", "leased", "dead", "done"
        return +Counter({state: int(found.get(state, 0)) for state in states})

    def store(self, records: int) -> None:
        """Half of them are keys, and half are items."""
        for names in resting_names(records // 2):
            self.call("KvService/BatchSet", items=[{"key": name, "text": name} for name in names])
            self.call("QueueService/Put", queue="resting", items=[{"text": name} for name in names])

    def changed_records(self, records: int) -> Iterator[str]:
        for names in resting_names(records // 2):
            results = self.call("KvService/BatchGet", keys=names)["entries"]
            for name, result in zip(names, results, strict=True):
                if text_of(result) != name:
                    yield f"the key {name} has changed: {result}"
        expected = [name for names in resting_names(records // 2) for name in names]
        if (found := list(self.payloads("resting"))) != expected:
            yield f"the {len(expected)} resting items have changed, and are now {len(found)}"

    def payloads(self, queue: str) -> Iterator[str]:
        request = {"queue": queue, "state": "ITEM_STATE_READY", "pageSize": BATCH, "withPayloads": True}
        while request.get("pageToken") != "":
            page = self.call("QueueService/ListItems", **request)
            yield from (base64.b64decode(item["payload"]).decode() for item in page["items"])
            request["pageToken"] = page["nextPageToken"]

    def owners(self, lock: str) -> list[str]:
        return [holder["owner"] for holder in self.call("LockService/GetLock", name=lock)["lock"]["holders"]]

    def alerts(self, severity: str) -> list[str]:
        """The alerts that have fired at any time."""
        seen = self.reader.series("avg_over_time(up[1d]) > 0.5")
        expect(len(seen) == len(self.daemons), f"Prometheus has watched only {len(seen)} daemons")
        fired = self.reader.series(f'last_over_time(ALERTS{{alertstate="firing", severity="{severity}"}}[1d])')
        return sorted({labels["alertname"] for labels in fired})


def text_of(result: Any) -> str:
    return base64.b64decode(result.get("keyValue", {}).get("value", "")).decode()
