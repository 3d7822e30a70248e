"""Runs the programs in examples/python/ as they are."""

from __future__ import annotations

import contextlib
import datetime
import os
import random
import re
import runpy
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from servers import BINARY, LIMIT, Daemon, Redis, until, waiters

import majorityd

EXAMPLES = Path(__file__).parents[3] / "examples" / "python"


def start(name: str, daemon: Daemon) -> subprocess.Popen[str]:
    env = os.environ | {"MAJORITYD_ENDPOINT": daemon.address}
    return subprocess.Popen([sys.executable, EXAMPLES / f"{name}.py"], stdout=subprocess.PIPE, text=True, env=env)


def output(process: subprocess.Popen[str]) -> str:
    text, _ = process.communicate(timeout=LIMIT)
    assert process.returncode == 0
    return text


def test_worker_pool(client: majorityd.Client, daemon: Daemon) -> None:
    queue = client.queue("mail")
    queue.configure(backoff_min=0.05)
    queue.put_many(["a@example.org: hello", "no address"])
    process = start("worker_pool", daemon)
    until(lambda: (queue.counts().done, queue.counts().dead) == (1, 1))
    process.send_signal(signal.SIGTERM)
    assert output(process) == "sending 'hello' to a@example.org\n"
    assert [item.attempts for item in queue.dead()] == [3]


def test_nightly_job(daemon: Daemon) -> None:
    processes = [start("nightly_job", daemon) for _ in range(3)]
    assert sorted(output(process) for process in processes) == ["", "", "working\n"]


def test_nightly_job_skips_a_date_that_another_time_zone_has_passed(client: majorityd.Client, daemon: Daemon) -> None:
    client.kv.set("nightly/done", (datetime.date.today() + datetime.timedelta(days=1)).isoformat())
    assert output(start("nightly_job", daemon)) == ""
    client.kv.delete("nightly/done")


def test_leader_election(daemon: Daemon) -> None:
    tokens = []
    processes = [start("leader_election", daemon)]
    for _ in range(2):
        stdout = processes[-1].stdout
        assert stdout is not None
        tokens.append(int(stdout.readline().split()[-1]))
        processes.append(start("leader_election", daemon))
        processes[-2].send_signal(signal.SIGTERM)
        processes[-2].communicate(timeout=LIMIT)
    processes[-1].kill()
    processes[-1].communicate()
    assert tokens[0] < tokens[1]


def test_three_at_a_time(client: majorityd.Client, daemon: Daemon) -> None:
    with client.semaphore("gpu", limit=3), client.semaphore("gpu", limit=3), client.semaphore("gpu", limit=3):
        process = start("three_at_a_time", daemon)
        until(lambda: waiters(client, "gpu"))
    assert output(process) == "training\n"


def test_counter(daemon: Daemon) -> None:
    processes = [start("counter", daemon) for _ in range(3)]
    assert sorted(output(process) for process in processes) == ["run 1\n", "run 2\n", "run 3\n"]


def test_shop(tmp_path: Path) -> None:
    (tmp_path / "majorityd").symlink_to(BINARY)
    env = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", str(EXAMPLES)]
    subprocess.run(command, env=env, check=True, timeout=LIMIT)


def test_recipes_outlast_kills(
    nodes: list[Redis], daemons: list[Daemon], stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MAJORITYD_ENDPOINT", ",".join(daemon.address for daemon in daemons))
    client, chance = majorityd.connect(timeout=LIMIT), random.Random(1)
    save = runpy.run_path(str(EXAMPLES / "few_runs.py"))["save"]
    for name in "batches", "parts", "join", "index":
        # Without remembered ids, a repeated parent runs its children again.
        client.queue(name).configure(lease_ttl=3, max_attempts=0, done_retention=600 if name == "index" else 0)
    began, rounds = time.time(), 3
    for turn in range(rounds + 1):
        workers = [subprocess.Popen([sys.executable, EXAMPLES / name]) for name in ("fan_in.py", "few_runs.py")]
        for worker in workers:
            stack.callback(worker.wait)
            stack.callback(worker.kill)
        if turn == rounds:
            break
        for words in range(10):
            save("home", "word " * (10 * turn + words))
        client.queue("batches").put([turn] * 20, id=str(turn))
        until(lambda: list(client.kv.list(f"parts/{turn}/")))  # noqa: B023
        victims: list[Daemon | Redis] = [daemons[turn % 2], chance.choice(nodes)]
        for worker in workers:
            worker.kill()
        for victim in victims:
            victim.kill()
            victim.restart()
        for daemon in daemons:
            daemon.wait_until_healthy()
    slots = (time.time() - began) / 2 + 2
    for name in "batches", "parts", "join":
        until(lambda: client.queue(name).counts() == majorityd.Counts(0, 0, 0, 0, 0), patience=5 * LIMIT)  # noqa: B023
    until(lambda: client.kv.get("words/home") == b"29" and client.queue("publish").counts().ready >= rounds)
    assert sorted(item.json() for item in client.queue("publish").reserve(99)) == [20 * n * n for n in range(rounds)]
    assert client.queue("index").counts().done <= slots


def test_readme(daemon: Daemon) -> None:
    text = (Path(__file__).parents[1] / "README.md").read_text()
    program = text.split("```python\n")[1].split("```")[0].replace("localhost:7480", daemon.address)
    assert "    run(term)\n" in program
    names = {"write": lambda _, fence: fence, "report": None, "train": lambda: None}
    exec(program.replace("run(term)", "break"), names)


def test_first_screen_of_the_project(stack: contextlib.ExitStack) -> None:
    address = Daemon(stack).address
    text = (EXAMPLES.parents[1] / "README.md").read_text()
    exec(text.split("```python\n")[1].split("```")[0].replace("localhost:7480", address), {})
    client = majorityd.connect(address)
    assert (client.kv.get("last-invoice"), client.queue("mail").item("7").state) == (b"7", "ready")


def test_everyday_tasks(stack: contextlib.ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    daemon = Daemon(stack)
    monkeypatch.setenv("MAJORITYD_ENDPOINT", daemon.address)
    client = majorityd.connect(daemon.address)
    guide = (EXAMPLES.parents[1] / "docs" / "guides" / "clients.md").read_text().split("## Everyday tasks")[1]
    nightly, order, pipeline = re.findall(r"```python\n(.*?)```", guide, re.S)

    def run(program: str, is_done: Callable[[], object]) -> str:
        assert len(program.splitlines()) <= 10
        process = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True)
        stack.callback(process.kill)
        until(is_done)
        process.terminate()
        return output(process)

    def has_run() -> object:
        return list(client.schedules.list()) and client.queue("reports").wait_for_item(
            client.schedules.run("nightly"), LIMIT
        )

    assert "writing the report on sales" in run(nightly, has_run)
    client.queue("events").configure()
    lines = run(order, lambda: client.queue("events").counts().done == 4)
    assert re.findall("ann (ordered|paid|left)", lines) == ["ordered", "paid", "left"]
    run(pipeline, lambda: client.kv.get("words"))
    assert client.kv.get("words") == b"4"
