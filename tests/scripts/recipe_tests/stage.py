"""A cluster, and the processes of the clients. The clients run side by side, each on names of its own."""

import contextlib
import http.client
import json
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import PATIENCE, Daemon, Redis, expect, temporary_folder
from recipe_tests.actor import Actor, Command
from recipe_tests.clients import CONCURRENCY, Client
from recipe_tests.journal import GIVEN_UP, STEPS_PER_SECOND, Journal

# Seconds. A recipe gives each try a sixth of it, and that has to be enough on a busy machine.
TTL = 6
REPEATS_MAX = 2


class Track:
    """One job of one client: the processes that compete for a name, and their journal."""

    def __init__(self, stack: ExitStack, client: Client, job: str) -> None:
        self.client, self.job, self.name = client, job, f"{client.name}-{job}"
        self.lock_name = f"once/{self.name}" if job == "once" else self.name
        self._stack, self.folder = stack, temporary_folder(stack)
        self.journal = Journal(self.folder / "journal")
        self.env = {**client.env, "WAIT": "600", "CONCURRENCY": str(CONCURRENCY)}
        self.actors: list[Actor] = []
        self.problem: str | None = None

    def start(self, addresses: Sequence[str], ttl: int = TTL, command: Command | None = None) -> None:
        name = "rival" if self.actors else "first"
        env = {**self.env, "ACTOR": name, "TTL": str(ttl)}
        env["MAJORITYD_ADDRESS"] = env["MAJORITYD_ENDPOINT"] = ",".join(addresses)
        command = command or self.client.command(self.job, self.name, ttl)
        self.actors.append(Actor(self._stack, command, env, self.journal.path, self.folder / name))

    def output(self) -> str:
        return self.journal.path.read_text(errors="replace")

    def expect(self, is_true: object, problem: str | None) -> None:
        """Keeps the first problem. The scene goes on for the other tracks."""
        if not is_true:
            self.problem = self.problem or problem

    def check(self) -> None:
        """Looks for problems that more waiting does not solve."""
        codes = [actor.exit_code() for actor in self.actors]
        works = self.journal.read()
        self.expect(not self.journal.violation, self.journal.violation)
        # A lock's program has to fail when it has lost the lock. A worker goes on.
        may_fail = self.job == "lock" and works and works[0].allowance is not None
        for name, code in list(zip(("first", "rival"), codes, strict=False))[1 if may_fail else 0 :]:
            self.expect(not code, f"{GIVEN_UP}: the {name} process has ended with {code}")

    def report(self) -> str:
        logs = [line for actor in self.actors for line in ["a log ends with:", *actor.log().splitlines()[-8:]]]
        return "\n      ".join([f"{self.name}: {self.problem}", *logs])


Addresses = Callable[[Track], Sequence[str]]


