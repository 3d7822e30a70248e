"""Success means success: a table with each public function, which runs with and without asyncio.

1. A return means that all that was asked for has happened. A documented negative answer is a return, too.
2. In a call that changes or removes data, an empty argument never means "everything".
3. A protection is never dropped in silence.
4. A list is whole, or it fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import signal
import threading
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import pytest
from celery import Celery
from grpc import StatusCode
from kombu.exceptions import OperationalError
from proxies import refusal
from servers import BINARY, LIMIT, Daemon

import majorityd
import majorityd_celery
from majorityd import (
    AccessDenied,
    Error,
    Fail,
    Fenced,
    InvalidArgument,
    LockLost,
    NewItem,
    NotAcquired,
    NotDrained,
    NotFound,
    OutcomeUnknown,
    PreconditionFailed,
    Retry,
    _daemons,
    _kv,
    _puts,
    _queue,
    aio,
    testing,
)
from majorityd._proto import queue_pb2
from majorityd.errors import from_status
from majorityd_celery import _daemons as celery_daemons
from majorityd_celery import _publisher

HOUR = 3_600
DENIAL = refusal("ACCESS_DENIED", StatusCode.PERMISSION_DENIED)

# ------------------------------------------------------------------------------------
# What a row works with


class Awaited:
    """Makes an object of `majorityd.aio` look like its twin without asyncio."""

    def __init__(self, inner: Any, loop: asyncio.AbstractEventLoop) -> None:
        self._inner, self._loop = inner, loop

    def __getattr__(self, name: str) -> Any:
        return self._settled(getattr(self._inner, name))

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        async def call() -> Any:
            result = self._inner(*arguments, **options)
            return await result if inspect.isawaitable(result) else result

        return self._settled(self._loop.run_until_complete(call()))

    def __enter__(self) -> Any:
        return self.__getattr__("__aenter__")()

    def __exit__(self, *error: object) -> Any:
        return self.__getattr__("__aexit__")(*error)

    def _settled(self, value: Any) -> Any:
        if inspect.isasyncgen(value):
            return self._iterated(value)
        if isinstance(value, list):
            return [self._settled(entry) for entry in value]
        kinds = aio.Kv, aio.Lock, aio.Queue, aio.ReservedItem, aio.Schedules, aio.Term
        return Awaited(value, self._loop) if callable(value) or isinstance(value, kinds) else value

    def _iterated(self, values: Any) -> Iterator[Any]:
        with contextlib.suppress(StopAsyncIteration):
            while True:
                yield Awaited(anext, self._loop)(values)


class Scene:
    """Has one name for a row's queue, key, lock and schedule. Its methods prepare these, and add faults."""

    def __init__(self, client: Any, daemon: Daemon, stack: contextlib.ExitStack, patch: pytest.MonkeyPatch) -> None:
        self.client, self.name = client, uuid.uuid4().hex
        self.queue, self.kv, self.schedules = client.queue(self.name), client.kv, client.schedules
        self._daemon, self._stack, self._patch = daemon, stack, patch
        #: Another client, for what an operator or a rival does.
        self.other = majorityd.connect(daemon.address, timeout=LIMIT)
        stack.callback(self.other.close)
        # Two entries fill a call, and one fills a page.
        for module, limit in (_puts, "BATCH_ITEMS"), (_queue, "BATCH_ITEMS"), (_kv, "BATCH_KEYS"):
            patch.setattr(module, limit, 2)
        patch.setattr(_daemons, "PAUSE_MIN", 0)
        self._intercept("List", before=lambda request: setattr(request, "page_size", 1))

    # The state

    def configured(self, **settings: float) -> Scene:
        """Call it first: a change of an existing queue takes seconds."""
        self.queue.configure(**settings)
        return self

    def items(self, **states: str) -> Any:
        """Puts an item for each id, and brings it into that state or to that ending. Returns the queue."""
        queue = self.other.queue(self.name)
        for id, state in sorted(states.items(), key=lambda entry: entry[1] == "ready"):
            queue.put("old", id=id, delay=HOUR * (state in ("delayed", "purged")))
            if state == "cancelled":
                queue.cancel(id)
            elif state == "purged":
                queue.purge("delayed")
            elif state in ("leased", "acked", "dead"):
                [item] = queue.reserve(ttl=300, wait=LIMIT)
                if state == "acked":
                    item.ack()
                elif state == "dead":
                    item.nack(dead=True)
        return self.queue

    def state_of(self, id: str) -> str:
        try:
            item = self.other.queue(self.name).item(id)
        except NotFound:
            return "absent"
        return item.ending or item.state

    def reserved(self, *, is_removed: bool = False) -> Any:
        [item] = self.items(a="ready").reserve(ttl=300, wait=LIMIT)
        if is_removed:
            self.other.queue(self.name).cancel("a", even_if_leased=True)
        return item

    def ack_with_effect(self, outcome: int | None = None) -> Any:
        """With `outcome`, the daemon seems to say that about the effect."""
        item = self.reserved()
        item.then.increment(self.name)
        if outcome is not None:
            self._intercept("AckThen", after=lambda answer: answer.effects.insert(0, outcome))
        return item.ack()

    def keys(self, *endings: str) -> Any:
        for ending in endings or [""]:
            self.other.kv.set(self.name + ending, "old")
        return self.kv

    def timetable(self, *endings: str) -> Any:
        for ending in endings or [""]:
            self.other.schedules.put(self.name + ending, queue=self.name, cron="0 3 29 2 *")
        return self.schedules

    def taken(self) -> Any:
        self._stack.enter_context(self.other.lock(self.name))
        return self.client

    def held(self) -> Any:
        return self.client.lock(self.name).acquire()

    def term(self) -> Any:
        return next(self._stack.enter_context(contextlib.closing(self.client.lead(self.name))))

    def outdated_lock(self) -> Any:
        """A later holder has written the key."""
        locks = [self.other.lock(self.name) for _ in range(2)]
        for lock in locks:
            with lock:
                self.other.kv.set(self.name, 1, fence=lock)
        return locks[0]

    def worker(self, job: Callable[[Any], object], **settings: float) -> Any:
        self.configured(**{"backoff_min": HOUR, "backoff_max": HOUR, **settings}).items(a="ready")
        return self.client.worker(self.name)(job)

    def celery(self) -> Any:
        app = self._stack.enter_context(Celery(set_as_current=False))
        app.conf.update(broker_url=f"majorityd://{self._daemon.address}", broker_transport="majorityd_celery:Transport")
        return app

    def publish(self, **options: object) -> Any:
        self._patch.setattr(_publisher, "FULL_WAIT", 0.01)
        return self.celery().send_task("job", **{"queue": self.name, **options}, retry=False)

    def failed_entries(self, *ids: str) -> list[bool]:
        """Sends a batch as the transport does for its extensions and acks."""
        with self.celery().connection_for_write() as connection:
            caller = connection.default_channel._link.caller
            answer = caller.try_once("QueueService/Cancel", {"queue": self.name, "ids": ids}, LIMIT)
        return ["error" in entry for entry in answer.body["results"]]

    def dev(self) -> Any:
        return self._stack.enter_context(contextlib.closing(testing.DevDaemon(BINARY)))

    # Faults. Each returns the scene.

    def refusing(self, method: str, *, after: int = 0) -> Scene:
        """The daemon refuses this method after this number of calls."""
        calls: list[object] = []

        def refuse(request: object) -> None:
            calls.append(request)
            if len(calls) > after:
                raise from_status(DENIAL)

        return self._intercept(method, before=refuse)

    def refusing_last_entry(self, method: str) -> Scene:
        def refuse(answer: Any) -> None:
            (answer.entries if method == "BatchGet" else answer.results)[-1].error.CopyFrom(DENIAL)

        return self._intercept(method, after=refuse)

    def losing(self, method: str, *, cancel: str = "") -> Scene:
        """The first answer is lost. Before the repeat, an operator may cancel an item."""
        answers: list[object] = []

        def lose(answer: object) -> None:
            answers.append(answer)
            if len(answers) == 1:
                if cancel:
                    self._daemon.command("queue", "cancel", self.name, cancel)
                raise OutcomeUnknown("the answer is lost")

        return self._intercept(method, after=lose)

    def losing_publish(self) -> Scene:
        """The same for Celery. The operator purges the queue."""
        try_once = celery_daemons.Caller.try_once

        def lose(caller: Any, method: str, *rest: Any) -> Any:
            answer = try_once(caller, method, *rest)
            if method.endswith("Put") and self.other.queue(self.name).purge("ready"):
                raise majorityd_celery.Unavailable("the answer is lost")
            return answer

        self._patch.setattr(celery_daemons.Caller, "try_once", lose)
        return self

    def _intercept(self, name: str, before: Callable[[Any], object] = id, after: Callable[[Any], object] = id) -> Scene:
        call = _daemons.Daemon._call

        async def intercepted(daemon: Any, method: str, request: Any, *rest: Any) -> Any:
            if not method.partition("/")[2].startswith(name):
                return await call(daemon, method, request, *rest)
            before(request)
            after(answer := await call(daemon, method, request, *rest))
            return answer

        self._patch.setattr(_daemons.Daemon, "_call", intercepted)
        return self


