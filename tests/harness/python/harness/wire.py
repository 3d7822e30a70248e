"""Forwards connections to a server, so that a test can hold back, drop or cut what passes."""

import contextlib
import socket
import threading
from contextlib import ExitStack
from typing import NamedTuple

from harness.processes import connect


class Direction(NamedTuple):
    """One of the two directions of a connection."""

    source: socket.socket
    sink: socket.socket
    is_request: bool


def shut_down(end: socket.socket, how: int = socket.SHUT_RDWR) -> None:
    with contextlib.suppress(OSError):
        end.shutdown(how)


class Wire:
    """Another address for the server at `target`. Subclasses override `forward`."""

    def __init__(self, stack: ExitStack, target: str, host: str = "127.0.0.1", port: int = 0) -> None:
        self._target = target
        self._listener = stack.enter_context(socket.create_server((host, port)))
        self.port: int = self._listener.getsockname()[1]
        self.address = f"{host}:{self.port}"
        #: The socket to the client and the socket to the server, of each connection so far.
        self.connections: list[tuple[socket.socket, socket.socket]] = []
        #: Whether one side has closed a connection.
        self.ended = False
        stack.callback(shut_down, self._listener)
        threading.Thread(target=self._accept, daemon=True).start()

    def forward(self, data: bytes, direction: Direction) -> None:
        """Runs in a thread for each direction. While it blocks, it holds back all that follows."""
        direction.sink.sendall(data)

    def cut(self) -> None:
        """Ends the present connections."""
        for client, server in self.connections:
            shut_down(client)
            shut_down(server)

    def close(self) -> None:
        """Also refuses new connections."""
        shut_down(self._listener)
        self.cut()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), connect(self._target) as server:
            self.connections.append((client, server))
            answers = threading.Thread(target=self._copy, args=[Direction(server, client, False)], daemon=True)
            answers.start()
            self._copy(Direction(client, server, True))
            answers.join()

    def _copy(self, direction: Direction) -> None:
        with contextlib.suppress(OSError):
            direction.sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := direction.source.recv(1 << 16):
                self.forward(data, direction)
        shut_down(direction.sink, socket.SHUT_WR)
        self.ended = True
