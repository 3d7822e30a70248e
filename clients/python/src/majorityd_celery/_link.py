"""What the channels of one connection share, in one process."""

from __future__ import annotations

import contextlib
import socket

from majorityd_celery import _native
from majorityd_celery._cluster import Cluster
from majorityd_celery._daemons import Caller
from majorityd_celery._settings import Settings


class Link:
    def __init__(self, settings: Settings) -> None:
        self.cluster = Cluster.of(settings)
        self.caller = Caller(self.cluster.daemons)
        self.has_used_outbox = False
        # Keeps a thread from writing to a file number that has been closed and used again.
        self._lock = _native.Lock()
        self._bell: tuple[socket.socket, socket.socket] | None = None

    @property
    def bell(self) -> socket.socket:
        """Becomes readable when there is something to deliver. A producer needs none."""
        if self._bell is None:
            reader, writer = socket.socketpair()
            writer.setblocking(False)
            self._bell = reader, writer
            self.ring()
        return self._bell[0]

    def ring(self) -> None:
        with self._lock, contextlib.suppress(OSError):
            if self._bell:
                self._bell[1].send(b".")

    def wait(self, timeout: float | None) -> None:
        """Returns when the bell has rung, or the time is up."""
        self.bell.settimeout(timeout)
        with contextlib.suppress(TimeoutError, BlockingIOError):
            self.bell.recv(4096)

    def close(self) -> None:
        with self._lock:
            ends, self._bell = self._bell or (), None
        for end in ends:
            end.close()
        self.caller.close()
