"""The stream that brings a worker its items, and takes their acks."""

from __future__ import annotations

import asyncio
import collections

from _majorityd_shared.clock import now
from majorityd._daemons import Daemon
from majorityd._endpoints import Metadata
from majorityd._leased import Command, Settled
from majorityd._proto import queue_pb2

# How long a stream may take to answer an ack or nack. The daemon tries for 10 s.
SETTLE_TIMEOUT = 15.0
# The most acks and nacks that a daemon takes in one message. One that is short of memory may refuse more bytes.
BATCH_COMMANDS_MAX, BATCH_BYTES_MAX = 128, 4 << 10
# The tag and the length of an entry.
ENTRY_BYTES = 3

Answer = asyncio.Future[queue_pb2.ConsumeResponse.Settled | None]


class Delivery:
    """One `Consume` stream."""

    def __init__(self, daemon: Daemon, request: queue_pb2.ConsumeRequest.Open, metadata: Metadata) -> None:
        self._unsent: collections.deque[Command] = collections.deque()
        self._may_write = asyncio.Event()
        # The rest of the last batch.
        self._unread: collections.deque[queue_pb2.ConsumeResponse] = collections.deque()
        self.daemon, self.size = daemon, request.max_in_flight
        self._is_closed = False
        self._answers: dict[str, Answer] = {}
        self._sent: dict[str, float] = {}
        #: All further events have left the daemon after this moment, so their leases count from it. The worker then
        #: opened the stream, or sent a command whose answer it has read.
        self.events_after = now()
        self.ended = asyncio.Event()
        self.stream = daemon.exchange("QueueService/Consume", queue_pb2.ConsumeResponse, metadata)
        self._writing = asyncio.create_task(self._write(queue_pb2.ConsumeRequest(open=request)))

    async def _write(self, first: queue_pb2.ConsumeRequest) -> None:
        await self.stream.write(first)
        while self._unsent or not self._is_closed:
            if self._unsent:
                await self.stream.write(take_message(self._unsent))
            else:
                self._may_write.clear()
                await self._may_write.wait()
        await self.stream.write(None)

    async def read(self) -> queue_pb2.ConsumeResponse:
        """The next event. Call it inside `stream.watch`."""
        if not self._unread:
            message = await self.stream.read_watched()
            self._unread.extend(message.batch or [message])
        event = self._unread.popleft()
        if event.HasField("settled"):
            lease_id = event.settled.lease.lease_id
            self.events_after = max(self.events_after, self._sent.pop(lease_id, self.events_after))
            answer = self._answers.pop(lease_id, None)
            if answer is not None and not answer.done():
                answer.set_result(event.settled)
        return event

    async def settle(self, command: Command) -> Settled | None:
        """Sends an ack or nack. Returns None if that failed, and a call has to do it."""
        if self._is_closed:
            return None
        answer = self._answers[command.lease_id] = asyncio.get_running_loop().create_future()
        self._sent.setdefault(command.lease_id, now())
        self._unsent.append(command)
        self._may_write.set()
        timer = answer.get_loop().call_later(SETTLE_TIMEOUT, _give_up, answer)
        try:
            settled = await answer
        finally:
            timer.cancel()
        return settled if settled is not None and settled.HasField("outcome") else None

    def close(self) -> None:
        """Asks the daemon for no more items. It then ends the stream."""
        self._is_closed = True
        self._may_write.set()

    def end(self) -> None:
        self.close()
        self.stream.cancel()
        self._writing.cancel()
        self.ended.set()
        for answer in self._answers.values():
            _give_up(answer)


def take_message(commands: collections.deque[Command]) -> queue_pb2.ConsumeRequest:
    """Removes the first command, and as many further ones as fit into its message."""
    if len(commands) == 1:
        only = commands.popleft()
        if isinstance(only, queue_pb2.ItemLease):
            return queue_pb2.ConsumeRequest(ack=only)
        return queue_pb2.ConsumeRequest(nack=only)
    message, size = queue_pb2.ConsumeRequest(), 0
    for taken in range(min(len(commands), BATCH_COMMANDS_MAX)):
        size += ENTRY_BYTES + commands[0].ByteSize()
        if taken and size > BATCH_BYTES_MAX:
            break
        command = commands.popleft()
        if isinstance(command, queue_pb2.ItemLease):
            message.acks.append(command)
        else:
            message.nacks.append(command)
    return message


def _give_up(answer: Answer) -> None:
    if not answer.done():
        answer.set_result(None)
