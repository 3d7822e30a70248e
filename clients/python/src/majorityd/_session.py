"""Many calls over one stream, which needs less processor time than a call each."""

from __future__ import annotations

import asyncio
import collections
import itertools
from typing import Any

from google.protobuf.message import Message

from _majorityd_shared.clock import now
from majorityd._arguments import duration
from majorityd._connection import Connection
from majorityd._endpoints import Metadata
from majorityd._lease import end_in_spite_of_cancellation
from majorityd._proto import lock_pb2, queue_pb2, session_pb2
from majorityd.errors import Error, OutcomeUnknown, from_status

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
# How long a cancelled call waits until its items are back, and how often it looks.
RETURN_TIMEOUT, RETURN_INTERVAL = 5.0, 0.002


class Session:
    """One stream to a daemon. When it ends, the outcome of calls without an answer is unknown."""

    def __init__(self, connection: Connection, metadata: Metadata) -> None:
        # The calls that wait to be sent, and whether there are any.
        self._calls: collections.deque[session_pb2.SessionCall] = collections.deque()
        self._has_calls = asyncio.Event()
        self._answers: dict[int, asyncio.Future[session_pb2.SessionAnswer]] = {}
        # The calls that were withdrawn, or return the items of such a call, and have no answer yet.
        self._withdrawn: dict[int, session_pb2.SessionCall] = {}
        self._ids = itertools.count(1)
        self._stream = connection.exchange("SessionService/Session", session_pb2.SessionResponse, metadata)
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
        self._send(call)
        try:
            # The daemon answers in time, unless it hangs.
            await asyncio.wait({answer}, timeout=timeout + 1)
            if not answer.done():
                raise self._stream.late()
        except BaseException as error:
            self._withdraw(call, answer)
            if isinstance(error, asyncio.CancelledError) and field == "reserve":
                await end_in_spite_of_cancellation(lambda: self._wait_for_return(id))
            raise
        finally:
            del self._answers[id]
        message = answer.result()
        if message.HasField("error"):
            raise from_status(message.error)
        if not message.HasField(field):
            raise OutcomeUnknown("the daemon's answer is of a kind that this client does not know")
        return getattr(message, field)

    async def _wait_for_return(self, id: int) -> None:
        """The session, or the whole process, may end next."""
        give_up = now() + RETURN_TIMEOUT
        while id in self._withdrawn and not self.has_ended and now() < give_up:
            await asyncio.sleep(RETURN_INTERVAL)

    def _send(self, call: session_pb2.SessionCall) -> None:
        self._calls.append(call)
        self._has_calls.set()

    def _withdraw(self, call: session_pb2.SessionCall, answer: asyncio.Future[session_pb2.SessionAnswer]) -> None:
        """Ends the wait of a call whose caller has gone."""
        if answer.done():
            if answer.exception() is None:
                self._give_back(call, answer.result())
        elif call.WhichOneof("call") in ("acquire", "reserve"):
            self._withdrawn[call.id] = call
            self._send(session_pb2.SessionCall(withdraw=session_pb2.SessionCall.Withdraw(id=call.id)))

    def _give_back(self, call: session_pb2.SessionCall, answer: session_pb2.SessionAnswer) -> None:
        """Ends the leases in an answer that no caller reads."""
        lease = answer.acquire.lease
        if lease.lease_id and call.acquire.HasField("owner"):
            # A release would also end a lease that the owner had before.
            withdraw = session_pb2.SessionCall.Withdraw(id=call.id, lease_id=lease.lease_id)
            self._send(session_pb2.SessionCall(withdraw=withdraw))
        elif lease.lease_id:
            release = lock_pb2.ReleaseRequest(name=lease.name, lease_id=lease.lease_id)
            self._send(session_pb2.SessionCall(release=release))
        elif answer.reserve.items:
            nack = queue_pb2.NackRequest(queue=call.reserve.queue)
            for item in answer.reserve.items:
                nack.items.add(id=item.id, lease_id=item.lease_id, delay=duration("delay", 0), without_attempt=True)
            self._withdrawn[call.id] = session_pb2.SessionCall(id=call.id, nack=nack)
            self._send(self._withdrawn[call.id])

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
                    if message.id in self._withdrawn:
                        self._give_back(self._withdrawn.pop(message.id), message)
                    elif (answer := self._answers.get(message.id)) is not None and not answer.done():
                        answer.set_result(message)
        except Error as error:
            for answer in self._answers.values():
                if not answer.done():
                    answer.set_exception(error)
        finally:
            self._writing.cancel()
