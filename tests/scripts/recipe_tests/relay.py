"""A relay that holds back one request or answer, and all that follows it in the same direction of its connection.

It parses no protocol: names and lease ids are plain text in both JSON and protobuf.
"""

import re
import socket
import threading
from contextlib import ExitStack
from enum import Enum, auto

from harness.wire import Direction, Wire

LEASE_ID = "[0-9a-f]{32}"


class Message(Enum):
    REQUEST = auto()
    ANSWER = auto()
    #: The next answer after a matching request.
    REPLY = auto()


class Relay(Wire):
    def __init__(self, stack: ExitStack, target: str) -> None:
        #: All that the client has sent.
        self.requests = b""
        self.is_holding = False
        #: Holds back everything, like a daemon that hangs.
        self.is_silent = False
        self._wanted: tuple[Message, bytes] | None = None
        self._held: socket.socket | None = None
        self._released = threading.Event()
        super().__init__(stack, target)
        stack.callback(self.release)

    def hold(self, message: Message, pattern: str = LEASE_ID) -> None:
        self._wanted = message, pattern.encode()

    def release(self) -> None:
        self._released.set()

    def forward(self, data: bytes, direction: Direction) -> None:
        if direction.is_request:
            self.requests += data
        if self._wanted and not self._held:
            message, pattern = self._wanted
            if direction.is_request != (message is Message.ANSWER) and re.search(pattern, data):
                self._held = direction.sink if message is Message.REPLY else direction.source
        if self._held is direction.source or self.is_silent:
            self.is_holding = True
            self._released.wait()
        super().forward(data, direction)