def last(*steps: object) -> object:
    return steps[-1]


def new(*ids: str) -> list[NewItem]:
    return [NewItem("new", id=id) for id in ids]


def progress(call: Callable[[], object]) -> tuple[str, list[str], list[str]]:
    """What the error of a put says."""
    with pytest.raises(Error) as raised:
        call()
    return raised.value.reason, list(raised.value.items_put), [item.id for item in raised.value.items_left]


def raising(error: Exception, attempts: int = 1_000) -> Callable[[Any], None]:
    def job(item: Any) -> None:
        if item.attempt <= attempts:
            raise error

    return job


def terminate(item: Any) -> None:
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)


def block(manager: Any, body: Callable[[Any], object] = id) -> None:
    with manager as entered:
        body(entered)


def lose(lease: Any) -> Any:
    testing.lose(lease._inner if isinstance(lease, Awaited) else lease)
    return lease


def is_set() -> threading.Event:
    event = threading.Event()
    event.set()
    return event


# ------------------------------------------------------------------------------------
# The table


@dataclass(frozen=True)
class Raises:
    kind: type[Exception]
    #: A part of the message, or the reason.
    words: str = ""


class Row:
    """`act` returns or raises `result`. Afterwards, the items have these `states`."""

    def __init__(self, function: str, case: str, act: Callable[[Scene], object], result: object, **states: str) -> None:
        self.function, self.case, self.act, self.result, self.states = function, case, act, result, states


