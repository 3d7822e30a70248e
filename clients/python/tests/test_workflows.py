"""Schedules, groups, limits, effects and results."""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess
import threading
from pathlib import Path
from typing import Any

import pytest
from servers import BINARY, LIMIT, Daemon, start, until

import majorityd
from majorityd._daemons import Daemons


@pytest.mark.parametrize("session", [False, True])
def test_only_the_last_attempt_has_effects(daemon: Daemon, stack: contextlib.ExitStack, session: bool) -> None:
    client, name = majorityd.connect(daemon.address, session=session), f"then-{session}"
    queue, attempts = client.queue(name), []
    queue.configure(max_attempts=1)
    client.kv.set(f"{name}/old", 1)

    @client.worker(name)
    def work(item: majorityd.Item) -> None:
        attempts.append(item.attempt)
        item.then.increment(f"{name}/count", 5)
        if len(attempts) < 3:
            raise majorityd.Retry(0, "a service is down", without_attempt=True)
        item.then.set(f"{name}/new", "x", ttl=600)
        item.then.delete(f"{name}/old")
        item.then.put(f"{name}/next", "y", id="n", delay=600, group="g", attributes={"a": "b"})
        item.then.result(42)

    id = queue.put("")
    assert queue.wait_for_item(id, 0.05).state == "ready"
    start(stack, work)
    assert (queue.wait_for_item(id, LIMIT).result, attempts) == (b"42", [1, 1, 1])
    assert [entry.value for entry in client.kv.list(name)] == [b"5", b"x"]
    following = client.queue(f"{name}/next").item("n")
    assert (following.state, following.group, following.attributes) == ("delayed", "g", {"a": "b"})
    with pytest.raises(majorityd.NotFound):
        queue.wait_for_item("none", 0.05)


def test_wait_for_a_forgotten_item_ends(client: majorityd.Client) -> None:
    queue = client.queue("forgotten")
    queue.configure(done_retention=0)
    id = queue.put("")
    queue.cancel(id)
    with pytest.raises(majorityd.NotFound):
        while True:
            queue.wait_for_item(id)


def test_refused_effects_fail_the_item(client: majorityd.Client, stack: contextlib.ExitStack) -> None:
    queue = client.queue("refused")
    queue.configure(max_attempts=1)
    client.kv.set("refused/text", "text")
    cases: dict[str, Any] = {
        "not an integer": lambda then: then.increment("refused/text"),
        "effects[1].put.item.group": lambda then: then.put("q", "", group=""),
        "effects[1].delete.key": lambda then: then.delete("refused/count"),
        "17 entries": lambda then: [then.put("q", "") for _ in range(16)],
        "together with the result": lambda then: then.result(bytes(65_536)),
    }

    @client.worker("refused", details=True)
    def work(item: majorityd.Item) -> None:
        item.then.increment("refused/count")
        cases[item.text](item.then)

    start(stack, work)
    for reason in cases:
        item = queue.wait_for_item(queue.put(reason), LIMIT)
        assert item.state == "dead" and reason in item.reason
    assert client.kv.get("refused/count") is None


