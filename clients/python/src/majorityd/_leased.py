"""An item with its lease, and the calls that end the lease."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import socket
from collections.abc import Mapping
from datetime import datetime, timezone
from typing import Any

import grpc
from google.protobuf.duration_pb2 import Duration

from majorityd._arguments import duration, text, waiting_time
from majorityd._daemons import Daemon, Daemons
from majorityd._endpoints import Metadata
from majorityd._lease import Event, Lease, log, seconds
from majorityd._proto import queue_pb2
from majorityd._then import Then
from majorityd.errors import Error, LockLost, OutcomeUnknown, from_status

# The longest reason of a nack, and the longest name of a consumer, in bytes.
REASON_MAX, CONSUMER_MAX = 1_024, 128
# A little more than an item keeps of details, so that the daemon marks them as cut.
DETAILS_SENT = 2_056
# How long an ack waits to learn the outcome of effects that are still to come.
EFFECTS_WAIT = 10.0

Command = queue_pb2.ItemLease | queue_pb2.ItemNack
Settled = queue_pb2.ConsumeResponse.Settled | queue_pb2.SettleResult


class BaseItem(Lease[Event]):
    """An item that a worker's function gets.

    id, priority, attributes, group, put_time: as it was put.
    data: the payload as bytes. `text` and `json()` decode it.
    attempt: 1 for the first delivery.
    expired_leases: how often in a row its worker has died or lost it. From 2 on, the item may be the cause.
    token: the fencing token, which is higher than that of every earlier delivery.
    then: what follows when the function returns.
    lost: an event, set when the lease is lost or the worker's `timeout` is over. `check()` then raises LockLost.
    stopping: an event, set when the worker begins to stop. A long job can then save its progress, and raise
        `Retry(0, without_attempt=True)`.
    """

    id: str
    data: bytes
    attempt: int
    expired_leases: int
    priority: int
    attributes: Mapping[str, str]
    group: str | None
    put_time: datetime
    then: Then
    stopping: Event

    # Apart from `_problem`, because the lease is extended until the nack.
    _timed_out: LockLost | None = None
    # The exception that has made this attempt fail.
    _error: BaseException | None = None
    # The thread of its function, if that has one of its own.
    _thread: int | None = None
    _event: type[Event]

    def __init__(self, daemons: Daemons, queue: str, reserved: queue_pb2.ReservedItem, sent: float) -> None:
        self.lost, self.stopping = self._event(), self._event()
        self.id, self.data, self.token = reserved.id, reserved.payload, reserved.fencing_token
        self.attempt, self.priority, self.attributes = reserved.attempt, reserved.priority, dict(reserved.attributes)
        self.group = reserved.group or None
        self.put_time, self.expired_leases = reserved.put_time.ToDatetime(timezone.utc), reserved.expired_leases
        self.then = self._then = Then()
        self._daemons, self._queue = daemons, queue
        self._lease = queue_pb2.ItemLease(id=reserved.id, lease_id=reserved.lease_id)
        self._granted(reserved.ttl, sent + seconds(reserved.remaining))

    @property
    def text(self) -> str:
        return self.data.decode()

    def json(self) -> Any:
        """Parses the payload. Raises a ValueError if it is no JSON."""
        return json.loads(self.data)

    def check(self) -> None:
        if self._timed_out is not None:
            raise self._timed_out
        super().check()

    def _time_out(self, reason: str) -> None:
        self._timed_out = LockLost(f"{self} {reason}")
        self.lost.set()

    @property
    def _has_noticed(self) -> bool:
        """Whether a function in a thread has learned that it should end. It is probably cleaning up."""
        return False

    def __str__(self) -> str:
        return f"item {self.id!r} of queue {self._queue!r}"

    def __repr__(self) -> str:
        return f"<Item {self.id!r}, attempt {self.attempt}>"

    async def _confirm(self, timeout: float) -> None:
        """Extends a lease of which little or nothing is certainly left."""
        self._trouble = None
        try:
            await self._extend_before_work(timeout)
        except LockLost as problem:
            self._lose(problem)
        except Exception as error:
            self._trouble = error

    async def _extend(self, timeout: float) -> Duration:
        request = queue_pb2.QueueServiceExtendRequest(queue=self._queue, leases=[self._lease])

        async def extend(daemon: Daemon, headers: Metadata, seconds: float) -> Duration:
            reply = queue_pb2.QueueServiceExtendResponse
            result = (await daemon.call("QueueService/Extend", request, reply, seconds, headers)).results[0]
            if result.HasField("error"):
                raise from_status(result.error)
            if result.HasField("ended"):
                raise LockLost(f"{self} was removed, or another worker has it")
            return result.extended.remaining

        async def attempt(daemon: Daemon, seconds: float) -> Duration:
            return await self._reclaiming(functools.partial(extend, daemon), seconds)

        return await self._daemons.repeat(attempt, timeout=timeout, attempt_timeout=self._attempt_timeout)


async def settle_by_call(daemon: Daemon, queue: str, command: Command, timeout: float) -> queue_pb2.SettleResult:
    result: queue_pb2.SettleResult
    if isinstance(command, queue_pb2.ItemLease):
        ack = queue_pb2.AckRequest(queue=queue, leases=[command])
        result = (await daemon.call("QueueService/Ack", ack, queue_pb2.AckResponse, timeout)).results[0]
    else:
        nack = queue_pb2.NackRequest(queue=queue, items=[command])
        result = (await daemon.call("QueueService/Nack", nack, queue_pb2.NackResponse, timeout)).results[0]
    if result.HasField("error"):
        raise from_status(result.error)
    return result


async def check_effects(item: BaseItem[Any], answer: queue_pb2.AckThenResponse) -> None:
    """Raises an Error if an effect will never happen, and OutcomeUnknown if one is still to come after a wait."""
    positions = {at for at, outcome in enumerate(answer.effects) if outcome == queue_pb2.EFFECT_OUTCOME_LEFT_OUT}
    is_pending = queue_pb2.EFFECT_OUTCOME_PENDING in answer.effects
    # The answer to a repeated ack says nothing about effects.
    if is_pending or answer.ending == queue_pb2.ITEM_ENDING_ACKED:
        request = queue_pb2.WaitForItemRequest(
            queue=item._queue, id=item.id, wait_timeout=duration("wait", EFFECTS_WAIT)
        )
        timeout = EFFECTS_WAIT + item._daemons.timeout
        with contextlib.suppress(Error):
            found = await item._daemons.call(
                "QueueService/WaitForItem",
                request,
                queue_pb2.WaitForItemResponse,
                timeout=timeout,
                attempt_timeout=timeout,
            )
            positions.update(found.item.left_out_effects)
            is_pending = found.item.effects_pending
    effects = item._then._request.effects
    if problems := "; ".join(_left_out(effects[at]) for at in sorted(positions) if at < len(effects)):
        problem = f"{item} is done, but {problems}"
        raise Error(problem, code=grpc.StatusCode.FAILED_PRECONDITION, reason="PARTIAL_FAILURE")
    if is_pending:
        raise OutcomeUnknown(f"{item} is done, but its effects are still to come")


def _left_out(effect: queue_pb2.Effect) -> str:
    if effect.HasField("put"):
        return f"the put into {effect.put.queue!r} was left out: its id is that of a removed item"
    return f"the increment of {effect.increment.key!r} was left out: the key changed during the ack"


def nack_of(
    item: BaseItem[Any],
    reason: str,
    delay: float | None = None,
    without_attempt: bool = False,
    dead: bool = False,
    details: str = "",
) -> queue_pb2.ItemNack:
    reason, details = map(item._daemons.security.without_tokens, (text("reason", reason), text("details", details)))
    return queue_pb2.ItemNack(
        id=item.id,
        lease_id=item._lease.lease_id,
        reason=_shortened(reason, REASON_MAX),
        delay=waiting_time("delay", delay),
        without_attempt=without_attempt,
        dead=dead,
        details=details.encode(errors="replace")[-DETAILS_SENT:].decode(errors="ignore"),
    )


def log_death(item: BaseItem[Any], nack: Command) -> None:
    """Error trackers take records of the level ERROR."""
    reason = getattr(nack, "reason", "") or "no reason given"
    log.error("%s is dead after attempt %d: %s", item, item.attempt, reason, exc_info=item._error)


def consumer_name() -> str:
    return _shortened(os.environ.get("MAJORITYD_CONSUMER") or f"{socket.gethostname()}:{os.getpid()}", CONSUMER_MAX)


def _shortened(words: str, limit: int) -> str:
    """Keeps both ends, because the cause of an error often stands last."""
    # Text such as the name of a file may have characters that UTF-8 lacks.
    data, half = words.encode(errors="replace"), (limit - len("…".encode())) // 2
    parts = [data] if len(data) <= limit else [data[:half], data[-half:]]
    return "…".join(part.decode(errors="ignore") for part in parts)
