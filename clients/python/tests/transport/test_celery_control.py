"""Commands, their replies, revocations and events."""

import contextlib
import threading
import time

import pytest
from kombu import Consumer
from kombu.common import Broadcast
from rig import POOLS, Site

slow = pytest.mark.slow


def ask(site, worker):
    return site.app().control.inspect([worker.name], timeout=60)


@pytest.mark.parametrize("pool", ["prefork", *(pytest.param(pool, marks=slow) for pool in POOLS[1:])])
def test_worker_obeys_only_later_commands_with_its_prefix(site, pool):
    site.app().control.shutdown()
    worker = site.worker(pool=pool)
    Site(site.stack, site.addresses).app().control.shutdown()
    site.send("quick", "a")
    site.wait_for_counts(done=1)
    inspect = ask(site, worker)
    assert inspect.ping() == {worker.name: {"ok": "pong"}}
    assert inspect.stats()[worker.name]["total"] == {"quick": 1}
    assert [queue["name"] for queue in site.call("QueueService/ListQueues", prefix=site.prefix)["queues"]] == [
        f"{site.prefix}celery"
    ]
    if pool != "gevent":
        site.app().control.shutdown()
        assert worker.wait() == 0


@slow
def test_command_reaches_a_worker_that_was_cut_off_once(site, proxy, daemon):
    worker = site.worker(via=[proxy.address])
    control = site.app().control
    control.rate_limit("quick", "1/s", reply=True, limit=1, timeout=60)
    proxy.fail({"Watch"})
    daemon.hang()
    site.wait(lambda: len(proxy.of("Watch")) > 1)
    daemon.resume()
    control.rate_limit("quick", "2/s")
    proxy.fail({})
    worker.wait_for_log("quick: 2/s")
    assert worker.log().count("quick: 1/s") == 1


def test_revoked_task_with_an_eta_outlasts_all_workers(site):
    ids = [site.send("quick", name, countdown=3600).id for name in ("revoked", "other")]
    site.app().control.revoke([ids[0], "odd\nid" * 100])
    key = site.call("KvService/Get", key=f"{site.prefix}celery/revoked/{ids[0]}")["keyValue"]
    assert 6.9 < float(key["remaining"][:-1]) / 86_400 <= 7
    site.queue("Reschedule", ids=[item["id"] for item in site.items("delayed")])
    worker = site.worker()
    worker.wait_for_log(f"Discarding revoked task: quick[{ids[0]}]")
    site.wait_for_counts(done=1, leased=1)
    assert [task["request"]["id"] for task in ask(site, worker).scheduled()[worker.name]] == [ids[1]]


@slow
def test_task_waits_while_its_revocation_is_unknown(site, proxy):
    site.queue("ConfigureQueue", maxAttempts=1)
    proxy.fail({"BatchGet"})
    site.send("quick", "a", countdown=0.1)
    site.worker(via=[proxy.address])
    site.wait(lambda: proxy.of("Nack"))
    assert site.journal("start") == []
    proxy.fail({})
    site.wait_for("done", "a")


@slow
def test_new_worker_learns_revocations_from_the_others(site):
    old = site.worker("--queues=other")
    id = site.send("quick", "a").id
    site.app().control.revoke(id, reply=True, limit=1, timeout=60)
    # A new worker waits one second for replies, which a busy machine may miss.
    for _ in range(5):
        if "sync with 1 nodes" in (new := site.worker("--mingle", "--queues=other")).log():
            break
        new.stop()
    old.stop()
    site.app().control.add_consumer("celery")
    new.wait_for_log(f"Discarding revoked task: quick[{id}]")


def test_greeting_with_very_many_revoked_ids_does_not_fail(site):
    site.app().control.broadcast("hello", {"from_node": "a", "revoked": ["x" * 36] * 50_000})


@contextlib.contextmanager
def monitor(site):
    app, events = site.app(), []
    with app.connection_for_read() as connection:
        receiver = app.events.Receiver(connection, handlers={"*": events.append})
        thread = threading.Thread(target=receiver.capture)
        thread.start()
        try:
            yield events, receiver.queue.name
        finally:
            receiver.should_stop = True
            thread.join()


def test_each_monitor_gets_the_events_in_a_queue_that_expires(site, proxy):
    site.worker("--task-events", via=[proxy.address])
    with monitor(site) as (first, queue), monitor(site) as (second, _):
        site.wait(lambda: first and second)
        id = site.send("quick", "a").id
        for events in first, second:
            site.wait(lambda events=events: any(it["type"] == "task-succeeded" and it["uuid"] == id for it in events))
    assert site.queue("GetQueue", queue)["queue"]["settings"]["idleExpiry"] == "60s"
    assert {item["expiresAfter"] for put in proxy.of("Put") for item in put["items"]} == {"5.000s"}
    bindings = site.call("KvService/ListKeys", prefix=f"{site.prefix}celery/bindings/celeryev/")["keys"]
    assert len(bindings) == 2 and all("remaining" in key for key in bindings)


@slow
def test_idle_worker_makes_one_call_a_second_at_most(site, proxy):
    site.worker(via=[proxy.address])
    before, start = len(proxy.calls), time.monotonic()
    time.sleep(15)
    assert len(proxy.calls) - before <= time.monotonic() - start
    assert not proxy.of("Put"), "there is no gossip"


@slow
def test_monitor_outlasts_the_ttl_of_its_binding(site):
    site.worker()
    with monitor(site) as (events, _):
        time.sleep(70)
        events.clear()
        site.wait(lambda: events)


def test_waiting_events_have_a_limit_and_hold_up_nothing(site, proxy, monkeypatch):
    monkeypatch.setattr("majorityd_celery._outbox.WAITING_MAX", 10)
    proxy.fail({"ListKeys"})
    app = site.app(via=[proxy.address])
    with app.connection_for_write() as connection:
        dispatcher = app.events.Dispatcher(connection, buffer_while_offline=False)
        for _ in range(100):
            dispatcher.send("worker-heartbeat")
        assert len(connection.transport.link.get().cluster.outbox._events) <= 10
        proxy.fail({})


def test_broadcast_queue_reaches_all_consumers(site):
    received, app = [], site.app()
    connections = [site.stack.enter_context(app.connection_for_read()) for _ in range(2)]
    for connection in connections:
        Consumer(connection, [Broadcast("all")], on_message=received.append).consume()
    site.send("quick", "a", queue=Broadcast("all"), exchange="all")
    for connection in connections:
        connection.drain_events(timeout=60)
    assert [message.headers["task"] for message in received] == ["quick", "quick"]
    received[0].ack()