DENIED, MISSING, LOST = Raises(AccessDenied), Raises(NotFound), Raises(LockLost)
INVALID, MISUSED, REMOVED = Raises(InvalidArgument), Raises(TypeError), Raises(Error, "ITEM_REMOVED")

# fmt: off
PUTS = [
    Row("Queue.put", "cancelled id", lambda s: s.items(a="cancelled").put("", id="a"), REMOVED, a="cancelled"),
    Row("Queue.put", "purged id", lambda s: s.items(a="purged").put("", id="a"), Raises(Error, "was purged")),
    Row("Queue.put", "acked id", lambda s: s.items(a="acked").put("", id="a").duplicate, True, a="acked"),
    Row("Queue.put", "dead id", lambda s: s.items(a="dead").put("", id="a").duplicate, True, a="dead"),
    Row("Queue.put", "own repeat", lambda s: s.losing("Put", cancel="a").queue.put("", id="a"), "a", a="cancelled"),
    Row("Queue.put", "empty id", lambda s: s.queue.put("", id=""), INVALID),
    Row("Queue.put", "refused entry", lambda s: s.refusing_last_entry("Put").queue.put(""), DENIED),
    Row("Queue.put_many", "nothing", lambda s: s.queue.put_many(iter(())), []),
    Row("Queue.put_many", "several calls", lambda s: s.queue.put_many(new(*"abc")), list("abc"), c="ready"),
    Row("Queue.put_many", "removed ids hold up no others",
        lambda s: progress(lambda: s.items(a="cancelled", c="purged").put_many(new(*"abcde"))),
        ("ITEM_REMOVED", list("bde"), list("ac")), e="ready"),
    Row("Queue.put_many", "own repeat of an earlier call hides no removed id",
        lambda s: progress(lambda: s.items(c="cancelled") and s.losing("Put", cancel="a").queue.put_many(new(*"abc"))),
        ("ITEM_REMOVED", list("ab"), ["c"])),
    Row("Queue.put_many", "second call refused",
        lambda s: progress(lambda: s.items(a="cancelled") and s.refusing("Put", after=1).queue.put_many(new(*"abc"))),
        ("ACCESS_DENIED", ["b"], list("ac"))),
    Row("Queue.put_many", "caller's repeat with random ids",
        lambda s: s.queue.cancel(*s.queue.put_many(items := [NewItem("")])) and len(s.queue.put_many(items)), 1),
]

