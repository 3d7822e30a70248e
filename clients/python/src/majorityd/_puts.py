"""Putting items, each of them once."""

from __future__ import annotations

import copy
import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import grpc

from _majorityd_shared.clock import now
from majorityd._arguments import INT32, Payload, duration, integer, mapping, payload, text, waiting_time
from majorityd._daemons import Daemon, Daemons
from majorityd._items import ItemId, NewItem, _RandomId
from majorityd._proto import queue_pb2
from majorityd.errors import Error, OutcomeUnknown, from_status

# The most items and bytes in one call. The daemon allows 4 MiB with ids and attributes.
BATCH_ITEMS, BATCH_BYTES = 1_000, 3 << 20
# For how many seconds a failed call is remembered.
REPEATED_WITHIN = 600.0

_REMOVALS = {
    queue_pb2.ITEM_ENDING_CANCELLED: "was cancelled",
    queue_pb2.ITEM_ENDING_PURGED: "was purged",
    queue_pb2.ITEM_ENDING_EXPIRED: "has expired",
}


def to_proto(item: NewItem, place: str) -> queue_pb2.NewItem:
    """`place` begins the names of arguments in errors, for example `items[3].`."""
    return queue_pb2.NewItem(
        id=text(f"{place}id", item.id),
        payload=payload(f"{place}data", item.data),
        priority=integer(f"{place}priority", item.priority, INT32),
        delay=waiting_time(f"{place}delay", item.delay),
        attributes=mapping(f"{place}attributes", item.attributes),
        expires_after=duration(f"{place}expires_after", item.expires_after),
        group=None if item.group is None else text(f"{place}group", item.group),
    )


def to_template(item: NewItem) -> queue_pb2.NewItem:
    """An item that the cluster puts later. It chooses the id, unless the caller has."""
    message = to_proto(item, "")
    if isinstance(item.id, _RandomId):
        message.ClearField("id")
    return message


@dataclass
class _Progress:
    """What has become of the items of one call, by their ids."""

    #: The ids that only this call can have stored, or that an attempt without an answer may have stored.
    own: set[str]
    put: dict[str, ItemId] = field(default_factory=dict)
    #: How the earlier item ended, for each id that stored nothing because its item had been removed.
    removed: dict[str, queue_pb2.ItemEnding] = field(default_factory=dict)

    @staticmethod
    def of(items: Sequence[NewItem]) -> _Progress:
        return _Progress({item.id for item in items if isinstance(item.id, _RandomId)})

    def note(self, queue: str, id: str, result: queue_pb2.PutResponse.Put) -> None:
        if result.HasField("ending") and result.ending != queue_pb2.ITEM_ENDING_ACKED and id not in self.own:
            self.removed[id] = result.ending
        else:
            put = self.put[id] = ItemId(id)
            put.duplicate, put._queue = result.duplicate, queue

    def check(self, queue: str) -> None:
        """Call it after the last batch, so that ITEM_REMOVED means that all other items were put."""
        for id, ending in self.removed.items():
            how = _REMOVALS.get(ending, "was removed")
            raise Error(
                f"item {id!r} of queue {queue!r} {how}, so nothing was put under its id: use another id, or free this "
                "one with `cancel(id, forget_ids=True)`",
                code=grpc.StatusCode.FAILED_PRECONDITION,
                reason="ITEM_REMOVED",
                metadata={"queue": queue, "id": id},
            )


async def put(daemons: Daemons, queue: str, item: NewItem) -> ItemId:
    message = to_proto(item, "")
    progress = _Progress.of([item])
    try:
        await _put_batch(daemons, queue, [message], progress)
        progress.check(queue)
    except Error as error:
        raise _with_items(error, [item], progress.put) from error.__cause__
    return _result(item, progress.put)


