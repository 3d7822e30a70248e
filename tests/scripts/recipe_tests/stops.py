"""A graceful stop of a client or of its daemon, at each moment in the life of a lease.

The rule: it uses no attempt, leaves no lease behind, starts no new work, and lets no successor work beside it. If no
daemon answers, the client still stops.
"""

import os
import signal
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

from harness import Failure, expect
from recipe_tests.clients import CLIENTS, LOCKS, WORKERS
from recipe_tests.relay import Message
from recipe_tests.stage import Stage, Track
from recipe_tests.trial import LONG_TTL, Trial, let_react

# Seconds, for scenes that wait for an extension or for a client to give up.
SHORT_TTL = 18
TRIALS_AT_ONCE = 8

# By scene, the tracks that can't pass it and are left out. docs/reference/writing-a-client.md names these moments.
LOCK_RECIPES = [f"{language}-lock" for language in ("go", "java", "ruby", "node", "shell")]
GAPS = {
    # A waiter ends at once, so it misses a grant that is on its way.
    "stop-asking": LOCK_RECIPES,
    "stop-granted": LOCK_RECIPES,
    # The signal also ends curl and jq, and a start script before its children are known.
    "service-stop": ["shell-lock", "shell-worker"],
    "service-stop-script": ["shell-lock", "shell-worker"],
}

Step = Callable[[Trial], None]

# --------------------------------------------------------------------------------
# Moments


def asking(trial: Trial) -> None:
    """its request for a free lock or a ready item is on the way"""
    trial.offer()
    trial.relay.hold(Message.REQUEST, trial.track.name)
    trial.start()
    trial.wait(lambda: trial.relay.is_holding, "the client asks")


def waiting(trial: Trial, ttl: int = LONG_TTL) -> None:
    """it waits"""
    trial.start(ttl)
    trial.wait(trial.is_waiting, "the client waits")
    let_react(trial.client.pid)


def granted(trial: Trial) -> None:
    """its grant is on the way"""
    waiting(trial)
    trial.relay.hold(Message.ANSWER)
    trial.offer()
    trial.wait(lambda: trial.relay.is_holding, "the lease is granted")


def working(trial: Trial, ttl: int = LONG_TTL) -> None:
    """it works"""
    trial.offer()
    trial.start(ttl)
    trial.wait(lambda: trial.steps() > 2, "the work begins")


def extending(trial: Trial, message: Message = Message.REQUEST) -> None:
    """its extension is on the way"""
    working(trial, SHORT_TTL)
    trial.relay.hold(message)
    trial.wait(lambda: trial.relay.is_holding, "the client extends its lease")


def extended(trial: Trial) -> None:
    """the answer to its extension is on the way"""
    extending(trial, Message.REPLY)


def settling(trial: Trial, message: Message = Message.REQUEST) -> None:
    """its release or ack is on the way"""
    working(trial)
    trial.relay.hold(message)
    trial.end_work()
    trial.wait(lambda: trial.relay.is_holding and trial.is_done(), "the client ends its lease")


def settled(trial: Trial) -> None:
    """the answer to its release or ack is on the way"""
    settling(trial, Message.REPLY)


def working_in_script(trial: Trial) -> None:
    """its start script dies at once, and the child of that shuts down slowly"""
    trial.track.env["OUTLASTS_SIGTERM"] = "child"
    working(trial)


def working_without_handler(trial: Trial) -> None:
    """its job dies at once"""
    del trial.track.env["OUTLASTS_SIGTERM"]
    working(trial)


def waiting_unanswered(trial: Trial) -> None:
    """it waits, and no daemon answers"""
    waiting(trial, SHORT_TTL)
    trial.relay.is_silent = True
    trial.offer()


def working_unanswered(trial: Trial) -> None:
    """it works, and no daemon answers"""
    working(trial, SHORT_TTL)
    trial.relay.is_silent = True


def working_for_long(trial: Trial) -> None:
    """it works"""
    working(trial, SHORT_TTL)


# --------------------------------------------------------------------------------
# Stops


def stop_client(trial: Trial, seconds: int = 1, ending: str = "finish") -> None:
    """The client gets SIGTERM"""
    works = len(trial.track.journal.read())
    trial.client.terminate()
    let_react(trial.client.pid)
    if trial.track.name in LOCK_RECIPES and not works:
        # A JVM idles for 300 ms while it exits. A grant in that time belongs to the scene stop-granted.
        trial.wait(trial.client.has_ended, "the waiter has ended")
        let_react(trial.daemon.pid)
    trial.relay.release()
    trial.offer()
    if works and not trial.is_done():
        for _ in range(seconds):
            trial.watch_work()
        trial.end_work(ending)
        trial.wait_for_end()
    # A late request may still take the lease.
    let_react(trial.daemon.pid)
    trial.wait_for_successor(works)
    trial.end_work()
    trial.wait_for_end()
    trial.expect_works(works)


