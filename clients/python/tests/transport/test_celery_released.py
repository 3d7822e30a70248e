"""What the transport of version 1.2 has stored. See tests/released/README.md."""

import json

import pytest
from harness import ROOT
from kombu import Exchange, Queue

STORED = json.loads((ROOT / "tests/released/data/celery.json").read_text())


def restore_keys(site, kind):
    for name, text in STORED["keys"].items():
        if name.startswith(f"celery/{kind}/"):
            site.call("KvService/Set", key=site.prefix + name, text=text)


@pytest.fixture
def bindings(site):
    restore_keys(site, "bindings")


def test_stored_binding_routes_tasks(site, bindings):
    site.send("quick", "a", exchange="news", routing_key="feed.new")
    assert site.counts("feeds") == {"ready": 1}


def test_stored_binding_can_be_removed(site, bindings):
    with site.app().connection_for_read() as connection:
        Queue("feeds")(connection).unbind_from(Exchange("news", "topic"), "feed.#")
    assert not site.call("KvService/ListKeys", prefix=f"{site.prefix}celery/bindings/news/")["keys"]


def test_worker_obeys_stored_revocations_and_commands(site):
    restore_keys(site, "revoked")
    site.queue("Put", items=STORED["items"])
    worker = site.worker()
    site.wait_for_counts(done=2)
    assert site.journal("done") == ["due"]
    restore_keys(site, "broadcasts")
    worker.wait_for_log("quick: 7/s")
