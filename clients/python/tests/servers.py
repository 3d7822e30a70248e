"""The harness, with the daemon that is tested, and helpers for these tests."""

from __future__ import annotations

import contextlib
import os
import socket
import struct
import threading
from collections.abc import Collection
from pathlib import Path
from typing import Any

import harness
from harness import Redis as Redis
from harness import until as until
from harness.wire import Direction, Wire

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


def acquire_again(client: majorityd.Client, lock: Hold[Any]) -> None:
    """What a daemon does that has hung with an earlier request of the holder."""
    question = lock_pb2.GetLockRequest(name=lock.name)
    found = run(client._daemons.call("LockService/GetLock", question, lock_pb2.GetLockResponse))
    holder = found.lock.holders[0]
    request = lock_pb2.AcquireRequest(name=lock.name, owner=holder.owner, ttl=holder.ttl)
    run(client._daemons.call("LockService/Acquire", request, lock_pb2.AcquireResponse))


def force_release(client: majorityd.Client, lock: Hold[Any]) -> None:
    """What an operator does with `majorityd lock release`."""
    request = lock_pb2.ForceReleaseRequest(name=lock.name, fencing_token=lock.token)
    run(client._daemons.call("LockService/ForceRelease", request, lock_pb2.ForceReleaseResponse))


class Firewall(Wire):
    """Passes connections on to a daemon, and can forget them."""

    _forgotten: Collection[socket.socket] = ()

    def forget(self) -> None:
        """Drops what comes over the present connections, in both directions, without closing them."""
        self._forgotten = {end for ends in self.connections for end in ends}

    def forward(self, data: bytes, direction: Direction) -> None:
        if direction.source not in self._forgotten:
            super().forward(data, direction)


class NameServer:
    """A DNS server that has one IPv4 address for all names, or none."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._socket = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self._socket.bind(("127.0.0.1", 0))
        self.port = self._socket.getsockname()[1]
        self.address: str | None = None
        self.refusals = 0
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                query, sender = self._socket.recvfrom(512)
                # The question follows a header of 12 bytes: a name that ends with zero, a type, and a class.
                question, record = query[12 : query.index(0, 12) + 5], b""
                if question.endswith(b"\0\1\0\1"):
                    if address := self.address:
                        record = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
                    else:
                        self.refusals += 1
                header = query[:2] + struct.pack("!5H", 0x8180, 1, bool(record), 0, 0)
                self._socket.sendto(header + question + record, sender)
