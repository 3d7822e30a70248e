"""The stream that brings a worker its items, and takes their acks."""

from __future__ import annotations

import asyncio

from majorityd._clock import now
from majorityd._daemons import Daemon
from majorityd._endpoints import Metadata
from majorityd._leased import Command, Settled
from majorityd._proto import queue_pb2

# How long a stream may take to answer an ack or nack. The daemon tries for 10 s.
SETTLE_TIMEOUT = 15.0


class Delivery:
    """One `Consume` stream."""

    def __init__(self, daemon: Daemon, request: queue_pb2.ConsumeRequest.Open, metadata: Metadata) -> None:
        self._commands: asyncio.Queue[queue_pb2.ConsumeRequest | None] = asyncio.Queue()
        self._commands.put_nowait(queue_pb2.ConsumeRequest(open=request))
        self.daemon, self.size = daemon, request.max_in_flight
        self._is_closed = False
        self._answers: dict[str, asyncio.Future[queue_pb2.ConsumeResponse.Settled | None]] = {}
        self._sent: dict[str, float] = {}
        #: All further events have left the daemon after this moment, so their leases count from it. The worker then
        #: opened the stream, or sent a command whose answer it has read.
        self.events_after = now()
        self.ended = asyncio.Event()
        self.stream = daemon.exchange("QueueService/Consume", queue_pb2.ConsumeResponse, metadata)
        self._writing = asyncio.create_task(self._write())

    async def _write(self) -> None:
        while (command := await self._commands.get()) is not None:
            await self.stream.write(command)
        await self.stream.write(None)

    async def read(self) -> queue_pb2.ConsumeResponse:
        event = await self.stream.read()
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
        if isinstance(command, queue_pb2.ItemLease):
            self._commands.put_nowait(queue_pb2.ConsumeRequest(ack=command))
        else:
            self._commands.put_nowait(queue_pb2.ConsumeRequest(nack=command))
        settled = answer.result() if (await asyncio.wait({answer}, timeout=SETTLE_TIMEOUT))[0] else None
        return settled if settled is not None and settled.HasField("outcome") else None

    def close(self) -> None:
        """Asks the daemon for no more items. It then ends the stream."""
        self._is_closed = True
        self._commands.put_nowait(None)

    def end(self) -> None:
        self.close()
        self.stream.cancel()
        self._writing.cancel()
        self.ended.set()
        for answer in self._answers.values():
            if not answer.done():
                answer.set_result(None)
