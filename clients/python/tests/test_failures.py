"""Jobs that fail, hang or meet a deploy."""

import asyncio
import builtins
import contextvars
import math
import os
import subprocess
import sys
import threading

import pytest
from servers import LIMIT, start, until

import majorityd
from majorityd import testing


@pytest.fixture
def name(request):
    return request.node.name


@pytest.mark.parametrize("details", [True, False])
def test_failed_item_says_who_where_and_when(daemon, name, details):
    secret = "s3cret" * 4
    client = majorityd.connect(daemon.address, token=secret)
    id = client.queue(name).put({"card": "ü"})

    @client.worker(name, details=details)
    def charge(item):
        raise majorityd.Fail(f"first {'x' * 1100} {item.json()['card']}") from OSError(secret)

    with pytest.raises(majorityd.NotDrained):
        charge.run(drain=True)
    item = client.queue(name).item(id)
    assert (item.state, item.attempts, item.reason[:5], item.reason[-1]) == ("dead", 1, "first", "ü")
    assert item.consumer.endswith(f":{os.getpid()}") and item.put_time <= item.lease_time <= item.failure_time
    assert ("OSError: ***" if details else "OSError (cause of Fail)") in item.details and "in charge" in item.details


def with_message():
    subprocess.run(["false", "--password=hunter2"], check=True)


def with_cause():
    raise ValueError from OSError("hunter2")


def with_context():
    try:
        int("hunter2")
    except ValueError:
        raise majorityd.Retry(0, "later")  # noqa: B904


def with_fail():
    raise majorityd.Fail("declined") from OSError("hunter2")


def with_group():
    raise vars(builtins)["ExceptionGroup"]("hunter2", [KeyError("hunter2")] * 2 + [OSError() for _ in range(99)])


def with_note():
    error = ValueError()
    vars(error)["__notes__"] = ["hunter2"]
    raise error


def with_syntax():
    compile("password = hunter2 !", "settings", "exec")


def with_exit():
    sys.exit("hunter2")


def with_cycle():
    first, second = OSError("hunter2"), KeyError()
    first.__cause__ = second
    raise second from first


# The reason, and a part of the details.
LEAKS = {
    with_message: ("CalledProcessError", "in run\nCalledProcessError\n"),
    with_cause: ("ValueError", "OSError (cause of ValueError)"),
    with_context: ("later", "ValueError (context of Retry)"),
    with_fail: ("declined", "OSError (cause of Fail)"),
    with_syntax: ("SyntaxError", "SyntaxError"),
    with_exit: ("SystemExit", "SystemExit"),
    with_cycle: ("KeyError", "OSError (cause of KeyError)"),
}
if sys.version_info >= (3, 11):
    LEAKS[with_group] = ("ExceptionGroup", "KeyError (member of ExceptionGroup)")
    LEAKS[with_note] = ("ValueError", "ValueError")


@pytest.mark.parametrize(
    "job, is_async",
    [(job, is_async) for job in LEAKS for is_async in (False, True) if job != with_exit or not is_async],
)
def test_messages_are_only_in_the_log(client, daemon, name, caplog, job, is_async):
    queue = client.queue(name)
    queue.configure(max_attempts=1)
    queue.put("", id="job-7")

    async def coroutine(item):
        job()

    with pytest.raises(majorityd.NotDrained):
        if is_async:
            asyncio.run(majorityd.aio.connect(daemon.address).worker(name)(coroutine).run(drain=True))
        else:
            client.worker(name)(lambda item: job()).run(drain=True)
    item, (reason, part) = queue.item("job-7"), LEAKS[job]
    assert item.reason == reason and "hunter2" not in item.details
    assert part in item.details and f"in {job.__name__}\n" in item.details
    assert f"in the log of the worker {item.consumer}." in item.details
    assert any("job-7" in it.getMessage() and "hunter2" in caplog.handler.format(it) for it in caplog.records)


