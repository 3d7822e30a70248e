"""A task keeps its lease for as long as it runs, and its ack arrives."""

import time

import celery
import pytest
from rig import POOLS, TTL, Site
from servers import Daemon, Redis

SHORT = {"lease_ttl": TTL}
CANCEL = {"worker_cancel_long_running_tasks_on_connection_loss": True}


@pytest.mark.parametrize("how", ["refuse", "lose", "entries"])
def test_ack_is_repeated(site, proxy, how):
    proxy.fail({"Ack"}, how, times=4)
    site.send("quick", "a")
    site.worker(via=[proxy.address], options={"lease_ttl": 300})
    site.wait(lambda: len(proxy.of("Ack")) == 5)
    site.wait_for_counts(done=1)
    assert site.journal("start") == ["a"]


def test_shutdown_waits_for_acks_and_they_hold_up_no_task(site, proxy):
    proxy.fail({"Ack"})
    for name in "abc":
        site.send("quick", name)
    worker = site.worker(via=[proxy.address], options={"lease_ttl": 300}, worker_prefetch_multiplier=1)
    site.wait_for("done", *"abc")
    worker.terminate()
    worker.wait_for_log("Warm shutdown")
    proxy.fail({"Ack"}, times=15)
    assert worker.wait() == 0
    assert site.counts() == {"done": 3}


@pytest.mark.slow
def test_ack_is_given_up_after_one_ttl(site, proxy):
    proxy.fail({"Ack"})
    site.send("wait", "a")
    worker = site.worker(via=[proxy.address], options=SHORT)
    site.wait_for("start", "a")
    worker.terminate()
    site.end()
    assert worker.wait() == 0
    assert "was not stored" in worker.log()


@pytest.mark.slow
@pytest.mark.parametrize("pool", POOLS)
def test_task_outlasts_its_lease_and_a_warm_shutdown(site, pool):
    """Under gevent, no greenlet runs meanwhile."""
    site.send("compute", "a", 2 * TTL) if pool == "gevent" else site.send("wait", "a")
    first = site.worker(pool=pool, options=SHORT)
    site.wait_for("start", "a")
    site.worker()
    if pool != "gevent":
        first.terminate()
        time.sleep(2 * TTL)
        site.end()
        assert first.wait() == 0
    site.wait_for_counts(done=1)
    assert site.journal("start") == site.journal("done") == ["a"]


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_task_whose_lease_is_lost_does_not_start(site, pool):
    site.send("wait", "running")
    site.send("quick", "waiting")
    worker = site.worker(pool=pool, options=SHORT)
    site.wait_for("start", "running")
    site.wait_for_counts(leased=2)
    site.queue("Cancel", ids=[item["id"] for item in site.items("leased")], evenIfLeased=True)
    worker.wait_for_log("So it does not start here")
    worker.wait_for_log("So it may run twice")
    site.end()
    site.send("quick", "later")
    site.wait_for("done", "later")
    assert site.journal("start") == ["running", "later"]


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_time_out_lets_celery_end_the_task(site, proxy, pool):
    if pool == "gevent" and celery.VERSION < (5, 5):
        pytest.skip("this version can't end a greenlet")
    site.send("wait", "a")
    worker = site.worker(pool=pool, via=[proxy.address], options=SHORT, **CANCEL)
    site.wait_for("start", "a")
    proxy.fault = lambda *_: "refuse"
    worker.wait_for_log("Terminating it instead")
    proxy.fail({})
    site.wait(lambda: site.journal("start") == ["a", "a"])
    site.end()
    site.wait_for_counts(done=1)
    assert site.journal("done") == ["a"]