def test_ack_whose_answer_is_lost_is_not_logged_as_failed(
    client: majorityd.Client,
    stack: contextlib.ExitStack,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    call = Daemons.call

    async def lose_answer(self: Daemons, method: str, *args: Any, **kwargs: Any) -> Any:
        answer = await call(self, method, *args, **kwargs)
        if method == "QueueService/AckThen":
            raise TimeoutError("the answer is lost")
        return answer

    monkeypatch.setattr(Daemons, "call", lose_answer)

    @client.worker("unanswered")
    def work(item: majorityd.Item) -> None:
        item.then.increment("unanswered/count")

    start(stack, work)
    queue = client.queue("unanswered")
    item_id = queue.put("")
    until(lambda: "the answer is lost" in caplog.text)
    assert queue.wait_for_item(item_id, LIMIT).state == "done"
    assert "is returned unless it is done" in caplog.text


def test_groups_and_limit_hold_over_two_daemons(daemons: list[Daemon], stack: contextlib.ExitStack) -> None:
    clients = [majorityd.connect(daemon.address) for daemon in daemons]
    queue = clients[0].queue("orders")
    queue.configure(max_in_flight=2, done_retention=600)
    queue.put_many(majorityd.NewItem(number, group=str(number % 5)) for number in range(60))
    until(lambda: (queue.counts().ready, queue.counts().blocked) == (5, 55))
    assert len(list(queue.items("blocked"))) == 55
    slots, seen = threading.Semaphore(2), []

    def work(item: majorityd.Item) -> None:
        has_slot = slots.acquire(blocking=False)
        seen.append((item.group, int(item.text), has_slot))
        queue.counts()
        slots.release()

    for client in clients:
        start(stack, client.worker("orders", concurrency=4)(work))
    until(lambda: queue.counts().done == 60)
    assert sorted(seen, key=lambda one: one[0] or "") == sorted((str(n % 5), n, True) for n in range(60))


def test_schedule_outlives_its_daemon(daemons: list[Daemon]) -> None:
    client = majorityd.connect(*(daemon.address for daemon in daemons))
    schedules, queue = client.schedules, client.queue("ticks")
    assert len(schedules.put("tick", "x", queue="ticks", every=1).next_times) == 5
    until(lambda: schedules.get("tick").runs >= 2)
    daemons[0].kill()
    until(lambda: schedules.get("tick").runs >= 4)
    schedules.pause("tick")
    (paused,) = schedules.list()
    assert paused.paused and paused.last_time is not None
    until(lambda: queue.counts().ready == paused.runs)
    assert queue.item(f"tick@{paused.last_time:%FT%TZ}").data == queue.item(schedules.run("tick")).data == b"x"
    schedules.resume("tick")
    assert not schedules.get("tick").paused
    schedules.delete("tick")
    with pytest.raises(majorityd.NotFound):
        schedules.get("tick")


@pytest.mark.parametrize(
    ("field", "arguments"),
    [
        ("cron", {}),
        ("cron", {"cron": "0 0 30 2 *"}),
        ("zone", {"cron": "@daily", "zone": "Berlin"}),
        ("every", {"every": 1.5}),
        ("every", {"every": 0}),
        ("every", {"every": 1, "cron": "@daily"}),
        ("item.delay", {"every": 1, "delay": -1}),
        ("item", {"every": 1, "data": bytes(65_537)}),
    ],
)
def test_invalid_schedule_names_the_field(daemon: Daemon, field: str, arguments: dict[str, Any]) -> None:
    with pytest.raises(majorityd.InvalidArgument, match=f"{field}`? (is|must|has|matches) "):
        asyncio.run(majorityd.aio.connect(daemon.address).schedules.put("bad", queue="q", **arguments))


def test_commands_and_backup(stack: contextlib.ExitStack, tmp_path: Path) -> None:
    old, new = Daemon(stack), Daemon(stack)

    def run(line: str, daemon: Daemon = old) -> str:
        return daemon.command(*line.split())

    run("queue configure q --max-in-flight 3 --rate-limit 9 --rate-period 1m --idle-expiry 1h --done-retention 1h")
    run("schedule put s text --queue q --cron @yearly --zone Asia/Tokyo --skip-missed --group g --priority 2")
    for id in "abc":
        run(f"queue put q x --id {id} --group g")
    lease = json.loads(run("queue reserve q -o json"))["items"][0]["leaseId"]
    run(f"queue ack q a {lease} --result 42 --increment n=2 --set k=v --put r=x")
    run(f"export {tmp_path}/backup")
    run(f"import {tmp_path}/backup", new)

    assert run("queue item q a --wait 1m --result", new) == "42"
    assert run("kv get n", new).strip() == "2"
    assert "9 per 1m" in run("queue get q", new)
    assert [line.split()[0] for line in run("queue items q --state blocked", new).splitlines()] == ["ID", "c"]
    assert "-01-01T00:00:00+09:00" in run("schedule ls", new)
    for line in ["schedule get s -o json", "schedule pause s", "schedule resume s", "queue configure q --max-items 0"]:
        assert run(line, new) == run(line)
    assert "blocked" in run(f"queue item q {run('schedule run s')}")
    run("schedule rm s")
    assert json.loads(run("schedule ls -o json"))["schedules"] == []


def test_draining_worker_waits_for_its_group(client: majorityd.Client, daemon: Daemon) -> None:
    client.queue("drained").put_many(majorityd.NewItem(seconds, group="g") for seconds in [2, 0])
    words = [BINARY, "queue", "work", "drained", "--drain", "--concurrency=2", f"--endpoint={daemon.address}"]
    script = "sleep $(cat); echo $MAJORITYD_GROUP"
    assert subprocess.check_output([*words, "--", "sh", "-c", script], timeout=LIMIT) == b"g\ng\n"