def stop_slowly(trial: Trial) -> None:
    """The client gets SIGTERM, and needs over a TTL to end"""
    stop_client(trial, seconds=SHORT_TTL + 1)


def abort(trial: Trial) -> None:
    """The client gets SIGTERM, and its work gives up"""
    # Without --signal-at-stop, the job does not learn of the stop.
    stop_client(trial, ending="finish" if trial.track.name == "commands-worker" else "abort")


def stop_service(trial: Trial) -> None:
    """All processes of the client get SIGTERM"""
    trial.client.terminate_all()
    if "OUTLASTS_SIGTERM" in trial.track.env:
        trial.watch_work()
        trial.end_work("abort")
    trial.wait_for_end()
    trial.wait_for_successor(works=1)


def stop_for_good(trial: Trial) -> None:
    """The client gets SIGTERM, and only has to end"""
    works = len(trial.track.journal.read())
    trial.client.terminate()
    trial.end_work()
    trial.wait(trial.client.has_ended, "the client has ended")
    trial.expect_works(works)


def stop_daemon(trial: Trial) -> None:
    """The client's daemon gets SIGTERM"""
    os.kill(trial.daemon.pid, signal.SIGTERM)
    let_react(trial.daemon.pid)
    trial.relay.release()
    expect(trial.daemon.wait() == 0, f"the daemon did not stop cleanly:\n{trial.daemon.log()}")
    trial.offer()
    trial.wait(trial.steps, "the work begins")
    trial.watch_work()
    trial.end_work()
    trial.wait(trial.is_done, "the work has finished")
    if trial.is_lock:
        trial.wait_for_end()
    trial.wait_for_successor(works=1)
    expect(not trial.client.exit_code(), f"the client has ended with {trial.client.exit_code()}")


# --------------------------------------------------------------------------------
# Scenes


@dataclass
class Scene:
    """Each trial has a thread, so that a message is not held back while other clients start."""

    name: str
    reach: Step
    stop: Step
    clients: Sequence[str] = tuple(CLIENTS)

    def __post_init__(self) -> None:
        self.__doc__ = f"{self.stop.__doc__}: {self.reach.__doc__}."

    def __call__(self, stage: Stage) -> None:
        tracks = [track for track in stage.add(*LOCKS, *WORKERS) if track.client.name in self.clients]
        if gaps := [track.name for track in tracks if track.name in GAPS.get(self.name, [])]:
            print(f"{self.name} leaves out known gaps: {', '.join(gaps)}")
        with ThreadPoolExecutor(TRIALS_AT_ONCE) as threads:
            list(threads.map(lambda track: self._play(stage, track), [it for it in tracks if it.name not in gaps]))

    def _play(self, stage: Stage, track: Track) -> None:
        with ExitStack() as stack:
            try:
                trial = Trial(stack, stage, track, has_own_daemon=self.stop is stop_daemon)
                self.reach(trial)
                self.stop(trial)
            except Failure as failure:
                track.problem = str(failure)
            for actor in track.actors:
                actor.signal(signal.SIGKILL)


MOMENTS: list[Step] = [asking, waiting, granted, working, extending, extended, settling, settled]
WITH_COMMAND = ["commands", "shell"]
SCENES = {
    scene.name: scene
    for scene in (
        *(Scene(f"stop-{moment.__name__}", moment, stop_client) for moment in MOMENTS),
        Scene("stop-slowly", working_for_long, stop_slowly),
        Scene("stop-unfinished", working, abort),
        Scene("start-script", working_in_script, abort, WITH_COMMAND),
        Scene("service-stop", working_without_handler, stop_service, [*WITH_COMMAND, "url_node", "url_php", "celery"]),
        Scene("service-stop-script", working_in_script, stop_service, WITH_COMMAND),
        Scene("unanswered-waiter", waiting_unanswered, stop_for_good),
        Scene("unanswered-holder", working_unanswered, stop_for_good),
        *(Scene(f"daemon-stop-{moment.__name__}", moment, stop_daemon) for moment in MOMENTS),
    )
}