QUEUES = [
    Row("Client.queue", "empty name", lambda s: s.client.queue("").purge("dead"), INVALID),
    Row("Queue.redrive", "all", lambda s: s.items(a="dead", b="dead").redrive(all=True), 2, a="ready", b="ready"),
    Row("Queue.redrive", "no argument", lambda s: s.items(a="dead").redrive(*[]), MISUSED, a="dead"),
    Row("Queue.redrive", "empty list", lambda s: s.items(a="dead").redrive([]), 0, a="dead"),
    Row("Queue.redrive", "empty generator", lambda s: s.items(a="dead").redrive(iter(())), 0, a="dead"),
    Row("Queue.redrive", "empty id", lambda s: s.items(a="dead").redrive(""), INVALID, a="dead"),
    Row("Queue.redrive", "None", lambda s: s.items(a="dead").redrive(None), MISUSED, a="dead"),
    Row("Queue.redrive", "empty list and all", lambda s: s.items(a="dead").redrive([], all=True), MISUSED, a="dead"),
    Row("Queue.redrive", "one id twice", lambda s: s.items(a="dead", b="dead").redrive("a", "a"), 1, b="dead"),
    Row("Queue.redrive", "unknown id", lambda s: s.items(a="dead", b="dead").redrive("a", "x", "b"),
        Raises(NotFound, "2 of 3"), a="ready", b="ready"),
    Row("Queue.redrive", "own repeat", lambda s: s.losing("Redrive").items(a="dead").redrive("a"),
        Raises(OutcomeUnknown), a="ready"),
    Row("Queue.redrive", "second call refused",
        lambda s: s.refusing("Redrive", after=1).items(a="dead", b="dead", c="dead").redrive(*"abc"),
        Raises(AccessDenied, "2 of 3"), b="ready", c="dead"),
    Row("Queue.cancel", "unknown id", lambda s: s.items(a="ready").cancel("x"), MISSING),
    Row("Queue.cancel", "empty id", lambda s: s.items(a="ready").cancel(""), INVALID, a="ready"),
    Row("Queue.cancel", "leased", lambda s: bool(s.items(a="leased").cancel("a")), False, a="leased"),
    Row("Queue.cancel", "forget_ids",
        lambda s: s.items(a="dead").cancel("a", forget_ids=True) and s.queue.put("", id="a"), "a", a="ready"),
    Row("Queue.cancel", "forget_ids after a removal",
        lambda s: last(s.items(a="purged").cancel("a", forget_ids=True), s.queue.put("", id="a")), "a", a="ready"),
    Row("Queue.reschedule", "unknown id", lambda s: s.items(a="ready").reschedule("x"), MISSING),
    Row("Queue.reschedule", "empty id", lambda s: s.items(a="dead").reschedule(""), INVALID, a="dead"),
    Row("Queue.reschedule", "leased", lambda s: bool(s.items(a="leased").reschedule("a")), False, a="leased"),
    Row("Queue.purge", "no states", lambda s: s.items(a="ready").purge(), INVALID, a="ready"),
    Row("Queue.purge", "empty state", lambda s: s.items(a="ready").purge(""), Raises(ValueError), a="ready"),
    Row("Queue.purge", "one state", lambda s: s.items(a="dead", b="ready").purge("dead"), 1, a="purged", b="ready"),
    Row("Queue.pause", "no queue", lambda s: s.queue.pause(), MISSING),
    Row("Queue.resume", "no queue", lambda s: s.queue.resume(), MISSING),
    Row("Queue.configure", "nothing",
        lambda s: last(s.configured(max_items=1).items(a="ready").configure(), s.queue.put("")),
        Raises(Error, "QUEUE_FULL")),
    Row("Queue.configure", "invalid", lambda s: s.queue.configure(lease_ttl=0), INVALID),
    Row("Queue.counts", "no queue", lambda s: s.queue.counts(), MISSING),
    Row("Queue.item", "unknown id", lambda s: s.items(a="ready").item("x"), MISSING),
    Row("Queue.items", "pages", lambda s: [it.id for it in s.items(a="ready", b="ready").items("ready")], ["a", "b"]),
    Row("Queue.items", "second page refused",
        lambda s: list(s.refusing("List", after=1).items(a="ready", b="ready").items("ready")), DENIED),
    Row("Queue.dead", "pages", lambda s: [it.id for it in s.items(a="dead", b="dead").dead()], ["a", "b"]),
    Row("Queue.wait_for_item", "not done", lambda s: s.items(a="ready").wait_for_item("a", 0.01).state, "ready"),
    Row("Queue.wait_for_item", "never put", lambda s: s.items(a="ready").wait_for_item("x", 0.01), MISSING),
    Row("Queue.wait_for_item", "removed", lambda s: s.items(a="cancelled").wait_for_item("a").ending, "cancelled"),
    Row("Queue.wait_for_item", "wait refused",
        lambda s: s.refusing("WaitForItem", after=1).items(a="ready").wait_for_item("a"), DENIED),
    Row("Queue.reserve", "empty", lambda s: s.queue.reserve(wait=0.01), []),
    Row("Queue.reserve", "no count", lambda s: s.items(a="ready").reserve(0), INVALID, a="ready"),
    Row("Queue.reserve", "wait refused", lambda s: s.refusing("Reserve").queue.reserve(wait=LIMIT), DENIED),
]