class Stage:
    """Three Redis servers and two daemons. The stage itself calls the last daemon, which no scene harms."""

    def __init__(self, stack: ExitStack, binary: Path, clients: Sequence[Client]) -> None:
        self.stack, self.binary, self.clients = stack, binary, clients
        self.nodes = [Redis(stack, tcp=True) for _ in range(3)]
        self.daemons: list[Daemon] = []
        self.addresses: list[str] = []
        self.tracks: list[Track] = []
        self.add_daemons(2)

    def add_daemons(self, count: int) -> None:
        self.daemons += [Daemon(self.stack, self.binary, [node.address for node in self.nodes]) for _ in range(count)]
        self.addresses = [daemon.address for daemon in self.daemons]
        for daemon in self.daemons:
            daemon.wait_until_healthy()

    def call(self, method: str, **request: object) -> Any:
        """Repeats the call after 503, because on a busy machine even healthy nodes can answer too late."""
        # A second reservation would hide that the first one got the item.
        repeats = 0 if method == "QueueService/Reserve" else REPEATS_MAX
        while True:
            with contextlib.closing(http.client.HTTPConnection(self.addresses[-1], timeout=PATIENCE)) as connection:
                headers = {"content-type": "application/json"}
                connection.request("POST", f"/majority.v1.{method}", json.dumps(request), headers)
                response = connection.getresponse()
                answer = json.load(response)
            if response.status != 503 or not repeats:
                expect(response.status == 200, f"{method} {request} failed: {answer}")
                return answer
            print(f"    {method} is repeated after {answer['reason']}", flush=True)
            repeats -= 1
            time.sleep(0.2)

    def lock(self, track: Track) -> Any:
        return self.call("LockService/GetLock", name=track.lock_name)["lock"]

    def item(self, track: Track) -> Any:
        return self.call("QueueService/GetItem", queue=track.name, id="item")["item"]

    def put(self, track: Track) -> None:
        self.call("QueueService/Put", queue=track.name, items=[{"id": "item", "text": track.client.payload}])

    def add(self, *jobs: str) -> list[Track]:
        pairs = [(client, job) for client in self.clients for job in jobs if job in client.jobs]
        tracks = [Track(self.stack, client, job) for client, job in pairs]
        self.tracks += tracks
        return tracks

    def sound(self, *jobs: str) -> list[Track]:
        """The tracks of these jobs that have no problem so far."""
        return [track for track in self.tracks if track.job in jobs and not track.problem]

    def wait(
        self, tracks: Iterable[Track], condition: Callable[[Track], object], what: str, check: bool = True
    ) -> None:
        """Waits until each track has met the condition, or has a problem."""
        give_up, waiting = time.monotonic() + PATIENCE, list(tracks)
        while waiting:
            for track in list(waiting):
                is_met = condition(track)
                if check:
                    track.check()
                track.expect(is_met or time.monotonic() < give_up, f"waited in vain until {what}")
                if is_met or track.problem:
                    waiting.remove(track)
            time.sleep(0.2 if waiting else 0)

    def begin(self, first: Sequence[str] | None = None, rival: Sequence[str] | None = None, ttl: int = TTL) -> None:
        """Each client gets a process at work and a rival that waits, for a lock and for an item."""
        self.add("lock", "worker")
        self.start_work(lambda _: first or self.addresses, ttl)
        self.wait_for_work()
        self.start_rivals(lambda _: rival or self.addresses)

    def start_work(self, addresses: Addresses, ttl: int = TTL) -> None:
        for track in self.sound("worker"):
            self.put(track)
        for track in self.sound("lock", "worker"):
            track.start(addresses(track), ttl)

    def wait_for_work(self) -> None:
        self.wait(self.sound("lock", "worker"), lambda track: track.journal.read(), "the work begins")

    def start_rivals(self, addresses: Addresses) -> None:
        # A worker starts as fast as the program for the lock, whose wait can be seen.
        # If all clients started at once, they would leave the daemons too little processor time.
        for client in self.clients:
            tracks = [track for track in self.sound("worker") + self.sound("lock") if track.client is client]
            for track in tracks:
                track.start(addresses(track))
            locks = [track for track in tracks if track.job == "lock"]
            self.wait(locks, lambda track: self.lock(track)["waiters"], "the rival waits")

    def excuse(self, seconds: float, *, may_overlap: bool) -> None:
        for track in self.sound("lock", "worker"):
            track.journal.excuse(seconds, may_overlap=may_overlap)

    def wait_for_successors(self) -> None:
        """Until new work has begun, and the excused work has stopped."""
        tracks = self.sound("lock", "worker")
        self.wait(tracks, lambda track: track.journal.read()[0].silence > STEPS_PER_SECOND, "other work takes over")
        self.wait(self.sound("lock"), lambda track: track.actors[0].exit_code(), "the first process fails")

    def finish(self) -> None:
        """Lets all work finish. Then each lock must be released, and each item acked."""
        for track in self.tracks:
            (track.folder / "finish").touch()

        def has_ended(track: Track) -> bool:
            if track.job == "worker":
                return bool(self.item(track)["state"] == "ITEM_STATE_DONE")
            if any(actor.exit_code() is None for actor in track.actors):
                return False
            track.check()
            track.expect(not self.lock(track)["holders"], "the lock was not released")
            return True

        self.wait(self.sound("lock", "worker"), has_ended, "the work has finished")
        for track in self.sound("lock", "worker"):
            given_up = track.journal.given_up()
            track.expect(not given_up, given_up)
            finished = [work.actor for work in track.journal.works if work.is_done]
            if track.job == "worker":
                track.expect(len(finished) == 1, f"the item was finished by {finished}")
            else:
                track.expect(finished[-1:] == ["rival"], "the rival has not worked")
