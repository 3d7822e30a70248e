"""What a producer stores, and how it fails."""

import json
import subprocess
import sys
from datetime import datetime, timedelta, timezone
from pathlib import Path

import celery
import harness
import pytest
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError

from majorityd_celery import Refused, _publisher


def names(site, state="ready", queue="celery"):
    return [json.loads(item["text"])["headers"]["argsrepr"][2] for item in site.items(state, queue)]


@pytest.mark.parametrize("is_celery", [True, False])
def test_publish_whose_answer_is_lost_makes_one_item(site, proxy, monkeypatch, is_celery):
    """Each call has time for one try, so kombu repeats the publish."""
    monkeypatch.setattr("majorityd_celery._daemons.Daemons.pause", lambda *_: 100)
    proxy.fail({"Put"}, "lose", times=2)
    app = site.app(via=[proxy.address, proxy.address])
    if is_celery:
        app.send_task("quick", ["a"])
    else:
        with app.producer_or_acquire() as producer:
            producer.publish("a", routing_key="celery", retry=True)
    assert len(proxy.of("Put")) == 3
    assert site.counts() == {"ready": 1}


@pytest.mark.skipif(celery.VERSION < (5, 7), reason="earlier versions leave all repeats to kombu")
def test_repeated_publish_of_a_callback_makes_one_item(site, proxy, monkeypatch):
    from celery.app.amqp import _callback_publish_retry

    monkeypatch.setattr("majorityd_celery._daemons.Daemons.pause", lambda *_: 100)
    proxy.fail({"Put"}, "lose", times=1)
    before = _callback_publish_retry.set(True)
    site.stack.callback(_callback_publish_retry.reset, before)
    site.app(via=[proxy.address]).send_task("quick", ["a"])
    assert len(proxy.of("Put")) == 2
    assert site.counts() == {"ready": 1}


def test_same_task_or_message_again_is_a_new_item(site):
    for _ in range(2):
        site.send("quick", "a", task_id="same")
    with site.app().connection_for_write() as connection:
        message = connection.default_channel.basic_get("celery")
        connection.Producer().publish("again", routing_key="celery", **{**message.properties, "priority": 0})
    assert site.counts() == {"ready": 3}


def test_full_queue_is_retried_and_ends_as_operational_error(site, proxy, monkeypatch):
    monkeypatch.setattr(_publisher, "FULL_WAIT", 0.01)
    site.queue("ConfigureQueue", maxItems=1)
    site.send("quick", "a")
    with pytest.raises(OperationalError, match="QUEUE_FULL"):
        site.app(via=[proxy.address]).send_task("quick", ["b"])
    assert len(proxy.of("Put")) >= 4


@pytest.mark.parametrize("size", [800_000, 20_000_000])
def test_large_task_fails_at_once(site, size):
    site.send("quick", "a", "x" * 750_000)
    with pytest.raises(Refused) as raised:
        site.send("quick", "b", "x" * size)
    assert raised.value.reason == "TOO_LARGE"


@pytest.mark.parametrize("queue", ["a\nb", "a" * 600])
def test_invalid_name_fails_at_once(site, queue):
    with pytest.raises(Refused, match="INVALID_NAME"):
        site.send("quick", "a", queue=queue)


@pytest.mark.slow
def test_publish_ends_if_the_daemon_hangs_or_is_gone(site, daemon):
    site.send("quick", "a")
    daemon.hang()
    site.stack.callback(daemon.resume)
    with pytest.raises(OperationalError, match=daemon.address):
        site.send("quick", "b")
    with pytest.raises(OperationalError, match="refused"):
        site.app(via=[f"127.0.0.1:{harness.free_ports(1)[0]}"]).send_task("quick")


@pytest.mark.parametrize("highest_first, order", [(False, "bacde"), (True, "edcab")])
def test_priorities(site, highest_first, order):
    app = site.app(options={"highest_first": highest_first})
    for name, priority in zip("eabdc", [2**40, None, -1, 200, 10], strict=True):
        app.send_task("quick", [name], priority=priority)
    assert names(site) == list(order)


def test_eta_becomes_a_delay_and_expires_is_left_to_the_worker(site):
    now = datetime.now(timezone.utc)
    site.send("quick", "a", countdown=3600, expires=7200)
    site.send("quick", "b", eta=(now + timedelta(hours=2)).replace(tzinfo=None))
    site.send("quick", "c", eta=now + timedelta(days=1000))
    site.send("quick", "d", eta=now - timedelta(hours=1), expires=1)
    delayed = site.items("delayed")
    assert [round(float(item["remaining"][:-1]) / 3600) for item in delayed[:2]] == [1, 2]
    assert names(site, "delayed") == list("abc") and names(site) == ["d"]
    assert all(json.loads(item["text"])["headers"]["eta"] for item in delayed)
    assert not any("expiresIn" in item for item in delayed + site.items("ready"))


def test_item_names_its_task(site):
    id = site.send("odd\nname").id
    assert site.items("ready")[0]["attributes"] == {"task": "odd?name", "task_id": id}


def test_format_1_is_read(site):
    """Never change this file: such items are stored."""
    site.queue("Put", items=[{"text": Path(__file__).with_name("format-1.json").read_text()}])
    site.worker()
    site.wait_for("done", "stored")


def test_exchanges_route_by_the_bindings_of_other_processes(site):
    topic, direct, fanout = Exchange("t", "topic"), Exchange("d", "direct"), Exchange("f", "fanout")
    with site.app().connection_for_read() as connection:
        routes = [("one", topic, "feed.*"), ("many", topic, "feed.#"), ("many", topic, "#.new"), ("one", direct, "x")]
        for name, exchange, key in [*routes, ("all", fanout, "")]:
            Queue(name, exchange, key)(connection).declare()
    for name, exchange, key in ("a", "t", "feed.new"), ("b", "t", "feed"), ("c", "d", "x"), ("e", "f", "z"):
        site.send("quick", name, exchange=exchange, routing_key=key)
    with pytest.raises(Refused, match="no queue is bound"):
        site.send("quick", "d", exchange="d", routing_key="y")
    assert [names(site, queue=queue) for queue in ("one", "many", "all")] == [["a", "c"], ["a", "b"], ["e"]]


def test_new_binding_is_found_in_spite_of_the_cache(site):
    with pytest.raises(Refused, match="no queue is bound"):
        site.send("quick", "a", exchange="d", routing_key="x")
    with site.app(options={"lease_ttl": 31}).connection_for_read() as connection:
        Queue("late", Exchange("d"), "x")(connection).declare()
    site.send("quick", "b", exchange="d", routing_key="x")
    assert names(site, queue="late") == ["b"]


def test_purge_removes_ready_and_delayed_tasks(site):
    assert site.app().control.purge() == 0
    site.send("quick", "a")
    site.send("quick", "b", countdown=3600)
    assert site.app().control.purge() == 2


def test_producer_loads_no_grpc():
    program = "import sys, majorityd_celery; assert not {'grpc', 'majorityd', 'celery.worker'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_queue_with_a_delayed_task_is_not_empty(site):
    app = site.app()
    app.send_task("quick", ["a"], countdown=3600)
    with app.connection_for_write() as connection:
        connection.default_channel.queue_delete("celery", if_empty=True)
    assert site.counts() == {"delayed": 1}