ITEMS = [
    Row("ReservedItem.ack", "removed", lambda s: s.reserved(is_removed=True).ack(), LOST, a="cancelled"),
    Row("ReservedItem.ack", "refused entry", lambda s: s.refusing_last_entry("Ack").reserved().ack(), DENIED),
    Row("ReservedItem.ack", "own repeat",
        lambda s: last(s.losing("AckThen").ack_with_effect(), s.kv.get(s.name)), b"1"),
    Row("ReservedItem.ack", "effect left out", lambda s: s.ack_with_effect(queue_pb2.EFFECT_OUTCOME_LEFT_OUT),
        Raises(Error, "PARTIAL_FAILURE"), a="acked"),
    Row("ReservedItem.ack", "effect comes late", lambda s: s.ack_with_effect(queue_pb2.EFFECT_OUTCOME_PENDING), None),
    Row("ReservedItem.ack", "effect still to come",
        lambda s: s.refusing("WaitForItem").ack_with_effect(queue_pb2.EFFECT_OUTCOME_PENDING),
        Raises(OutcomeUnknown, "still to come"), a="acked"),
    Row("ReservedItem.nack", "removed", lambda s: s.reserved(is_removed=True).nack(), LOST),
    Row("ReservedItem.nack", "refused entry", lambda s: s.refusing_last_entry("Nack").reserved().nack(), DENIED),
    Row("ReservedItem.extend", "removed", lambda s: s.reserved(is_removed=True).extend(), LOST),
    Row("ReservedItem.check", "lost", lambda s: lose(s.reserved()).check(), LOST),
    Row("ReservedItem.json", "no JSON", lambda s: s.reserved().json(), Raises(ValueError)),
    Row("Item.check", "lost", lambda _: lose(testing.item("")).check(), LOST),
    Row("Item.json", "no JSON", lambda _: testing.item("").json(), Raises(ValueError)),
    Row("Then.put", "empty queue", lambda _: testing.item("").then.put("", ""), INVALID),
    Row("Then.set", "empty key", lambda _: testing.item("").then.set("", ""), INVALID),
    Row("Then.increment", "empty key", lambda _: testing.item("").then.increment(""), INVALID),
    Row("Then.delete", "empty key", lambda _: testing.item("").then.delete(""), INVALID),
    Row("Then.result", "too long", lambda _: testing.item("").then.result("x" * 70_000), INVALID),
]

