"""Clients that check that a cluster keeps its promises while it is upgraded or resized."""

import asyncio
import contextlib
import itertools
import random
import time
import uuid
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, TypeVar

from google.protobuf.duration_pb2 import Duration
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

import majorityd
from harness.script import PATIENCE, expect
from majorityd import NewItem
from majorityd._kv import unchanged
from majorityd._proto import kv_pb2, lock_pb2, queue_pb2
from majorityd.aio import Client

Answer = TypeVar("Answer")
Reply = TypeVar("Reply", bound=Message)

HOUR, DAY = 3_600, 86_400
# The daemons need this setting for the locks of `Data`.
LONG_LEASES = "locks.ttl_max=1h"
# Each client does this much before the next step of an upgrade or a resize.
CALLS_PER_STEP = 25
# The level that has groups, limits, schedules and effects.
WORKFLOWS = 3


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
    for name in ("oldest_ready_age", "oldest_blocked_age", "done_per_second"):
        fields.pop(name, None)
    if "remaining" in fields:
        fields["remaining"] = DAY - HOUR < float(fields["remaining"].rstrip("s")) <= DAY
    return fields


# ------------------------------------------------------------------------------------
# Clients that work meanwhile


class Busy:
    """Clients that lock, put, take and write until `stop`. They repeat calls that fail."""

    def __init__(self, endpoints: Sequence[str], level: int) -> None:
        self.endpoints = endpoints
        names = range(5)
        # The locks that are held, and the latest fencing token of each lock.
        self.held, self.tokens = set[str](), {f"busy/{name}": 0 for name in names}
        # The latest version and value of each key, and the versions that were replaced.
        self.keys, self.replaced = {f"busy/{name}": (0, b"") for name in names}, set[tuple[str, int]]()
        # The items, and the fencing tokens of their latest delivery and of their ack.
        self.items, self.delivered, self.acked = set[str](), dict[str, int](), dict[str, int]()
        actions = [self.lock, self.lock, self.write, self.write, self.put, self.take]
        # The items whose acks have effects.
        self.orders = set[str]()
        if level >= WORKFLOWS:
            actions.append(self.order)
        self.calls = {(action.__name__, number): 0 for action in actions for number in range(2)}
        self.is_stopping = False
        self.connect()
        self.tasks = [asyncio.create_task(self.repeat(action, number)) for action in actions for number in range(2)]

    def connect(self) -> None:
        """Half of the clients begin at each daemon. After a failure they stay at the other one."""
        orders = (self.endpoints, self.endpoints[::-1])
        self.clients = [Caller(*order, timeout=PATIENCE, session=order is orders[1]) for order in orders]

    async def repeat(self, action: Callable[[Caller], Awaitable[None]], number: int) -> None:
        while not self.is_stopping:
            await action(self.clients[number])
            self.calls[action.__name__, number] += 1

    async def progress(self) -> None:
        """Waits until every client has done some more."""
        self.connect()
        before = self.calls.copy()
        while any(self.calls[name] < before[name] + CALLS_PER_STEP for name in before):
            await asyncio.wait(self.tasks, timeout=0.1, return_when=asyncio.FIRST_EXCEPTION)
            for task in self.tasks:
                if task.done():
                    task.result()

    async def lock(self, client: Caller) -> None:
        name = random.choice(list(self.tokens))
        async with client.lock(name, wait=PATIENCE) as lock:
            expect(name not in self.held, f"lock {name} has two holders")
            expect(lock.token > self.tokens[name], f"lock {name}: token {lock.token} after {self.tokens[name]}")
            self.held.add(name)
            self.tokens[name] = lock.token
            await client.kv.set(f"protected by {name}", lock.token, fence=lock)
            self.held.remove(name)

    async def write(self, client: Caller) -> None:
        key = random.choice(list(self.keys))
        acknowledged, _ = self.keys[key]
        entry = await client.kv.entry(key)
        version = entry.version if entry else 0
        expect(version >= acknowledged, f"key {key}: read version {version} after {acknowledged}")
        value = str(uuid.uuid4()).encode()
        with contextlib.suppress(majorityd.PreconditionFailed):
            written = await client.kv.set(key, value, **unchanged(entry))
            expect((key, version) not in self.replaced, f"key {key}: version {version} was replaced twice")
            self.replaced.add((key, version))
            self.keys[key] = max(self.keys[key], (written, value))

    async def put(self, client: Caller) -> None:
        delay, priority = random.choice([0, 0.5]), random.randrange(3)
        self.items.add(await client.queue("busy").put("work", delay=delay, priority=priority))

    async def take(self, client: Caller) -> None:
        items = await client.reserve("busy")
        for item in items:
            self.delivered[item.id] = max(item.fencing_token, self.delivered.get(item.id, 0))
        if items:
            if random.random() < 0.2:
                await client.nack("busy", items[:1])
            for item, result in zip(items, await client.ack("busy", items), strict=True):
                if result.outcome == queue_pb2.LEASE_OUTCOME_OK:
                    self.acked[item.id] = item.fencing_token

    async def order(self, client: Caller) -> None:
        self.orders.add(await client.queue("orders").put("order", group=random.choice("abc")))
        await self.charge(client)

    async def charge(self, client: Caller) -> None:
        for item in await client.reserve("orders"):
            lease = queue_pb2.ItemLease(id=item.id, lease_id=item.lease_id)
            request = queue_pb2.AckThenRequest(queue="orders", lease=lease)
            request.effects.add().increment.key = "charged"
            await client.call("QueueService/AckThen", request, queue_pb2.AckThenResponse)

    async def check_effects(self, client: Caller) -> None:
        give_up = time.monotonic() + PATIENCE
        while (counts := await client.queue("orders").counts()).ready + counts.blocked + counts.leased:
            expect(time.monotonic() < give_up, f"a group stands still: {counts}")
            await self.charge(client)
        await together(client.queue("orders").wait_for_item(id, PATIENCE) for id in self.orders)
        charged = int(await client.kv.get("charged") or 0)
        expect(charged == len(self.orders), f"{len(self.orders)} acks had {charged} effects")

    async def stop(self) -> None:
        """Stops the clients, and checks that nothing is lost."""
        self.is_stopping = True
        await asyncio.gather(*self.tasks)
        client = self.clients[0]
        for key, (version, value) in self.keys.items():
            entry = await client.kv.entry(key)
            expect(entry and (entry.version, entry.value) == (version, value), f"key {key}: {entry}, not {value!r}")
        # An item is still leased if the answer to `reserve` was lost.
        while (counts := await client.queue("busy").counts()).ready + counts.delayed + counts.leased:
            await self.take(client)
        expect(self.items == self.delivered.keys(), f"never delivered: {self.items - self.delivered.keys()}")
        again = [id for id, token in self.acked.items() if self.delivered[id] > token]
        expect(not again, f"delivered again after their ack: {again}")
        if self.orders:
            await self.check_effects(client)
        print(f"  {sum(self.calls.values())} calls meanwhile", flush=True)
