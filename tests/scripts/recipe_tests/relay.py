"""A relay that holds back one request or answer, and all that follows it in the same direction of its connection.

It parses no protocol: names and lease ids are plain text in both JSON and protobuf.
"""

import contextlib
import re
import socket
import threading
from contextlib import ExitStack
from enum import Enum, auto

from harness.processes import connect

LEASE_ID = "[0-9a-f]{32}"


class Message(Enum):
    REQUEST = auto()
    ANSWER = auto()
    #: The next answer after a matching request.
    REPLY = auto()


class Relay:
    def __init__(self, stack: ExitStack, target: str) -> None:
        self._target, self._listener = target, stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        #: All that the client has sent.
        self.requests = b""
        self.is_holding = False
        #: Holds back everything, like a daemon that hangs.
        self.is_silent = False
        self._wanted: tuple[Message, bytes] | None = None
        self._held: socket.socket | None = None
        self._released = threading.Event()
        stack.callback(self._listener.shutdown, socket.SHUT_RDWR)
        stack.callback(self.release)
        threading.Thread(target=self._accept, daemon=True).start()

    def hold(self, message: Message, pattern: str = LEASE_ID) -> None:
        self._wanted = message, pattern.encode()

    def release(self) -> None:
        self._released.set()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), connect(self._target) as daemon:
            answers = threading.Thread(target=self._copy, args=[daemon, client, False], daemon=True)
            answers.start()
            self._copy(client, daemon, True)
            answers.join()

    def _copy(self, source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if is_request:
                    self.requests += data
                if self._wanted and not self._held:
                    message, pattern = self._wanted
                    if is_request != (message is Message.ANSWER) and re.search(pattern, data):
                        self._held = sink if message is Message.REPLY else source
                if self._held is source or self.is_silent:
                    self.is_holding = True
                    self._released.wait()
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)