WORKERS = [
    Row("Client.worker", "empty queue", lambda s: s.client.worker("")(id).run(drain=True), INVALID),
    Row("Worker.run", "drained", lambda s: s.worker(id).run(drain=True), None, a="acked"),
    Row("Worker.run", "retry succeeds",
        lambda s: s.worker(raising(OSError(), attempts=1), backoff_max=0).run(drain=True), None, a="acked"),
    Row("Worker.run", "failure waits", lambda s: s.worker(raising(OSError())).run(drain=True),
        Raises(NotDrained, "0 dead, 1 waiting"), a="delayed"),
    Row("Worker.run", "job has asked for a retry", lambda s: s.worker(raising(Retry(HOUR))).run(drain=True),
        Raises(NotDrained, "0 dead, 1 waiting"), a="delayed"),
    Row("Worker.run", "failure died", lambda s: s.worker(raising(Fail())).run(drain=True),
        Raises(NotDrained, "1 dead, 0 waiting"), a="dead"),
    Row("Worker.run", "ack refused",
        lambda s: s.refusing("AckThen").worker(lambda it: it.then.result(1)).run(drain=True),
        Raises(NotDrained), a="delayed"),
    Row("Worker.run", "failures of others",
        lambda s: s.configured(backoff_min=HOUR, backoff_max=HOUR).items(b="dead", c="delayed")
        and s.worker(id).run(drain=True), None),
    Row("Worker.run", "failures of an earlier run",
        lambda s: last(pytest.raises(NotDrained, (it := s.worker(raising(Fail()))).run, drain=True),
                       it.run(drain=True)), None),
    Row("Worker.run", "signal", lambda s: s.worker(terminate).run(), None, a="acked"),
    Row("Worker.run", "signal in a drain", lambda s: s.worker(terminate).run(drain=True), Raises(NotDrained, "signal")),
    Row("Worker.run", "queue can't be read", lambda s: s.refusing("GetQueue").worker(id).run(drain=True), DENIED),
    Row("Worker.stop", "before a drain", lambda s: last((it := s.worker(id)).stop(), it.run(drain=True)), None),
    Row("Client.run", "no workers", lambda s: s.client.run(), Raises(RuntimeError)),
    Row("Client.run", "failure died", lambda s: s.worker(raising(Fail())) and s.client.run(drain=True),
        Raises(NotDrained)),
    Row("Client.stop", "before the run", lambda s: last(s.worker(id), s.client.stop(), s.client.run()), None),
]

LOCKS = [
    Row("Client.lock", "no names", lambda s: s.client.lock(), MISUSED),
    Row("Client.lock", "empty name", lambda s: block(s.client.lock("")), INVALID),
    Row("Client.lock", "wait ends", lambda s: block(s.taken().lock(s.name, wait=0.01)), Raises(NotAcquired)),
    Row("Client.lock", "one of two is held", lambda s: block(s.taken().lock("free", s.name)), Raises(NotAcquired)),
    Row("Client.lock", "lost in the block", lambda s: block(s.client.lock(s.name), lose), LOST),
    # An error would make the caller repeat work that has succeeded.
    Row("Client.lock", "release after the block refused", lambda s: block(s.refusing("Release").client.lock(s.name)),
        None),
    Row("Client.semaphore", "full", lambda s: block(s.taken().semaphore(s.name, 1)), Raises(NotAcquired)),
    Row("Client.lead", "empty name", lambda s: next(s.client.lead("")), INVALID),
    Row("Client.holders", "refused", lambda s: s.refusing("GetLock").client.holders(s.name), DENIED),
    Row("Client.watch_holder", "wait ends", lambda s: list(s.client.watch_holder(s.name, timeout=0.01)),
        Raises(TimeoutError)),
    Row("Lock.acquire", "cancelled", lambda s: s.taken().lock(s.name, wait=LIMIT).acquire(cancel=is_set()),
        Raises(NotAcquired)),
    Row("Lock.release", "held", lambda s: last(s.held().release(), s.client.holders(s.name)), []),
    Row("Lock.release", "lost", lambda s: lose(s.held()).release(), LOST),
    Row("Lock.release", "refused", lambda s: s.refusing("Release").held().release(), DENIED),
    Row("Lock.release", "not acquired", lambda s: s.client.lock(s.name).release(), Raises(RuntimeError)),
    Row("Lock.check", "released", lambda s: ((it := s.held()).release(), it.check()), LOST),
    Row("Term.check", "lost", lambda s: lose(s.term()).check(), LOST),
]

