"""Starts redis-servers and daemons for the tests. All listen on Unix sockets or loopback, and end with their stack."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import majorityd
from majorityd._hold import Hold
from majorityd._loop import run
from majorityd._proto import lock_pb2

BINARY = os.environ["MAJORITYD_BINARY"]
# Seconds after which a test gives up. Nothing takes nearly as long.
LIMIT = 60.0

Result = TypeVar("Result")


def until(condition: Callable[[], Result]) -> Result:
    """Waits until the condition is true."""
    give_up = time.monotonic() + LIMIT
    while not (result := condition()):
        assert time.monotonic() < give_up, f"{condition} did not become true"
        time.sleep(0.02)
    return result


class Server:
    """A server process. Its output goes to a file."""

    def __init__(self, stack: contextlib.ExitStack, command: list[str], ready: str) -> None:
        self._log = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="majorityd-test-"))) / "log"
        self._command, self._ready = command, ready
        stack.callback(self.kill)
        self.start()

    def start(self) -> None:
        """Starts the server, also again after `kill`, at the same address."""
        with self._log.open("w") as file:
            self._process = subprocess.Popen(self._command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.ready = until(lambda: self._find(self._ready))[0]

    def _find(self, pattern: str) -> list[str]:
        text = self._log.read_text()
        assert self._process.poll() is None, text
        return re.findall(pattern, text)

    def kill(self) -> None:
        """Like a crash."""
        self._process.kill()
        self._process.wait()

    def terminate(self) -> None:
        self._process.terminate()
        self._process.wait(LIMIT)

    def hang(self) -> None:
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._process.send_signal(signal.SIGCONT)


class Daemon(Server):
    """A daemon without Redis servers, unless it gets `nodes`."""

    def __init__(self, stack: contextlib.ExitStack, nodes: list[str] | None = None, *settings: str) -> None:
        command = [BINARY, "dev"] if nodes is None else [BINARY, "serve", f"--set=nodes.addresses={','.join(nodes)}"]
        fixed = ["grpc.listen=127.0.0.1:0", "http.listen=off", "cluster.bootstrap=true", "log.format=text"]
        super().__init__(stack, [*command, *(f"--set={setting}" for setting in [*fixed, *settings])], r"listen=(\S+)")
        self.address = self.ready
        self._command = [word.replace("127.0.0.1:0", self.address) for word in self._command]

    def command(self, *words: str) -> str:
        """Runs a command of the command line against this daemon."""
        command = [BINARY, *words, "--endpoint", f"http://{self.address}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
        assert done.returncode == 0, done.stderr
        return done.stdout


class Redis(Server):
    """An empty redis-server."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.address = f"{stack.enter_context(tempfile.TemporaryDirectory(prefix='majorityd-redis-'))}/socket"
        command = ["redis-server", "--port", "0", "--unixsocket", self.address, "--save", "", "--appendonly", "no"]
        super().__init__(stack, command, "ready to accept connections")

    def has_chores(self) -> bool:
        return (
            subprocess.check_output(["redis-cli", "-s", self.address, "EXISTS", "{majorityd}:i:q:\x01"]).strip() != b"0"
        )


def waiters(client: majorityd.Client, name: str) -> int:
    request = lock_pb2.GetLockRequest(name=name)
    return run(client._daemons.call("LockService/GetLock", request, lock_pb2.GetLockResponse)).lock.waiters


def force_release(client: majorityd.Client, lock: Hold[Any]) -> None:
    """What an operator does with `majorityd lock release`."""
    request = lock_pb2.ForceReleaseRequest(name=lock.name, fencing_token=lock.token)
    run(client._daemons.call("LockService/ForceRelease", request, lock_pb2.ForceReleaseResponse))


class Relay:
    """Passes connections on to a daemon, like a firewall."""

    def __init__(self, stack: contextlib.ExitStack, daemon: Daemon) -> None:
        self._host, _, self._port = daemon.address.rpartition(":")
        self._listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.connections: list[threading.Event] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def forget(self) -> None:
        """Drops what comes over the present connections, in both directions, without closing them."""
        for forgotten in self.connections:
            forgotten.set()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                daemon = socket.create_connection((self._host, int(self._port)))
                self.connections.append(threading.Event())
                for ends in ((client, daemon), (daemon, client)):
                    threading.Thread(target=self._pass_on, args=(*ends, self.connections[-1]), daemon=True).start()

    @staticmethod
    def _pass_on(source: socket.socket, target: socket.socket, forgotten: threading.Event) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if not forgotten.is_set():
                    target.sendall(data)
            target.shutdown(socket.SHUT_WR)
