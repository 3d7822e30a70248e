"""Sets up a cluster with the files and commands of the checklist in docs/guides/deploying.md.

Only addresses and folders are replaced, and each program gets only the variables that the page sets. Needs
redis-server, openssl and prometheus.
"""

import json
import os
import re
import shutil
import subprocess
import textwrap
import urllib.parse
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from harness.processes import Process, free_ports, temporary_folder
from harness.script import PATIENCE, ROOT, expect


class Reader:
    """Follows the page in one folder, which stands for /etc/majorityd, /etc/prometheus and the home."""

    def __init__(self, stack: ExitStack, binary: Path) -> None:
        self.stack, self.folder = stack, temporary_folder(stack)
        (self.folder / "majorityd").symlink_to(binary.resolve())
        self.grpc, self.http, self.web, *self.nodes = free_ports(6)
        self.shell = ["env", "-i", f"HOME={self.folder}", f"PATH={self.folder}:{os.environ['PATH']}", "bash", "-euc"]

    def block(self, part: str, page: str = "deploying") -> str:
        """The first block of code that contains this text."""
        blocks = re.findall(r"```\w+\n(.*?) *```", (ROOT / f"docs/guides/{page}.md").read_text(), re.DOTALL)
        text = textwrap.dedent(next((block for block in blocks if part in block), ""))
        expect(text, f"{page}.md has no block with {part!r}")
        places = {":7480": f":{self.grpc}", ":7481": f":{self.http}", r"0\.0\.0\.0|PRIVATE_ADDRESS": "127.0.0.1"}
        places |= {f"redis-{number}:6379": f"127.0.0.1:{port}" for number, port in enumerate(self.nodes, 1)}
        for pattern, place in (places | {"/etc/(majorityd|prometheus)": str(self.folder)}).items():
            text = re.sub(pattern, place, text)
        return text

    def save(self, name: str, text: str) -> Path:
        (self.folder / name).write_text(text)
        return self.folder / name

    def attempt(self, lines: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.shell, lines], cwd=self.folder, capture_output=True, text=True, timeout=PATIENCE)

    def run(self, lines: str) -> str:
        done = self.attempt(lines)
        expect(done.returncode == 0, f"{lines}\nends with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def start(self, command: str, port: int) -> Process:
        process = Process(self.stack, *self.shell, f"exec {command}")
        process.wait_for_listener(f"127.0.0.1:{port}")
        return process

    def identity(self, name: str, file: str) -> str:
        digest = re.findall(r"[0-9a-f]{64}", self.run(f"majorityd token --write {file}"))[0]
        return self.block(f'name = "{name}"').replace("HASH", digest)

    def start_servers(self) -> list[Process]:
        conf = self.save("redis.conf", self.block("appendfsync"))
        return [self.start(f"redis-server {conf} --port {port}", port) for port in self.nodes]

    def configure_daemons(self) -> Path:
        """Returns the file of settings, which has passed `majorityd check`."""
        self.save("redis-password", "PASSWORD\n")
        self.run(self.block("tls/server.csr", "security"))
        self.run("cp tls/server.crt tls.crt; cp tls/server.key tls.key; cp tls/ca.crt .")
        self.save("access.toml", self.identity("ops", "ops.token") + self.identity("prometheus", "majorityd.token"))
        settings = self.save("majorityd.toml", self.block("[cluster]"))
        self.run(f"majorityd check --config {settings} --set http.listen=127.0.0.1:{self.http}")
        return settings

    def start_prometheus(self, settings: str) -> Process:
        shutil.copy(ROOT / "deploy/prometheus/alerts.yml", self.folder)
        flags = f"--config.file={self.save('prometheus.yml', settings)} --storage.tsdb.path=data"
        prometheus = self.start(f"prometheus {flags} --web.listen-address=127.0.0.1:{self.web}", self.web)
        prometheus.wait_for_log("Server is ready")
        with urllib.request.urlopen(f"http://127.0.0.1:{self.web}/api/v1/rules", timeout=PATIENCE) as answer:
            expect(json.load(answer)["data"]["groups"], "Prometheus has loaded no alerts")
        return prometheus

    def series(self, query: str) -> list[dict[str, str]]:
        """Asks Prometheus, and returns the labels of each result."""
        url = f"http://127.0.0.1:{self.web}/api/v1/query?query={urllib.parse.quote(query)}"
        with urllib.request.urlopen(url, timeout=PATIENCE) as answer:
            return [result["metric"] for result in json.load(answer)["data"]["result"]]