KEYS = [
    Row("Kv.get", "absent", lambda s: s.kv.get(s.name), None),
    Row("Kv.entry", "refused", lambda s: s.refusing("Get").kv.entry(s.name), DENIED),
    Row("Kv.get_many", "nothing", lambda s: s.keys().get_many([]), {}),
    Row("Kv.get_many", "several calls",
        lambda s: list(s.keys("c").get_many(s.name + it for it in "abc").values()), [None, None, b"old"]),
    Row("Kv.get_many", "refused entry", lambda s: s.refusing_last_entry("BatchGet").kv.get_many(["a", "b"]), DENIED),
    Row("Kv.set", "exists", lambda s: s.keys().set(s.name, "", exists=False), Raises(PreconditionFailed)),
    Row("Kv.set", "version 0", lambda s: s.keys().set(s.name, "", version=0), Raises(PreconditionFailed)),
    Row("Kv.set", "version and exists", lambda s: s.keys().set(s.name, "", version=1, exists=True), MISUSED),
    Row("Kv.set", "None", lambda s: s.keys().set(s.name, None), MISUSED),
    Row("Kv.set", "outdated fence", lambda s: s.kv.set(s.name, "", fence=s.outdated_lock()), Raises(Fenced)),
    Row("Kv.set", "fence not acquired", lambda s: s.kv.set(s.name, "", fence=s.other.lock(s.name)), MISUSED),
    Row("Kv.delete", "absent", lambda s: s.kv.delete(s.name), False),
    Row("Kv.delete", "empty key", lambda s: s.kv.delete(""), INVALID),
    Row("Kv.delete", "other version", lambda s: s.keys().delete(s.name, version=1), Raises(PreconditionFailed)),
    Row("Kv.increment", "own repeat", lambda s: s.losing("Increment").kv.increment(s.name), 1),
    Row("Kv.increment", "no number", lambda s: s.keys().increment(s.name), Raises(Error, "NOT_AN_INTEGER")),
    Row("Kv.touch", "absent", lambda s: s.kv.touch(s.name, HOUR), False),
    Row("Kv.touch", "no time", lambda s: s.keys().touch(s.name, 0), INVALID),
    Row("Kv.update", "None", lambda s: s.keys().update(s.name, lambda _: None), MISUSED),
    Row("Kv.update", "outdated fence", lambda s: s.kv.update(s.name, bytes, fence=s.outdated_lock()), Raises(Fenced)),
    Row("Kv.list", "pages", lambda s: len(list(s.keys(*"abc").list(s.name))), 3),
    Row("Kv.list", "second page refused", lambda s: list(s.refusing("List", after=1).keys(*"ab").list(s.name)), DENIED),
    Row("Kv.watch", "wait ends", lambda s: list(s.kv.watch(s.name, timeout=0.01)), Raises(TimeoutError)),
]

SCHEDULES = [
    Row("Schedules.put", "no times", lambda s: s.schedules.put(s.name, queue=s.name, cron=""), INVALID),
    Row("Schedules.put", "two kinds of times", lambda s: s.schedules.put(s.name, queue="q", cron="0 3 * * *", every=9),
        INVALID),
    Row("Schedules.get", "absent", lambda s: s.schedules.get(s.name), MISSING),
    Row("Schedules.pause", "empty name", lambda s: s.schedules.pause(""), INVALID),
    Row("Schedules.resume", "absent", lambda s: s.schedules.resume(s.name), MISSING),
    Row("Schedules.run", "lost answer", lambda s: s.losing("RunSchedule").timetable().run(s.name),
        Raises(OutcomeUnknown)),
    Row("Schedules.delete", "absent", lambda s: s.schedules.delete(s.name), None),
    Row("Schedules.delete", "empty name", lambda s: s.schedules.delete(""), INVALID),
    Row("Schedules.delete", "refused", lambda s: s.refusing("DeleteSchedule").timetable().delete(s.name), DENIED),
    Row("Schedules.list", "pages", lambda s: len(list(s.timetable(*"abc").list(s.name))), 3),
    Row("Schedules.list", "second page refused",
        lambda s: list(s.refusing("List", after=1).timetable(*"ab").list(s.name)), DENIED),
]

