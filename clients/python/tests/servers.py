"""The harness, with the daemon that is tested, and helpers for these tests."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from pathlib import Path
from typing import Any

import harness
from harness import Redis as Redis
from harness import until as until

import majorityd
from majorityd._hold import Hold
from majorityd._loop import run
from majorityd._proto import lock_pb2

BINARY = os.environ["MAJORITYD_BINARY"]
LIMIT = float(harness.PATIENCE)


class Daemon(harness.Daemon):
    """A daemon without Redis servers, unless it gets `nodes`."""

    def __init__(self, stack: contextlib.ExitStack, nodes: list[str] | None = None, *settings: str) -> None:
        super().__init__(stack, Path(BINARY), nodes, *settings)


def start(stack: contextlib.ExitStack, worker: majorityd.Worker[Any]) -> None:
    thread = threading.Thread(target=worker.run, daemon=True)
    thread.start()
    stack.callback(thread.join, LIMIT)
    stack.callback(worker.stop)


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
