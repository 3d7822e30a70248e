"""Deploys under load. Each queue allows one attempt, no job fails, and a lease outlasts every wait.

So each item has to be completed exactly once, and none may be dead or still leased at the end.
"""

import os
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from harness import Daemon, expect
from harness.servers import Relay
from recipe_tests.clients import CONCURRENCY, WORKERS
from recipe_tests.stage import Stage, Track
from recipe_tests.trial import LONG_TTL, ONE_ATTEMPT, let_react

ROUNDS = 3


def deploys(stage: Stage) -> None:
    """Both daemons and all workers are replaced again and again, while the queues have a backlog."""
    play(stage, [node.address for node in stage.nodes], batch=3 * CONCURRENCY)


def slow_deploys(stage: Stage) -> None:
    """The same with servers that answer after 50 ms, and with workers that often wait for items."""
    play(stage, [Relay(stage.stack, node.address, 0.05).address for node in stage.nodes], batch=1)


def stalled_deploys(stage: Stage) -> None:
    """The same with workers that get no processor while a daemon stops, so they have unread items and unsent acks."""
    play(stage, [node.address for node in stage.nodes], batch=2, stalls=True)


def play(stage: Stage, nodes: list[str], batch: int, stalls: bool = False) -> None:
    daemons = [Daemon(stage.stack, stage.binary, nodes) for _ in range(2)]
    for daemon in daemons:
        daemon.wait_until_healthy()
    for track in stage.add(*WORKERS):
        stage.call("QueueService/ConfigureQueue", queue=track.name, **ONE_ATTEMPT)
        track.env["OUTLASTS_SIGTERM"] = "both"
        (track.folder / "finish").touch()
    enough = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        producing = thread.submit(produce, stage, batch, enough)
        try:
            replace_workers(stage, daemons)
            for _ in range(ROUNDS):
                for daemon in daemons:
                    if stalls:
                        stop_during_stall(stage, daemon)
                    restart(stage, daemon)
                replace_workers(stage, daemons)
        finally:
            enough.set()
    judge(stage, producing.result())


def counts(stage: Stage, track: Track) -> Counter[str]:
    queue = stage.call("QueueService/GetQueue", queue=track.name)["queue"]
    return +Counter({state: int(queue[state]) for state in ("ready", "delayed", "leased", "dead", "done")})


def produce(stage: Stage, batch: int, enough: threading.Event) -> Counter[Track]:
    put: Counter[Track] = Counter()
    while not enough.wait(0.2):
        for track in stage.sound(*WORKERS):
            if (lacking := batch - counts(stage, track)["ready"]) > 0:
                text = track.client.payload
                items = [{"id": f"item-{put[track] + number}", "text": text} for number in range(lacking)]
                answer = stage.call("QueueService/Put", queue=track.name, items=items)
                expect(not any("error" in result for result in answer["results"]), f"a put has failed: {answer}")
                put[track] += lacking
    return put


def wait_for_jobs(stage: Stage) -> None:
    before = {track: track.output().count("done") for track in stage.sound(*WORKERS)}
    stage.wait(before, lambda track: track.output().count("done") > before[track] + 1, "more jobs end", check=False)


def stop_during_stall(stage: Stage, daemon: Daemon) -> None:
    workers = [track.actors[-1].pid for track in stage.sound(*WORKERS)]
    for pid in workers:
        os.kill(pid, signal.SIGSTOP)
    # Lets the producer fill their free slots.
    time.sleep(1)
    os.kill(daemon.pid, signal.SIGTERM)
    let_react(daemon.pid)
    for pid in workers:
        os.kill(pid, signal.SIGCONT)
    daemon.wait()


def restart(stage: Stage, daemon: Daemon) -> None:
    daemon.stop()
    expect(daemon.exit_code() == 0, "a daemon did not stop cleanly")
    daemon.restart()
    daemon.wait_until_healthy()
    wait_for_jobs(stage)


def replace_workers(stage: Stage, daemons: list[Daemon]) -> None:
    running = [track for track in stage.sound(*WORKERS) if track.actors]
    for track in running:
        track.actors[-1].terminate()
    stage.wait(running, lambda track: track.actors[-1].has_ended(), "the worker has ended", check=False)
    for track in stage.sound(*WORKERS):
        track.start([daemon.address for daemon in daemons], LONG_TTL)
    wait_for_jobs(stage)


def judge(stage: Stage, put: Counter[Track]) -> None:
    tracks = stage.sound(*WORKERS)
    stage.wait(tracks, lambda track: counts(stage, track).keys() <= {"done", "dead"}, "all items end", check=False)
    for track in tracks:
        found, jobs = dict(counts(stage, track)), track.output().count("done")
        if found != {"done": put[track]} or jobs != put[track]:
            track.problem = f"{put[track]} items were put and {jobs} jobs completed, and the queue has {found}"


SCENES = {"deploys": deploys, "slow-deploys": slow_deploys, "stalled-deploys": stalled_deploys}