async def put_many(daemons: Daemons, queue: str, given: Iterable[NewItem | Payload]) -> list[ItemId]:
    items = [item if isinstance(item, NewItem) else NewItem(item) for item in given]
    # An invalid item is noticed before the first one is put.
    messages = [to_proto(item, f"items[{index}].") for index, item in enumerate(items)]
    if ids := _ids_of_failed_call(daemons, queue, items, messages):
        items = [replace(item, id=id) for item, id in zip(items, ids, strict=True)]
        for message, id in zip(messages, ids, strict=True):
            message.id = id
    progress = _Progress.of(items)
    try:
        for batch in _batches(messages):
            await _put_batch(daemons, queue, batch, progress)
        progress.check(queue)
    except BaseException as error:
        daemons.failed_puts[_fingerprint(queue, items, messages)] = now(), [item.id for item in items]
        if isinstance(error, Error):
            raise _with_items(error, items, progress.put) from error.__cause__
        raise
    return [_result(item, progress.put) for item in items]


def _result(item: NewItem, put: Mapping[str, ItemId]) -> ItemId:
    id = put[item.id]
    if isinstance(item.id, _RandomId):
        # Only a repeated call can find it in the queue.
        id.duplicate = False
    return id


def _with_items(error: Error, items: Sequence[NewItem], put: Mapping[str, ItemId]) -> Error:
    """A copy of the error, because several calls of one session may share it."""
    failure = copy.copy(error)
    if len(items) > 1:
        failure.args = (f"{error} ({len(put)} of {len(items)} items were put)",)
    failure.items_put = [_result(item, put) for item in items if item.id in put]
    failure.items_left = [item for item in items if item.id not in put]
    return failure


async def _put_batch(daemons: Daemons, queue: str, batch: Sequence[queue_pb2.NewItem], progress: _Progress) -> None:
    """Notes the result of each item, also if it fails for others."""

    async def attempt(daemon: Daemon, seconds: float) -> None:
        left = [item for item in batch if item.id not in progress.put and item.id not in progress.removed]
        request = queue_pb2.PutRequest(queue=queue, items=left)
        try:
            answer = await daemon.call("QueueService/Put", request, queue_pb2.PutResponse, seconds)
        except OutcomeUnknown:
            progress.own.update(item.id for item in left)
            raise
        problems = []
        for item, result in zip(request.items, answer.results, strict=True):
            if result.HasField("error"):
                problems.append(from_status(result.error))
                if isinstance(problems[-1], OutcomeUnknown):
                    progress.own.add(item.id)
            else:
                progress.note(queue, item.id, result.put)
        if problems:
            # A refusal would say that none of the remaining items was put.
            raise next((problem for problem in problems if isinstance(problem, OutcomeUnknown)), problems[0])

    # All items have ids, so they stay single if the call is repeated.
    await daemons.repeat(attempt)


def _batches(messages: Iterable[queue_pb2.NewItem]) -> Iterator[list[queue_pb2.NewItem]]:
    batch: list[queue_pb2.NewItem] = []
    size = 0
    for message in messages:
        size += message.ByteSize()
        if batch and (len(batch) == BATCH_ITEMS or size > BATCH_BYTES):
            yield batch
            batch, size = [], message.ByteSize()
        batch.append(message)
    if batch:
        yield batch


# --------------------------------------------------------------------------------
# Repeated calls
#
# If `put_many` fails, some items may have been put. Callers repeat the call, often without ids of their own. Then the
# items get the ids that they had in the failed call.


def _ids_of_failed_call(
    daemons: Daemons, queue: str, items: Sequence[NewItem], messages: Sequence[queue_pb2.NewItem]
) -> list[str]:
    for call, (time, _) in list(daemons.failed_puts.items()):
        if now() - time > REPEATED_WITHIN:
            daemons.failed_puts.pop(call, None)
    if not daemons.failed_puts:
        return []
    return daemons.failed_puts.pop(_fingerprint(queue, items, messages), (0.0, []))[1]


def _fingerprint(queue: str, items: Sequence[NewItem], messages: Sequence[queue_pb2.NewItem]) -> bytes:
    """The same for calls with the same arguments."""
    digest = hashlib.sha256(queue.encode())
    for item, message in zip(items, messages, strict=True):
        content = queue_pb2.NewItem()
        content.CopyFrom(message)
        if isinstance(item.id, _RandomId):
            content.ClearField("id")
        data = content.SerializeToString(deterministic=True)
        digest.update(b"%d:%s" % (len(data), data))
    return digest.digest()
