"""Data that must not change while a cluster is upgraded or resized."""

import asyncio
import itertools
import uuid
from collections.abc import Awaitable, Iterable, Sequence
from typing import Any, TypeVar

from google.protobuf.duration_pb2 import Duration
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from harness.script import PATIENCE, expect
from majorityd import NewItem
from majorityd._proto import kv_pb2, lock_pb2, queue_pb2
from majorityd.aio import Client

Answer = TypeVar("Answer")
Reply = TypeVar("Reply", bound=Message)

HOUR, DAY = 3_600, 86_400
# The daemons need this setting for the locks of `Data`.
LONG_LEASES = "locks.ttl_max=1h"


# ------------------------------------------------------------------------------------
# Calls


class Caller(Client):
    """A client with the calls that the package uses, but does not offer."""

    async def call(self, method: str, request: Message, reply: type[Reply]) -> Reply:
        return await self._daemons.call(method, request, reply, timeout=PATIENCE, attempt_timeout=PATIENCE)

    async def acquire(self, name: str, ttl: int, wait: int = 0) -> lock_pb2.AcquireResponse:
        request = lock_pb2.AcquireRequest(name=name, owner=str(uuid.uuid4()), ttl=Duration(seconds=ttl))
        request.wait_timeout.FromSeconds(wait)
        return await self.call("LockService/Acquire", request, lock_pb2.AcquireResponse)

    async def reserve(self, queue: str) -> Sequence[queue_pb2.ReservedItem]:
        request = queue_pb2.ReserveRequest(queue=queue, max_items=100)
        return (await self.call("QueueService/Reserve", request, queue_pb2.ReserveResponse)).items

    async def ack(self, queue: str, items: Iterable[queue_pb2.ReservedItem]) -> Sequence[queue_pb2.SettleResult]:
        leases = [queue_pb2.ItemLease(id=item.id, lease_id=item.lease_id) for item in items]
        request = queue_pb2.AckRequest(queue=queue, leases=leases)
        return (await self.call("QueueService/Ack", request, queue_pb2.AckResponse)).results

    async def nack(self, queue: str, items: Iterable[queue_pb2.ReservedItem]) -> None:
        nacks = [queue_pb2.ItemNack(id=item.id, lease_id=item.lease_id, reason="no such user") for item in items]
        await self.call("QueueService/Nack", queue_pb2.NackRequest(queue=queue, items=nacks), queue_pb2.NackResponse)


async def together(calls: Iterable[Awaitable[Answer]]) -> list[Answer]:
    """Waits for many calls, of which a hundred run at a time."""
    answers: list[Answer] = []
    calls = iter(calls)
    while batch := list(itertools.islice(calls, 100)):
        answers += await asyncio.gather(*batch)
    return answers


# ------------------------------------------------------------------------------------
# Data that must not change


class Data:
    """Keys, locks that are held, and a queue with items in every state."""

    def __init__(self, client: Caller, size: int) -> None:
        self.client = client
        self.keys = [f"key/{number}" for number in range(size)]
        self.locks = [f"lock/{number}" for number in range(size // 10)]
        self.items = [f"item/{number}" for number in range(size)]
        self.others = [f"{state}/{number}" for state in ("dead", "done", "delayed") for number in range(50)]

    async def fill(self) -> None:
        client, mail = self.client, self.client.queue("mail")
        dead, done, delayed = self.others[:50], self.others[50:100], self.others[100:]
        await mail.configure(max_attempts=1, backoff_min=0, backoff_max=60, max_items=50_000, done_retention=DAY)
        await mail.put_many(NewItem(id, id, attributes={"to": "bob"}) for id in dead)
        await client.nack("mail", await client.reserve("mail"))
        await mail.configure(max_attempts=7)
        await mail.put_many(NewItem(id, id) for id in done)
        await client.ack("mail", await client.reserve("mail"))
        await mail.put_many(NewItem(id, id, delay=DAY) for id in delayed)
        # The last 150 are delivered first, and 100 of them have had an attempt.
        urgent = self.items[-150:]
        await mail.put_many(NewItem(id, id, priority=-(id in urgent)) for id in self.items)
        await client.nack("mail", await client.reserve("mail"))
        self.items = urgent + self.items[:-150]

        ttls = itertools.cycle([DAY, None])
        await together(client.kv.set(key, f"value of {key}", ttl=next(ttls)) for key in self.keys)
        self.leases = [answer.lease for answer in await together(client.acquire(name, HOUR) for name in self.locks)]
        self.stored = await self.read()

    async def read(self) -> dict[str, dict[str, Any]]:
        """Everything that the daemons say about the queue, its items, the keys and the locks."""

        async def item(id: str) -> Message:
            request = queue_pb2.GetItemRequest(queue="mail", id=id)
            return (await self.client.call("QueueService/GetItem", request, queue_pb2.GetItemResponse)).item

        async def key(name: str) -> Message:
            request = kv_pb2.GetRequest(key=name)
            return (await self.client.call("KvService/Get", request, kv_pb2.GetResponse)).key_value

        async def lock(lease: lock_pb2.Lease) -> Message:
            request = lock_pb2.CheckTokenRequest(name=lease.name, fencing_token=lease.fencing_token)
            return await self.client.call("LockService/CheckToken", request, lock_pb2.CheckTokenResponse)

        request = queue_pb2.GetQueueRequest(queue="mail")
        queue = (await self.client.call("QueueService/GetQueue", request, queue_pb2.GetQueueResponse)).queue
        ids = self.others + self.items
        found = [*await together(map(item, ids)), *await together(map(key, self.keys))]
        found += await together(map(lock, self.leases))
        return dict(zip(["queue", *ids, *self.keys, *self.locks], map(facts, [queue, *found]), strict=True))

    async def check(self) -> None:
        """Compares everything with what `fill` has stored."""
        found = await self.read()
        for name, before in self.stored.items():
            # Newer versions may say more.
            expect(found[name] | before == found[name], f"{name} was {before}, and is {found[name]}")

    async def use(self) -> None:
        """Releases the locks with the old leases, and takes the items in their order."""

        async def release(lease: lock_pb2.Lease) -> None:
            request = lock_pb2.ReleaseRequest(name=lease.name, lease_id=lease.lease_id)
            answer = await self.client.call("LockService/Release", request, lock_pb2.ReleaseResponse)
            expect(answer.released, f"{lease.name} could not be released")
            async with self.client.lock(lease.name) as lock:
                expect(lock.token > lease.fencing_token, f"{lock}: token {lock.token} after {lease.fencing_token}")

        await together(map(release, self.leases))
        delivered: list[str] = []
        while items := await self.client.reserve("mail"):
            delivered += [item.id for item in items]
            await self.client.ack("mail", items)
        expect(delivered == self.items, f"items were delivered in another order: {delivered}")
        mail = self.client.queue("mail")
        await mail.put_many(NewItem("again", id) for id in self.others + self.items)
        expect((await mail.counts()).ready == 0, "an item was put a second time")


def facts(message: Message) -> dict[str, Any]:
    """The fields of a message. Of a time that passes, only whether it is about right."""
    fields = MessageToDict(message, preserving_proto_field_name=True)
    for name in ("oldest_ready_age", "oldest_blocked_age", "done_per_second", "estimated_bytes"):
        fields.pop(name, None)
    if "remaining" in fields:
        fields["remaining"] = DAY - HOUR < float(fields["remaining"].rstrip("s")) <= DAY
    return fields
