"""Tasks and items that can't succeed end as dead, and the log says so."""

import json
import re

import pytest
from rig import POOLS, Site
from servers import Daemon


def errors(worker):
    return re.findall(r"ERROR/MainProcess\] (.* is dead .*)", worker.log())


@pytest.mark.parametrize("task", ["requeue", pytest.param("crash", marks=pytest.mark.slow)])
def test_dead_task_is_logged(site, task):
    site.queue("ConfigureQueue", maxAttempts=2)
    id = site.send(task, "a").id
    worker = site.worker(worker_lost_wait=1)
    site.wait_for_counts(dead=1)
    [error] = site.wait(lambda: errors(worker))
    assert f"task {task}[{id}]" in error and "after attempt 2" in error
    assert site.journal("start") == ["a", "a"]


def test_unreadable_items_are_buried_beside_a_good_task(site):
    site.send("quick", "good")
    site.send("unknown")
    good = json.loads(site.items("ready")[0]["text"])
    changes = [{"version": 2}, {"body": "%"}, {"body": None}, {"headers": []}, {"properties": {}}]
    texts = ["", "hello", "[]", "[" * 100_000, *(json.dumps({**good, **change}) for change in changes)]
    site.queue("Put", items=[{"payload": "/w==", "priority": -1}, *({"text": it, "priority": -1} for it in texts)])
    worker = site.worker(worker_prefetch_multiplier=20)
    site.wait_for_counts(dead=11, done=1)
    site.wait(lambda: len(errors(worker)) == 11)
    assert any("the format 2" in item["reason"] for item in site.items("dead"))
    assert site.journal("done") == ["good"]


@pytest.mark.slow
def test_message_that_ends_the_worker_uses_an_attempt(site):
    site.queue("ConfigureQueue", maxAttempts=1)
    with site.app().producer_or_acquire() as producer:
        producer.publish([[], {}, {}], routing_key="celery", headers={"task": "quick"})
    assert site.worker(wait=False).wait() != 0
    assert site.counts() == {"dead": 1}


@pytest.mark.slow
@pytest.mark.parametrize("how, pool", [*(("memory", pool) for pool in POOLS), *(("exit", pool) for pool in POOLS[1:])])
def test_task_that_escapes_celery_uses_its_own_attempts(site, pool, how):
    """Celery neither acks nor rejects it. Some pools end their worker."""
    site.queue("ConfigureQueue", maxAttempts=1)
    site.send("escape", how)
    site.send("quick", "good")
    worker = site.worker(pool=pool, options={"lease_ttl": 300}, worker_lost_wait=1)
    site.wait(lambda: site.counts().get("dead"))
    site.wait(lambda: errors(worker))
    site.worker()
    site.wait_for_counts(dead=1, done=1)
    assert site.journal("done") == ["good"]


@pytest.mark.slow
def test_task_does_not_wait_for_room_in_a_full_queue(site):
    """All workers could wait for each other."""
    site.queue("ConfigureQueue", maxItems=1)
    site.send("send", "celery")
    worker = site.worker()
    site.wait_for_counts(done=1)
    assert "QUEUE_FULL" in worker.log()


@pytest.mark.slow
def test_task_does_not_wait_for_room_on_full_servers(stack, nodes):
    daemon = Daemon(stack, [node.address for node in nodes])
    daemon.wait_until_healthy()
    site = Site(stack, [daemon.address])
    app = site.app()
    (app.signature("wait", ["first"]) | app.signature("quick", ["second"], immutable=True)).delay()
    worker = site.worker()
    site.wait_for("start", "first")
    for node in nodes:
        node.call("CONFIG", "SET", "maxmemory", "1")
    site.end()
    site.wait_for_counts(done=1)
    assert "OUT_OF_MEMORY" in worker.log()


@pytest.mark.slow
def test_refused_reservation_ends_the_worker(site):
    worker = site.worker(wait=False, options={"lease_ttl": 6000})
    assert worker.wait() != 0
    assert "must be from 1s to 5m" in worker.log()


@pytest.mark.slow
def test_unsafe_settings_get_a_warning(site):
    site.send("wait", "a")
    worker = site.worker(task_acks_late=False, task_protocol=1, result_backend="rpc://")
    site.wait_for_counts(done=1)
    assert "set task_protocol to 2" in worker.log() and "use another result backend" in worker.log()
    assert "set task_acks_late and task_reject_on_worker_lost" in worker.log()
