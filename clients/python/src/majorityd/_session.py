"""Many calls over one stream, which needs less processor time than a call each."""

from __future__ import annotations

import asyncio
import collections
import itertools
from typing import Any

from google.protobuf.message import Message

from majorityd._arguments import duration
from majorityd._connection import Connection
from majorityd._endpoints import Metadata
from majorityd._proto import session_pb2
from majorityd.errors import Error, from_status

# The methods that a session carries, and the names of their fields in its messages.
FIELDS = {
    "LockService/Acquire": "acquire",
    "LockService/Extend": "extend",
    "LockService/Release": "release",
    "QueueService/Put": "put",
    "QueueService/Reserve": "reserve",
    "QueueService/Extend": "extend_items",
    "QueueService/Ack": "ack",
    "QueueService/AckThen": "ack_then",
    "QueueService/Nack": "nack",
}

# Calls travel together up to this many bytes. A longer one travels alone.
GROUP_BYTES = 65536


class Session:
    """One stream to a daemon. When it ends, the outcome of calls without an answer is unknown."""

    def __init__(self, connection: Connection, metadata: Metadata) -> None:
        # The calls that wait to be sent, and whether there are any.
        self._calls: collections.deque[session_pb2.SessionCall] = collections.deque()
        self._has_calls = asyncio.Event()
        self._answers: dict[int, asyncio.Future[Any]] = {}
        self._ids = itertools.count(1)
        self._stream = connection.exchange("SessionService/Session", None, session_pb2.SessionResponse, metadata)
        self._reading = asyncio.create_task(self._read())
        self._writing = asyncio.create_task(self._write())

    @property
    def has_ended(self) -> bool:
        return self._reading.done()

    def end(self) -> None:
        """Ends the stream, for a session that no longer answers."""
        self._stream.cancel()

    async def call(self, field: str, request: Message, timeout: float) -> Any:
        id = next(self._ids)
        answer = self._answers[id] = asyncio.get_running_loop().create_future()
        # protobuf merges messages of one type only, so this fails if the method has another request.
        call = session_pb2.SessionCall(id=id, timeout=duration("timeout", timeout))
        getattr(call, field).CopyFrom(request)
        self._calls.append(call)
        self._has_calls.set()
        try:
            # The daemon answers in time, unless it hangs.
            return await asyncio.wait_for(answer, timeout + 1)
        except asyncio.TimeoutError:
            raise self._stream.late() from None
        finally:
            self._answers.pop(id, None)

    async def _write(self) -> None:
        while await self._has_calls.wait():
            request, size = session_pb2.SessionRequest(), 0
            while self._calls and (size == 0 or size + self._calls[0].ByteSize() <= GROUP_BYTES):
                size += self._calls[0].ByteSize()
                request.calls.append(self._calls.popleft())
            if not self._calls:
                self._has_calls.clear()
            await self._stream.write(request)

    async def _read(self) -> None:
        try:
            while True:
                for message in (await self._stream.read()).answers:
                    answer = self._answers.get(message.id)
                    if answer is None or answer.done():
                        continue
                    if message.HasField("error"):
                        answer.set_exception(from_status(message.error))
                    else:
                        answer.set_result(getattr(message, message.WhichOneof("result")))
        except Error as error:
            for answer in self._answers.values():
                if not answer.done():
                    answer.set_exception(error)
        finally:
            self._writing.cancel()
