"""A job that ends dead is logged, and a job that has succeeded does not end dead for what it adds to its ack."""

import logging

import pytest

import majorityd
from majorityd import testing


@pytest.fixture
def name(request):
    return request.node.name


@pytest.fixture
def queue(client, name):
    queue = client.queue(name)
    queue.configure(max_attempts=1)
    return queue


def deaths(caplog):
    return [record for record in caplog.records if " is dead " in record.getMessage()]


@pytest.mark.parametrize("error", [majorityd.Fail("declined"), majorityd.Retry(0, "declined"), OSError("declined")])
def test_dead_job_logs_an_error_with_its_exception(client, queue, name, caplog, error):
    @client.worker(name)
    def charge(item):
        raise error

    queue.put("")
    with pytest.raises(majorityd.NotDrained):
        charge.run(drain=True)
    [record] = deaths(caplog)
    assert record.levelno == logging.ERROR and record.exc_info[1] is error
    assert record.getMessage().endswith("OSError" if isinstance(error, OSError) else "declined")


def test_job_whose_ack_is_refused_logs_the_refusal(client, queue, name, caplog):
    client.kv.set(name, "text")
    queue.put("")
    with pytest.raises(majorityd.NotDrained):
        client.worker(name)(lambda item: item.then.increment(name)).run(drain=True)
    [record] = deaths(caplog)
    assert record.levelno == logging.ERROR and record.exc_info[1].reason == "NOT_AN_INTEGER"


def test_nack_that_buries_a_reserved_item_logs_an_error(queue, caplog):
    queue.put("")
    queue.reserve()[0].nack("declined")
    [record] = deaths(caplog)
    assert record.levelno == logging.ERROR and "declined" in record.getMessage()


def test_negative_delay_means_now(client, queue, name):
    after = client.queue(f"{name} after")
    queue.put("", delay=-0.5)
    client.worker(name)(lambda item: item.then.put(f"{name} after", "", delay=-0.5)).run(drain=True)
    after.reserve()[0].nack(delay=-1e6)
    after.reschedule(after.put("", delay=600), delay=-0.5)
    assert (queue.counts().dead, after.counts().ready) == (0, 2)


def test_other_negative_times_are_refused_with_their_value(client):
    with pytest.raises(majorityd.InvalidArgument, match=r"ttl .* 0 s and -500000000 ns"):
        client.kv.set("negative", "", ttl=-0.5)


EFFECTS = [
    lambda then: then.put("", ""),
    lambda then: then.put("a\nb", ""),
    lambda then: then.put("q", "", id="ü" * 257),
    lambda then: then.put("q", "", id=""),
    lambda then: then.put("q", "", group="\u2028"),
    lambda then: then.put("q", "", delay=367 * 86_400),
    lambda then: then.put("q", "", expires_after=0.5),
    lambda then: then.put("q", "", expires_after=8 * 86_400),
    lambda then: then.put("q", "", attributes={"": "a"}),
    lambda then: then.put("q", "", attributes={"a": "\x85"}),
    lambda then: then.put("q", "", attributes={str(number): "" for number in range(17)}),
    lambda then: then.put("q", "", attributes={"a": "x" * 4096}),
    lambda then: then.set("", ""),
    lambda then: then.set("k", "", ttl=0.5),
    lambda then: then.increment("k", ttl=-1),
    lambda then: then.increment("k\0"),
    lambda then: then.delete("k" * 513),
]


@pytest.mark.parametrize("add", EFFECTS)
def test_effect_is_refused_when_it_is_added_as_the_daemon_would(queue, add, monkeypatch):
    then = testing.item("").then
    with pytest.raises(majorityd.InvalidArgument) as early:
        add(then)
    assert then.notes == []
    monkeypatch.setattr("majorityd._then.check_effect", lambda *_: None)
    queue.put("")
    [item] = queue.reserve()
    add(item.then)
    with pytest.raises(majorityd.InvalidArgument) as late:
        item.ack()
    assert (early.value.reason, str(early.value).split()[0]) == (late.value.reason, str(late.value).split()[0])


def test_effects_at_the_limits_are_accepted(queue, name):
    queue.put("")
    [item] = queue.reserve()
    attributes = {f"{number:x}": "x" * 255 for number in range(16)}
    item.then.put("ü" * 256, "", id="\u200b", delay=366 * 86_400, expires_after=7 * 86_400, attributes=attributes)
    item.then.put("q", "", expires_after=1)
    item.then.set(name, "", ttl=1)
    item.ack()


@pytest.mark.parametrize("value, stored", [(None, b"null"), ((1, "a"), b'[1,"a"]'), (True, b"True"), ("a", b"a")])
def test_results(client, queue, name, value, stored):
    id = queue.put("")
    client.worker(name)(lambda item: item.then.result(value)).run(drain=True)
    assert queue.item(id).result == stored