@pytest.mark.slow
@pytest.mark.parametrize("pool", POOLS[:2])
def test_next_task_waits_for_the_daemons(site, proxy, pool):
    """Celery would ack the first part of a chain without the second, and make a task dead that can't retry."""
    app = site.app()
    (app.signature("wait", ["first"]) | app.signature("quick", ["second"], immutable=True)).delay()
    site.send("wait_and_retry", "again")
    worker = site.worker(pool=pool, concurrency=2, via=[proxy.address], options={"lease_ttl": 300})
    site.wait_for("start", "first", "again")
    proxy.fault = lambda *_: "refuse"
    site.end()
    site.wait(lambda: worker.log().count("a task waits for the daemons") >= 2)
    time.sleep(25)
    proxy.fail({})
    site.wait_for_counts(done=4)
    assert sorted(site.journal("done")) == ["again", "first", "second"]


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_task_keeps_its_lease_through_a_reconnect(site, proxy, pool):
    """Celery can't end a thread, even if it should."""
    site.send("wait", "a")
    more = CANCEL if pool == "threads" else {}
    worker = site.worker(pool=pool, concurrency=2, via=[proxy.address], options={"lease_ttl": 20}, **more)
    site.wait_for("start", "a")
    proxy.fail({"Extend"})
    worker.wait_for_log("Connection to broker lost")
    proxy.fail({})
    site.worker()
    time.sleep(25)
    site.end()
    site.wait_for_counts(done=1)
    assert site.journal("start") == ["a"]
    assert "Unrecoverable" not in worker.log()


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_tasks_with_one_id_keep_their_leases(site, pool):
    """A retry may arrive before its first run has ended. The worker's table of requests then has only the second."""
    site.queue("ConfigureQueue", maxAttempts=1)
    for name in "abc":
        site.send("wait", name, task_id="same")
    site.worker(pool=pool, concurrency=2)
    site.wait_for("start", *"ab")
    time.sleep(1)
    site.end()
    site.wait_for_counts(done=3)


@pytest.mark.slow
def test_new_processes_leave_the_leases_alone(site, daemon):
    """They are forked while the worker holds leases. They publish, and use gRPC."""
    for number in range(4):
        site.send("again", number)
    site.send("locked", "lock", daemon.address)
    site.worker("--max-tasks-per-child=1", concurrency=2)
    site.wait_for_counts(done=13)
    assert sorted(site.journal("start")) == sorted("0123" * 3)
    assert "lock" in site.journal("done")


@pytest.mark.slow
def test_task_outlasts_daemons_and_a_server(stack, nodes):
    daemons = [Daemon(stack, [node.address for node in nodes]) for _ in range(4)]
    for daemon in daemons:
        daemon.wait_until_healthy()
    site = Site(stack, [daemon.address for daemon in daemons])
    site.send("wait", "long")
    worker = site.worker(concurrency=2, options={"lease_ttl": 2 * TTL})
    site.wait_for("start", "long")
    for number, fault in enumerate([daemons[0].stop, daemons[1].kill, daemons[2].hang, nodes[0].kill]):
        fault()
        site.send("quick", number)
        site.wait_for("done", str(number))
        time.sleep(TTL)
    assert site.app().control.ping([worker.name], timeout=30)
    site.end()
    site.wait(lambda: site.counts().keys() == {"done"})
    assert site.journal("start") == ["long", *"0123"]


@pytest.mark.slow
def test_task_outlasts_a_restart_of_everything(stack):
    nodes = [Redis(stack, "--appendonly", "yes", "--appendfsync", "always") for _ in range(3)]
    daemon = Daemon(stack, [node.address for node in nodes])
    daemon.wait_until_healthy()
    site = Site(stack, [daemon.address])
    site.send("wait", "long")
    site.send("wait", "short")
    worker = site.worker(concurrency=3, options={"lease_ttl": 30})
    site.wait_for("start", "long", "short")
    # Right after a change of the member list, a recovery can't trust it, and waits for `locks.ttl_max`.
    time.sleep(5)
    for process in daemon, *nodes:
        process.kill()
    site.end("short")
    for process in *nodes, daemon:
        process.restart()
    site.send("quick", "after")
    site.wait_for("done", "after")
    time.sleep(5)
    site.end()
    site.wait(lambda: site.counts().keys() == {"done"})
    assert sorted(site.journal("start")) == ["after", "long", "short"]
    assert "may run twice" not in worker.log()
