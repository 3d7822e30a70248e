"""Queues: putting items, and looking after them. `_work` works on them."""

from __future__ import annotations

import copy
import math
from collections.abc import AsyncGenerator, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Literal, get_args

import grpc
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from _majorityd_shared.clock import now
from majorityd._arguments import UINT32, UINT64, Payload, duration, integer, number, text, waiting_time
from majorityd._daemons import Daemon, Daemons
from majorityd._items import ItemId, NewItem
from majorityd._lease import seconds
from majorityd._proto import queue_pb2
from majorityd._puts import BATCH_ITEMS, put, put_many
from majorityd._reserved import ReservedItem, reserve
from majorityd.errors import Error, NotFound, OutcomeUnknown, after_unknown, from_status

#: A state that only a newer daemon has is "unknown".
State = Literal["ready", "delayed", "blocked", "leased", "dead", "done", "unknown"]
#: How a done item ended. Stored items may have "removed", which names no cause. "unknown" is from a newer daemon.
Ending = Literal["acked", "cancelled", "purged", "expired", "removed", "unknown"]

# How long a call may take that changes all items of a queue. A repeated call continues.
BULK_TIMEOUT = 300.0
# The longest wait of one call. Daemons allow a day.
WAIT_STEP = 3_600.0


@dataclass(frozen=True)
class StoredItem:
    """The state of an item in a queue."""

    id: str
    state: State
    #: None if the item is done, and in lists without payloads.
    data: bytes | None
    attempts: int
    #: Why the latest attempt failed.
    reason: str
    priority: int
    attributes: Mapping[str, str]
    #: Seconds that the item stays delayed or leased at least, or None in other states.
    remaining: float | None = None
    #: Seconds until the item is removed if no worker gets it, or None if it does not expire.
    expires_in: float | None = None
    group: str | None = None
    #: The value from `item.then.result`, once the item is done.
    result: bytes | None = None
    #: How the item ended, if it is done. Only "acked" means that a worker has done it. None if the ending was not
    #: stored, and the item may have been acked.
    ending: Ending | None = None
    #: Whether some effects of its ack are still to come.
    effects_pending: bool = False
    #: The effects of its ack that had become impossible, by their positions from 0.
    left_out_effects: tuple[int, ...] = ()
    put_time: datetime | None = field(default=None, compare=False)
    #: Its latest consumer, and the start of that lease. This and the rest are for people, and may be missing.
    consumer: str | None = field(default=None, compare=False)
    lease_time: datetime | None = field(default=None, compare=False)
    #: Where the latest attempt failed, such as the end of a traceback, and when.
    details: str | None = field(default=None, compare=False)
    failure_time: datetime | None = field(default=None, compare=False)
    #: How often in a row its worker has died or lost it.
    expired_leases: int = field(default=0, compare=False)


@dataclass(frozen=True)
class ItemResult:
    """The result of `cancel` or `reschedule`. It is true if the call has changed the item."""

    changed: bool
    #: The state after the call. If the item was not changed, this is the reason.
    state: State

    def __bool__(self) -> bool:
        return self.changed


@dataclass(frozen=True)
class Counts:
    """The number of items in a queue, by state, and whether the queue is paused."""

    ready: int
    delayed: int
    leased: int
    dead: int
    done: int
    paused: bool = False
    #: Items that wait for an earlier one of their group.
    blocked: int = 0
    #: Seconds since the oldest ready and the oldest blocked item were put, or None if there is no such item.
    oldest_ready_age: float | None = field(default=None, compare=False)
    oldest_blocked_age: float | None = field(default=None, compare=False)
    #: About the memory that the items take on each server.
    estimated_bytes: int | None = field(default=None, compare=False)


