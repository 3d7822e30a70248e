"""What a call reports after an attempt that may have been applied."""

import pickle

import pytest
from grpc import StatusCode
from proxies import refusal, script

import majorityd
from majorityd import OutcomeUnknown, _daemons
from majorityd._proto import queue_pb2
from majorityd.errors import from_status, is_temporary

LOST = OutcomeUnknown("no answer")
WRITES = {
    "set": lambda client: client.kv.set("a", 1),
    "put": lambda client: client.queue("a").put("x"),
    "cancel": lambda client: client.queue("a").cancel("x"),
    "purge": lambda client: client.queue("a").purge("dead"),
    "pause": lambda client: client.schedules.pause("a"),
    "lock": lambda client: client.lock("a", "b").acquire(),
}
REFUSALS = {
    "OUT_OF_MEMORY": StatusCode.RESOURCE_EXHAUSTED,
    "TOO_LARGE": StatusCode.INVALID_ARGUMENT,
    "NO_SUCH_QUEUE": StatusCode.NOT_FOUND,
    "ACCESS_DENIED": StatusCode.PERMISSION_DENIED,
    "LIMIT_MISMATCH": StatusCode.FAILED_PRECONDITION,
}
DECISIONS = ["PRECONDITION_FAILED", "FENCED", "NOT_AN_INTEGER", "INTEGER_OVERFLOW", "REQUEST_ID_REUSED", "LEASE_LOST"]


@pytest.mark.parametrize("reason", REFUSALS)
@pytest.mark.parametrize("write", WRITES)
def test_refusal_after_a_lost_answer_is_unknown_and_keeps_its_class(write, reason, client, monkeypatch):
    error = from_status(refusal(reason, REFUSALS[reason], name="a"))
    script(monkeypatch, error, LOST, majorityd.Unavailable("not sent"), error)
    for is_unknown in False, True:
        with pytest.raises(type(error)) as raised:
            WRITES[write](client)
        found = pickle.loads(pickle.dumps(raised.value))
        assert isinstance(found, OutcomeUnknown) == is_unknown
        assert (found.reason, found.code, found.metadata) == (reason, error.code, error.metadata)
        assert not is_temporary(found)


@pytest.mark.parametrize("reason", DECISIONS)
def test_decision_after_a_lost_answer_stays_definite(reason, client, monkeypatch):
    script(monkeypatch, LOST, error := from_status(refusal(reason, StatusCode.FAILED_PRECONDITION)))
    with pytest.raises(majorityd.Error) as raised:
        client.kv.increment("a")
    assert raised.value is error


def test_contention_and_refused_reads_stay_definite(client, monkeypatch):
    script(monkeypatch, LOST, majorityd.NotAcquired("held"), LOST, majorityd.NotFound("no queue"))
    for call in client.lock("a", "b").acquire, client.queue("a").counts:
        with pytest.raises(majorityd.Error) as raised:
            call()
        assert not isinstance(raised.value, OutcomeUnknown)


def test_refused_item_hides_no_unknown_one(client, monkeypatch):
    full = refusal("QUEUE_FULL", StatusCode.RESOURCE_EXHAUSTED)
    answers = [queue_pb2.PutResponse(), queue_pb2.PutResponse()]
    for answer, second in zip(answers, [refusal("OUTCOME_UNKNOWN", StatusCode.UNAVAILABLE), full], strict=True):
        for status in full, second:
            answer.results.add().error.CopyFrom(status)
    script(monkeypatch, *answers)
    with pytest.raises(OutcomeUnknown) as raised:
        client.queue("a").put_many("xy")
    assert (raised.value.reason, len(raised.value.items_left)) == ("QUEUE_FULL", 2)


def test_close_between_attempts_leaves_the_outcome_unknown(client, monkeypatch):
    advance = _daemons.Daemons.advance
    monkeypatch.setattr(_daemons.Daemons, "advance", lambda *arguments: (client.close(), advance(*arguments)))
    script(monkeypatch, LOST)
    with pytest.raises(OutcomeUnknown):
        client.kv.set("a", 1)
