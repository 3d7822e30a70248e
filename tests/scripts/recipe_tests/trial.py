"""One client behind a relay, and the judge of its stop.

The trial itself is the predecessor and the successor of the client. The queue allows one attempt, so an item that uses
one is dead. Leases and the back-off outlast every wait, unless the scene needs an extension.
"""

import time
from collections.abc import Callable
from contextlib import ExitStack

from harness import Daemon, expect, until
from recipe_tests.actor import Actor, states
from recipe_tests.clients import LOCKS
from recipe_tests.journal import STEPS_PER_SECOND, TWO_HOLDERS
from recipe_tests.relay import Relay
from recipe_tests.stage import Stage, Track

LONG_TTL = 300
ONE_ATTEMPT = {"maxAttempts": 1, "backoffMin": "3600s", "backoffMax": "3600s", "doneRetention": "3600s"}


def let_react(pid: int) -> None:
    """A process does not say when it has handled a signal. But after that, it has nothing more to compute."""
    for _ in range(5):
        time.sleep(0.06)
        until(lambda: not states(pid) & {"R", "D"}, lambda: "the process does not become idle")


class Trial:
    def __init__(self, stack: ExitStack, stage: Stage, track: Track, has_own_daemon: bool) -> None:
        self._stage, self.track, self.is_lock = stage, track, track.job in LOCKS
        self.daemon = stage.daemons[0]
        if has_own_daemon:
            self.daemon = Daemon(stack, stage.binary, [node.address for node in stage.nodes])
            self.daemon.wait_until_healthy()
        self.relay = Relay(stack, self.daemon.address)
        self._addresses = [self.relay.address, *([stage.addresses[0]] if has_own_daemon else [])]
        self._is_offered = False
        track.env["OUTLASTS_SIGTERM"] = "both"
        if self.is_lock:
            self._lease_id = self._acquire()
        else:
            stage.call("QueueService/ConfigureQueue", queue=track.name, **ONE_ATTEMPT)

    @property
    def client(self) -> Actor:
        return self.track.actors[0]

    def start(self, ttl: int = LONG_TTL) -> None:
        self.track.start(self._addresses, ttl)

    def offer(self) -> None:
        """Frees the lock or puts the item, unless that has been done."""
        if self._is_offered:
            return
        self._is_offered = True
        if self.is_lock:
            self._stage.call("LockService/Release", name=self.track.lock_name, leaseId=self._lease_id)
        else:
            self._stage.put(self.track)

    def end_work(self, file: str = "finish") -> None:
        (self.track.folder / file).touch()

    def steps(self) -> int:
        return self.track.output().count("step")

    def is_done(self) -> bool:
        return "done" in self.track.output()

    def is_waiting(self) -> bool:
        if self.is_lock:
            return bool(self._stage.lock(self.track)["waiters"])
        return self.track.name.encode() in self.relay.requests

    def wait(self, condition: Callable[[], object], what: str) -> None:
        until(condition, lambda: f"waited in vain until {what}", pause=0.1)

    def watch_work(self) -> None:
        """The work makes the steps of another second, unless it is done, and keeps its lease."""
        goal = self.steps() + STEPS_PER_SECOND

        def has_worked() -> bool:
            has_ended = self.client.has_ended()
            if self.is_done() or self.steps() >= goal:
                return True
            expect(not has_ended, "the work was cut short")
            expect(not self._take_over(), f"{TWO_HOLDERS}: a successor got the lease before the work had ended")
            return False

        self.wait(has_worked, "the work goes on")

    def wait_for_end(self) -> None:
        self.wait(self.client.has_ended, "the client has ended")
        if self.is_lock:
            # A short lease would expire while the successor waits.
            held = {int(holder["fencingToken"]) for holder in self._stage.lock(self.track)["holders"]}
            expect(not held & {work.token for work in self.track.journal.read()}, "the lock was not released")

    def wait_for_successor(self, works: int) -> None:
        def is_free() -> bool:
            self.expect_works(works)
            return self._take_over()

        self.wait(is_free, "the lease is given back")

    def expect_works(self, count: int) -> None:
        begun = len(self.track.journal.read())
        expect(begun == count, f"work was begun {begun} times instead of {count}")

    def _take_over(self) -> bool:
        """Whether a successor gets the lock or the item, or the item is done."""
        if self.is_lock:
            return bool(self._acquire())
        items = self._stage.call("QueueService/Reserve", queue=self.track.name)["items"]
        item = self._stage.item(self.track)
        expect(item["state"] != "ITEM_STATE_DEAD", f"the item has used an attempt: {item['reason']}")
        expect(item["state"] != "ITEM_STATE_DELAYED", "the item waits for the back-off")
        is_acked = item["state"] == "ITEM_STATE_DONE"
        expect(self.is_done() or not is_acked, "unfinished work was acked")
        expect(not (self.is_done() and items), "finished work was delivered again")
        return bool(items or is_acked)

    def _acquire(self) -> str:
        answer = self._stage.call("LockService/Acquire", name=self.track.lock_name, owner="rival", ttl=f"{LONG_TTL}s")
        return str(answer.get("lease", {}).get("leaseId", ""))