CLIENTS = [
    Row("Client.close", "later call", lambda s: (s.client.close(), s.kv.set(s.name, "")), Raises(RuntimeError)),
]

# These have no twin for asyncio.
OTHERS = [
    Row("connect", "empty endpoint", lambda _: majorityd.connect(""), Raises(ValueError)),
    Row("item", "None", lambda _: testing.item(None), MISUSED),  # type: ignore[arg-type]
    Row("aio_item", "None", lambda _: testing.aio_item(None), MISUSED),  # type: ignore[arg-type]
    Row("lose", "at once", lambda _: lose(testing.item("")).lost.is_set(), True),
    Row("DevDaemon.take_away", "empty name", lambda s: s.dev().take_away(""), INVALID),
    Row("DevDaemon.close", "later call", lambda s: ((it := s.dev()).close(), it.take_away("a")), Raises(RuntimeError)),
    Row("Celery", "stored", lambda s: last(s.publish(), s.queue.counts().ready), 1),
    Row("Celery", "full queue", lambda s: s.configured(max_items=1).items(a="ready") and s.publish(),
        Raises(OperationalError, "QUEUE_FULL")),
    Row("Celery", "no binding", lambda s: s.publish(queue=None, exchange=s.name, routing_key="x"),
        Raises(majorityd_celery.Refused, "no queue is bound")),
    Row("Celery", "batch partly refused", lambda s: s.items(a="ready") and s.failed_entries("a", "x"), [False, True]),
    # Each publish has a random id, so only its own repeat can find a removed item.
    Row("Celery", "own repeat", lambda s: last(s.losing_publish().publish(), s.queue.counts().done), 1),
    Row("Celery", "id of a purged task",
        lambda s: last(s.publish(task_id="a"), s.queue.purge("ready"), s.publish(task_id="a"), s.queue.counts().ready),
        1),
]
# fmt: on

TWINS = [*PUTS, *QUEUES, *ITEMS, *WORKERS, *LOCKS, *KEYS, *SCHEDULES, *CLIENTS]


def cases(rows: Sequence[Row], is_async: bool) -> list[Any]:
    return [pytest.param(row, is_async, id=f"{'aio.' * is_async}{row.function}: {row.case}") for row in rows]


@pytest.mark.parametrize("row, is_async", cases([*TWINS, *OTHERS], False) + cases(TWINS, True))
def test_result_is_true(
    row: Row, is_async: bool, daemon: Daemon, stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    client: Any = (aio if is_async else majorityd).connect(daemon.address, timeout=LIMIT)
    if is_async:
        loop = stack.enter_context(contextlib.closing(asyncio.new_event_loop()))
        stack.callback(lambda: loop.run_until_complete(end_tasks()))
        client = Awaited(client, loop)
    stack.callback(client.close)
    scene = Scene(client, daemon, stack, monkeypatch)
    if isinstance(row.result, Raises):
        with pytest.raises(row.result.kind) as raised:
            row.act(scene)
        assert row.result.words in f"{raised.value} {getattr(raised.value, 'reason', '')}"
        assert isinstance(raised.value, OutcomeUnknown) == (row.result.kind is OutcomeUnknown)
    else:
        assert row.act(scene) == row.result
    assert {id: scene.state_of(id) for id in row.states} == row.states


async def end_tasks() -> None:
    await asyncio.get_running_loop().shutdown_asyncgens()
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def test_each_public_function_has_a_row() -> None:
    public = set()
    for module in majorityd, aio, testing:
        for name in module.__all__:
            value = getattr(module, name)
            if inspect.isfunction(value) or name == "connect":
                public.add(name)
            elif inspect.isclass(value):
                methods = inspect.getmembers(value, inspect.isfunction)
                public |= {f"{name}.{method}" for method, _ in methods if not method.startswith("_")}
    assert public == {row.function for row in [*TWINS, *OTHERS]} - {"Celery"}