class Queue:
    """One queue. The first put creates it."""

    def __init__(self, daemons: Daemons, name: str) -> None:
        self._daemons, self.name = daemons, text("name", name)

    def __repr__(self) -> str:
        return f"<Queue {self.name!r}>"

    async def put(
        self,
        data: Payload,
        *,
        id: str | None = None,
        delay: float = 0,
        priority: int = 0,
        attributes: Mapping[str, str] | None = None,
        expires_after: float | None = None,
        group: str | None = None,
    ) -> ItemId:
        """Puts an item, and returns its id.

        An id that is in the queue, or was acked recently, changes nothing. Then `duplicate` of the returned id is true.
        If its item was recently cancelled or purged, or has expired, raises an Error with the reason ITEM_REMOVED.
        The items of a `group` are delivered in order, one at a time. A negative `delay` means now.
        """
        item = NewItem(data, id, delay, priority, attributes or {}, expires_after, group)  # type: ignore[arg-type]
        return await put(self._daemons, self.name, item)

    async def put_many(self, items: Iterable[NewItem | Payload]) -> list[ItemId]:
        """Puts many items, in their order, and returns their ids like `put`.

        After an Error, some may have been put: `items_put` and `items_left` of the error say which. Call it again with
        the same items, or with `items_left`. Both put each item once.
        After the reason ITEM_REMOVED, only the items with such ids are left, and a repeat does not help.
        """
        return await put_many(self._daemons, self.name, items)

    async def reserve(self, count: int = 1, *, ttl: float | None = None, wait: float = 0) -> list[ReservedItem]:
        """Takes up to `count` items for `ttl` seconds, by default the queue's `lease_ttl`. Ack or nack each of them.

        Returns none if none is ready within `wait` seconds. A worker is simpler, and extends its leases by itself.
        """
        return await reserve(self._daemons, self.name, ReservedItem, count, ttl, wait)

    async def counts(self) -> Counts:
        """Returns the number of items, by state. Raises NotFound if there is no such queue."""
        request = queue_pb2.GetQueueRequest(queue=self.name)
        queue = (await self._daemons.call("QueueService/GetQueue", request, queue_pb2.GetQueueResponse)).queue
        return Counts(
            queue.ready,
            queue.delayed,
            queue.leased,
            queue.dead,
            queue.done,
            queue.settings.paused,
            queue.blocked,
            oldest_ready_age=seconds(queue.oldest_ready_age) if queue.HasField("oldest_ready_age") else None,
            oldest_blocked_age=seconds(queue.oldest_blocked_age) if queue.HasField("oldest_blocked_age") else None,
            estimated_bytes=queue.estimated_bytes if queue.HasField("estimated_bytes") else None,
        )

    async def item(self, id: str) -> StoredItem:
        """Returns an item. Raises NotFound if there is none, or if it was done long ago."""
        request = queue_pb2.GetItemRequest(queue=self.name, id=text("id", id))
        item = (await self._daemons.call("QueueService/GetItem", request, queue_pb2.GetItemResponse)).item
        return _stored_item(item, None if item.state == queue_pb2.ITEM_STATE_DONE else item.payload)

    async def wait_for_item(self, id: str, wait: float = math.inf) -> StoredItem:
        """Returns an item with its `result` as soon as it is done or dead, or as it is after `wait` seconds.

        A done item may have been cancelled or purged, or have expired, so check `ending`.
        Raises NotFound if there is no such item by then, and as soon as the queue has forgotten an item that it had.
        That is known for the id that `put` has returned. Any other id may be that of an item that is yet to be put,
        so give a `wait`.
        """
        until = now() + number("wait", wait)
        is_seen = getattr(id, "_queue", None) == self.name

        async def read(daemon: Daemon, step: float, seconds: float) -> queue_pb2.Item:
            nonlocal is_seen
            request = queue_pb2.WaitForItemRequest(queue=self.name, id=text("id", id))
            request.wait_timeout.FromNanoseconds(math.ceil(step * 1e9))
            answer = await daemon.call(
                "QueueService/WaitForItem", request, queue_pb2.WaitForItemResponse, step + seconds
            )
            is_seen = True
            return answer.item

        async def attempt(daemon: Daemon, seconds: float) -> queue_pb2.Item | None:
            """Returns None if the wait goes on."""
            # A new call would wait for an item that was forgotten since the last one, as for one that is yet to be put.
            try:
                item = await read(daemon, 0, seconds)
                if item.state in (queue_pb2.ITEM_STATE_DONE, queue_pb2.ITEM_STATE_DEAD) and not item.effects_pending:
                    return item
            except NotFound:
                if is_seen:
                    raise
            began = now()

            def goes_on() -> bool:
                return now() < until and now() - began > WAIT_STEP * 0.99

            try:
                item = await read(daemon, max(min(until - began, WAIT_STEP), 0), seconds)
            except NotFound:
                if not goes_on():
                    raise
                return None
            # A proxy may shorten the deadline, and with it the wait.
            is_open = item.effects_pending or _from_proto(item.state) not in ("done", "dead", "unknown")
            return None if goes_on() or (is_open and now() < until) else item

        while True:
            item = await self._daemons.repeat(attempt, timeout=max(until - now(), 0) + self._daemons.timeout)
            if item is not None:
                return _stored_item(item, None if item.state == queue_pb2.ITEM_STATE_DONE else item.payload)

    async def items(self, state: State, *, payloads: bool = False) -> AsyncGenerator[StoredItem, None]:
        """The items in this state: ready, delayed, blocked, leased or dead. The list is not a snapshot."""
        request = queue_pb2.ListItemsRequest(queue=self.name, state=_to_proto(state), with_payloads=payloads)
        while True:
            page = await self._daemons.call("QueueService/ListItems", request, queue_pb2.ListItemsResponse)
            for item in page.items:
                yield _stored_item(item, item.payload if payloads else None)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def dead(self) -> AsyncGenerator[StoredItem, None]:
        """The items that have used up their attempts, or can never succeed."""
        return self.items("dead")

    async def cancel(self, id: str, *, even_if_leased: bool = False, forget_ids: bool = False) -> ItemResult:
        """Removes an item, unless a worker has it. With `even_if_leased`, the worker loses it.

        With `forget_ids`, the id is free for a new item at once, also if its item was removed earlier.
        Raises NotFound like `item`. If the first answer is lost, the client repeats the call and finds the item done.
        """
        request = queue_pb2.CancelRequest(
            queue=self.name, ids=[text("id", id)], even_if_leased=even_if_leased, forget_ids=forget_ids
        )
        return await self._change("QueueService/Cancel", request, queue_pb2.CancelResponse)

    async def reschedule(self, id: str, delay: float = 0) -> ItemResult:
        """Delivers an item `delay` seconds from now, unless a worker has it. A dead one gets new attempts.

        Raises NotFound like `item`.
        """
        request = queue_pb2.RescheduleRequest(queue=self.name, ids=[text("id", id)], delay=waiting_time("delay", delay))
        return await self._change("QueueService/Reschedule", request, queue_pb2.RescheduleResponse)

    async def _change(
        self, method: str, request: Message, reply: type[queue_pb2.CancelResponse | queue_pb2.RescheduleResponse]
    ) -> ItemResult:
        async def attempt(daemon: Daemon, seconds: float) -> ItemResult:
            result = (await daemon.call(method, request, reply, seconds)).results[0]
            if result.HasField("error"):
                raise from_status(result.error)
            return ItemResult(result.found.changed, _from_proto(result.found.state))

        return await self._daemons.repeat(attempt)

    async def redrive(self, *ids: str | Iterable[str], all: bool = False) -> int:
        """Makes dead items ready again, with zero attempts. Returns their number.

        Pass ids, a list of ids, which may be empty, or `all=True`. If some ids name no dead item, it redrives the
        others, and raises NotFound. The ids are sent 1,000 at a time, and an error says how many were redriven.
        """
        return await self._redrive(to_redrive(ids, all))

    async def _redrive(self, ids: list[str] | None) -> int:
        redriven, was_repeated = 0, False

        async def send(request: queue_pb2.RedriveRequest) -> int:
            async def attempt(daemon: Daemon, seconds: float) -> int:
                nonlocal was_repeated
                try:
                    return (
                        await daemon.call("QueueService/Redrive", request, queue_pb2.RedriveResponse, seconds)
                    ).redriven
                except OutcomeUnknown:
                    was_repeated = True
                    raise

            return await self._daemons.repeat(attempt, timeout=BULK_TIMEOUT, attempt_timeout=BULK_TIMEOUT)

        if ids is None:
            return await send(queue_pb2.RedriveRequest(queue=self.name, all=True))
        try:
            for first in range(0, len(ids), BATCH_ITEMS):
                redriven += await send(queue_pb2.RedriveRequest(queue=self.name, ids=ids[first : first + BATCH_ITEMS]))
        except Error as error:
            # Several calls of one session may share the error.
            failure = copy.copy(error)
            failure.args = (f"{error} ({redriven} of {len(ids)} items were redriven before)",)
            raise failure from error.__cause__
        if redriven < len(ids):
            missing = NotFound(
                f"{redriven} of {len(ids)} items of queue {self.name!r} were redriven: the others are not dead, or "
                "don't exist",
                code=grpc.StatusCode.NOT_FOUND,
                reason="NO_SUCH_ITEM",
            )
            raise after_unknown(missing) if was_repeated else missing
        return redriven

    async def purge(self, *states: State) -> int:
        """Removes the items in these states: ready (with blocked), delayed, blocked, leased or dead.

        Returns their number.
        """
        request = queue_pb2.PurgeRequest(queue=self.name, states=[_to_proto(state) for state in states])
        answer = await self._daemons.call(
            "QueueService/Purge", request, queue_pb2.PurgeResponse, timeout=BULK_TIMEOUT, attempt_timeout=BULK_TIMEOUT
        )
        return answer.purged

    async def pause(self) -> None:
        """Keeps items in the queue until `resume`. Workers finish what they have. Raises NotFound like `counts`."""
        request = queue_pb2.PauseQueueRequest(queue=self.name)
        await self._daemons.call("QueueService/PauseQueue", request, queue_pb2.PauseQueueResponse)

    async def resume(self) -> None:
        """Delivers items again after `pause`."""
        request = queue_pb2.ResumeQueueRequest(queue=self.name)
        await self._daemons.call("QueueService/ResumeQueue", request, queue_pb2.ResumeQueueResponse)

    async def configure(
        self,
        *,
        lease_ttl: float | None = None,
        max_attempts: int | None = None,
        backoff_min: float | None = None,
        backoff_max: float | None = None,
        max_items: int | None = None,
        done_retention: float | None = None,
        max_in_flight: int | None = None,
        rate_limit: int | None = None,
        rate_period: float | None = None,
        idle_expiry: float | None = None,
    ) -> None:
        """Changes the given settings, for all clients. docs/guides/queues.md describes them."""
        request = queue_pb2.ConfigureQueueRequest(
            queue=self.name,
            lease_ttl=duration("lease_ttl", lease_ttl),
            max_attempts=integer("max_attempts", max_attempts, UINT32),
            backoff_min=duration("backoff_min", backoff_min),
            backoff_max=duration("backoff_max", backoff_max),
            max_items=integer("max_items", max_items, UINT64),
            done_retention=duration("done_retention", done_retention),
            max_in_flight=integer("max_in_flight", max_in_flight, UINT32),
            rate_limit=integer("rate_limit", rate_limit, UINT32),
            rate_period=duration("rate_period", rate_period),
            idle_expiry=duration("idle_expiry", idle_expiry),
        )
        await self._daemons.call("QueueService/ConfigureQueue", request, queue_pb2.ConfigureQueueResponse)


