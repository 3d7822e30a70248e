"""A worker takes no more than it should, and gives back what it has not begun."""

import os
import signal
import time

import celery
import pytest
from kombu import Consumer, Queue
from rig import POOLS, TTL

slow = pytest.mark.slow
LONG = {"lease_ttl": 300}


def test_arrival_wakes_the_loop(site):
    """The hub gets no other event, and runs no `on_tick`."""

    class Hub:
        def add_reader(self, bell, callback):
            self.bell, self.callback = bell, callback

        def remove_reader(self, bell):
            pass

    hub, received = Hub(), []
    with site.app().connection_for_read() as connection:
        connection.register_with_event_loop(hub)
        with connection.SimpleQueue("celery") as queue:
            queue.consumer.register_callback(lambda body, message: received.append(message))
            queue.consumer.consume()
            hub.callback()
            site.send("quick", "a")
            while not received:
                hub.bell.settimeout(60)
                hub.bell.recv(1, 2)
                hub.callback()


def test_prefetch_count_holds_over_all_queues(site):
    for queue in "abc":
        site.queue("ConfigureQueue", queue, maxAttempts=1)
        for number in range(3):
            site.send("wait", f"{queue}{number}", queue=queue)
    worker = site.worker("--queues=a,b,c", options=LONG, worker_prefetch_multiplier=1)
    for count in range(1, 10):
        site.wait(lambda count=count: len(site.journal("start")) == count)
        site.wait(lambda: sum(site.counts(queue).get("leased", 0) for queue in "abc") == 1)
        assert worker.log().count("] received") == count
        site.end(site.journal("start")[-1])
    assert {name[0] for name in site.journal("start")[:6]} == set("abc"), "the queues take turns"
    for queue in "abc":
        site.wait_for_counts(queue, done=3)


@pytest.mark.parametrize("pool", ["prefork", *(pytest.param(pool, marks=slow) for pool in POOLS[1:])])
def test_warm_shutdown_returns_unstarted_tasks_at_once(site, pool):
    site.queue("ConfigureQueue", maxAttempts=1)
    for name in "abcd":
        site.send("wait", name)
    worker = site.worker(pool=pool, options=LONG)
    site.wait_for("start", "a")
    site.wait_for_counts(leased=4)
    worker.terminate()
    site.wait_for_counts(leased=1, ready=3)
    site.end()
    assert worker.wait() == 0
    assert site.journal("start") == ["a"]
    assert site.counts() == {"done": 1, "ready": 3}


def test_task_that_starts_during_a_warm_shutdown_is_acked(site):
    """Its process has got it, but has not confirmed that yet."""
    worker = site.worker("--loglevel=DEBUG", options=LONG)
    site.send("pid")
    site.wait_for_counts(done=1)
    [child] = map(int, site.journal("pid"))
    os.kill(child, signal.SIGSTOP)
    site.send("quick", "a")
    site.wait(lambda: "Task quick" in worker.log())
    # The loop that has sent the task to its process also answers this.
    site.wait(lambda: site.app().control.ping([worker.name]))
    worker.terminate()
    worker.wait_for_log("Stopping Pool")
    os.kill(child, signal.SIGCONT)
    assert worker.wait() == 0
    assert site.journal("done") == ["a"]
    assert site.counts() == {"done": 2}


@slow
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_task_is_acked_while_the_shutdown_waits_for_another(site, pool):
    for name in "ab":
        site.send("wait", name)
    worker = site.worker(pool=pool, concurrency=2, options=LONG)
    site.wait_for("start", *"ab")
    worker.terminate()
    worker.wait_for_log("Warm shutdown")
    site.end("a")
    site.wait_for_counts(done=1, leased=1)


@slow
@pytest.mark.parametrize("number, env", [(signal.SIGQUIT, {}), (signal.SIGTERM, {"REMAP_SIGTERM": "SIGQUIT"})])
def test_cold_shutdown_uses_no_attempt(site, number, env):
    site.queue("ConfigureQueue", maxAttempts=1)
    for name in "ab":
        site.send("wait", name)
    worker = site.worker(options=LONG, env=env)
    site.wait_for("start", "a")
    worker.process.send_signal(number)
    worker.wait()
    assert site.counts() == {"ready": 2}


@slow
@pytest.mark.parametrize("pool", POOLS[1:])
def test_cold_shutdown_acks_no_unfinished_task(site, pool):
    """Celery takes a killed greenlet for a success. It can't end the tasks of the other pools."""
    site.queue("ConfigureQueue", maxAttempts=1)
    for name in "abc":
        site.send("wait", name)
    worker = site.worker(pool=pool, options=LONG)
    site.wait_for("start", "a")
    site.wait_for_counts(leased=3)
    worker.process.send_signal(signal.SIGQUIT)
    site.wait(lambda: site.counts().get("ready", 0) >= 2)
    time.sleep(1)
    site.end()
    worker.wait()
    assert site.counts() == ({"ready": 2, "done": 1} if site.journal("done") else {"ready": 3})


@slow
@pytest.mark.skipif(celery.VERSION < (5, 5), reason="it has no soft shutdown")
def test_soft_shutdown_returns_unstarted_tasks_at_once(site):
    for name in "ab":
        site.send("wait", name)
    worker = site.worker(options=LONG, worker_soft_shutdown_timeout=300)
    site.wait_for("start", "a")
    site.wait_for_counts(leased=2)
    worker.process.send_signal(signal.SIGQUIT)
    site.wait_for_counts(leased=1, ready=1)


@slow
def test_killed_workers_take_one_suspect_at_a_time(site):
    site.queue("ConfigureQueue", maxAttempts=3)
    for name in "abc":
        site.send("wait", name)
    for attempt in 1, 2:
        worker = site.worker(concurrency=3, options={"lease_ttl": TTL})
        site.wait(lambda attempt=attempt: len(site.journal("start")) == 3 * attempt)
        worker.kill()
    worker = site.worker(concurrency=3, options={"lease_ttl": TTL})
    site.wait(lambda: site.counts() == {"leased": 1, "delayed": 2} and len(site.journal("start")) == 7)
    worker.kill()
    site.end()
    site.worker()
    site.wait_for_counts(dead=1, done=2)


def test_backlog_is_reserved_in_batches(site, proxy, monkeypatch):
    monkeypatch.setattr("majorityd_celery._prefetch.LINGER", 300)
    for number in range(60):
        site.send("quick", number)
    with site.app(via=[proxy.address]).connection_for_read() as connection:
        Consumer(connection, [Queue("celery")], on_message=lambda message: message.ack(), prefetch_count=16).consume()
        for _ in range(40):
            site.wait(connection.default_channel.consumers.get().deliver_item)
            # Gives the fetcher the time to ask for a single item.
            time.sleep(0.01)
        assert all(8 <= request["maxItems"] <= 16 for request in proxy.of("Reserve"))