@pytest.mark.parametrize("has_cause", [False, True])
def test_retry_is_logged_only_with_another_exception(client, name, caplog, has_cause):
    @client.worker(name)
    def poll(item):
        raise majorityd.Retry(600) from (OSError("hunter2") if has_cause else None)

    id = client.queue(name).put("")
    with pytest.raises(majorityd.NotDrained):
        poll.run(drain=True)
    assert ("hunter2" in caplog.text) == ("in the log" in client.queue(name).item(id).details) == has_cause


def test_details_store_the_message(client, name):
    id = client.queue(name).put("")
    with pytest.raises(majorityd.NotDrained):
        client.worker(name, details=True)(lambda item: int("hunter2")).run(drain=True)
    item = client.queue(name).item(id)
    assert item.reason.startswith("ValueError: ") and "hunter2" in item.reason and "hunter2" in item.details


def test_cancelled_item_that_hangs_holds_up_no_other(client, name, stack):
    queue, begun, release = client.queue(name), threading.Event(), threading.Event()
    queue.put_many(majorityd.NewItem("", id=id) for id in ("hangs", "next"))
    start(stack, client.worker(name, ttl=3)(lambda item: (begun.set(), release.wait())))
    stack.callback(release.set)
    assert begun.wait(LIMIT) and queue.cancel("hangs", even_if_leased=True)
    until(lambda: (item := queue.item("next")).consumer and item.state == "ready")
    assert queue.reserve(wait=LIMIT)[0].attempt == 1


@pytest.mark.parametrize("is_command", [False, True])
def test_drain_waits_for_suspects(client, daemon, name, is_command):
    queue = client.queue(name)
    queue.put_many("abc")
    for _ in range(2):
        queue.reserve(3, ttl=1)
        until(lambda: queue.counts().ready == 3)
    if is_command:
        daemon.command("queue", "work", name, "--concurrency=3", "--ttl=5s", "--drain", "--", "true")
    else:
        client.worker(name, concurrency=3, ttl=5)(print).run(drain=True)
    assert queue.counts().done == 3


def test_coroutine_is_cancelled_at_its_limit(client, daemon, name):
    @majorityd.aio.connect(daemon.address).worker(name, timeout=0.1, details=True)
    async def fetch(item):
        await asyncio.sleep(9999)

    client.queue(name).configure(max_attempts=2, backoff_max=0)
    id = client.queue(name).put("")
    with pytest.raises(majorityd.NotDrained):
        asyncio.run(fetch.run(drain=True))
    item = client.queue(name).item(id)
    assert (item.state, item.attempts) == ("dead", 2) and "sleep(9999)" in item.details


def test_job_learns_of_a_stop(client, name):
    @client.worker(name)
    def export(item):
        assert not item.stopping.is_set()
        client.stop()
        assert item.stopping.wait(LIMIT)
        item.check()
        raise majorityd.Retry(0, without_attempt=True)

    client.queue(name).put("")
    client.run()
    assert client.queue(name).reserve(wait=LIMIT)[0].attempt == 1


@pytest.mark.parametrize("timeout", [None, LIMIT])
def test_drain_follows_chains_and_each_item_has_its_context(client, name, timeout):
    tenant, seen = contextvars.ContextVar("tenant"), []

    def step(item):
        seen.append(tenant.get())
        tenant.set(item.id)
        if left := int(item.text):
            item.then.put(f"{name} {left % 2}", left - 1, group="one")

    for side in range(2):
        client.worker(f"{name} {side}", timeout=timeout)(step)
    for delay in 999, 0:
        client.queue(f"{name} 1").put(0, delay=delay, group="later")
    tenant.set("of run")
    for _ in range(2):
        client.queue(f"{name} 0").put(19)
        client.run(drain=True)
    assert seen == ["of run"] * 40


def test_note_that_exceeds_a_limit_raises():
    then = testing.item("").then
    then.set("key", 1)
    for wrong in (lambda: then.delete("key"), lambda: then.result(b"x" * 65536), lambda: then.put("q", [math.nan])):
        with pytest.raises(ValueError, match=r"once|65536|JSON"):
            wrong()
    with pytest.raises(majorityd.InvalidArgument, match="16 effects"):
        for size in range(20):
            then.put("thumbnails", {"size": size})
    assert then.notes[15:] == [("put", "thumbnails", {"size": 14})]