def to_redrive(ids: tuple[str | Iterable[str], ...], all: bool) -> list[str] | None:
    """The distinct ids in the arguments of `redrive`, or None for all."""
    if ids and all:
        raise TypeError("redrive takes ids or all=True, not both")
    if not ids and not all:
        raise TypeError("redrive needs ids, a list of them, which may be empty, or all=True")
    lists = [it if isinstance(it, Iterable) and not isinstance(it, str | bytes) else [it] for it in ids]
    return list(dict.fromkeys(text("ids", id) for some in lists for id in some)) if ids else None


def _to_proto(state: State) -> str:
    known = [name for name in get_args(State) if name != "unknown"]
    if state not in known:
        raise ValueError(f"state must be one of {', '.join(known)}, not {state!r}")
    return f"ITEM_STATE_{state.upper()}"


def _from_proto(state: queue_pb2.ItemState) -> State:
    return _word(queue_pb2.ItemState, state)  # type: ignore[return-value]


def _word(enum: EnumTypeWrapper, number: int) -> str:
    """The last word in the name of an enum's value. A newer daemon may send values that have no name here."""
    return enum.Name(number).rpartition("_")[2].lower() if number and number in enum.values() else "unknown"


def _time(time: Timestamp) -> datetime | None:
    return time.ToDatetime(timezone.utc) if time.seconds else None


def _stored_item(item: queue_pb2.Item, data: bytes | None) -> StoredItem:
    return StoredItem(
        id=item.id,
        state=_from_proto(item.state),
        data=data,
        attempts=item.attempts,
        reason=item.reason,
        priority=item.priority,
        attributes=dict(item.attributes),
        remaining=seconds(item.remaining) if item.HasField("remaining") else None,
        expires_in=seconds(item.expires_in) if item.HasField("expires_in") else None,
        group=item.group or None,
        result=item.result if item.HasField("result") else None,
        ending=_word(queue_pb2.ItemEnding, item.ending) if item.HasField("ending") else None,  # type: ignore[arg-type]
        effects_pending=item.effects_pending,
        left_out_effects=tuple(item.left_out_effects),
        consumer=item.consumer or None,
        details=item.details or None,
        expired_leases=item.expired_leases,
        put_time=_time(item.put_time),
        lease_time=_time(item.lease_time),
        failure_time=_time(item.failure_time),
    )
