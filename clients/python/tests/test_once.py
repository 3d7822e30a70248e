"""A write of a key is applied at most once."""

import asyncio
import concurrent.futures
import contextlib
import math
import re
import subprocess
import sys
import time
import uuid

import grpc
import pytest
from grpc import StatusCode
from harness.wire import Wire
from proxies import refusal, script
from servers import LIMIT

import majorityd
from majorityd import OutcomeUnknown, Unavailable, _callers, _daemons, _kv
from majorityd._proto import kv_pb2
from majorityd.errors import from_status

LOST, UNSENT = OutcomeUnknown("no answer"), Unavailable("not sent")
REPEAT = (("majorityd-repeat", "true"),)
# More writes than a key remembers.
MANY = 130
send = _daemons.Daemon._call


@pytest.fixture
def client(daemon):
    return majorityd.connect(daemon.address, timeout=LIMIT)


@pytest.fixture
def key(request):
    return request.node.name


def parts(id):
    """The caller and the number."""
    *digits, caller = re.fullmatch(r"(\w{8})-(\w{4})-8(\w)6d-a10c-e1(\w{10})", str(uuid.UUID(id))).groups()
    return caller, int("".join(digits), 16)


def draw():
    with _callers.request_id() as id:
        return parts(id)


async def add_as_strangers(daemon, key):
    for _ in range(MANY):
        request = kv_pb2.IncrementRequest(key=key, request_id=str(uuid.uuid4()))
        await send(daemon, "KvService/Increment", request, kv_pb2.IncrementResponse, LIMIT, ())


def lose_first_write(monkeypatch, meanwhile=None):
    """Loses its answer, or without `meanwhile` its request. Returns a list that gets the arguments of `send`."""
    lost = []

    async def call(daemon, method, *rest):
        if lost or method == "KvService/Get":
            return await send(daemon, method, *rest)
        lost.extend([daemon, method, *rest])
        if meanwhile:
            await send(*lost)
            await meanwhile(daemon)
        raise LOST

    monkeypatch.setattr(_daemons.Daemon, "_call", call)
    return lost


each_addition = pytest.mark.parametrize(
    "add",
    [lambda kv, key: kv.increment(key, 1000), lambda kv, key: kv.update(key, lambda old: int(old or 0) + 1000)],
    ids=["increment", "update"],
)


@each_addition
def test_busy_key_repeats_a_lost_answer(add, client, daemon, key, monkeypatch):
    async def add_as_one_client(_):
        other = majorityd.aio.connect(daemon.address)
        for _ in range(MANY):
            await other.kv.increment(key)

    lose_first_write(monkeypatch, add_as_one_client)
    assert int(add(client.kv, key)) == 1000
    assert int(client.kv.get(key)) == 1000 + MANY


@each_addition
def test_forgotten_write_is_unknown(add, client, key, monkeypatch):
    lose_first_write(monkeypatch, lambda daemon: add_as_strangers(daemon, key))
    with pytest.raises(OutcomeUnknown) as raised:
        add(client.kv, key)
    assert raised.value.metadata["final"] == "true"
    assert int(client.kv.get(key)) == 1000 + MANY


def test_late_original_is_not_applied(daemon, key, monkeypatch):
    async def main():
        kv, original = majorityd.aio.connect(daemon.address).kv, lose_first_write(monkeypatch)
        assert await kv.increment(key, 1000) == 1000
        await add_as_strangers(original[0], key)
        with contextlib.suppress(majorityd.Error):
            await send(*original)
        assert int(await kv.get(key)) == 1000 + MANY

    asyncio.run(main())


@pytest.mark.parametrize("method", ["Set", "Delete", "Increment", "Touch"])
def test_header_follows_only_a_doubt(method, client, monkeypatch):
    no_quorum = from_status(refusal("NO_QUORUM", StatusCode.UNAVAILABLE))
    sent = script(monkeypatch, UNSENT, no_quorum, LOST, no_quorum, getattr(kv_pb2, f"{method}Response")())
    getattr(client.kv, method.lower())("a", *([] if method == "Delete" else [1]))
    assert [headers for _, headers in sent] == [(), (), (), REPEAT, REPEAT]
    assert len({parts(request.request_id) for request, _ in sent}) == 1


@pytest.mark.parametrize("is_cut", [False, True])
def test_grpc_sends_no_copy_without_the_header(is_cut, stack):
    seen = []

    def handle(request, context):
        seen.append(REPEAT[0] in context.invocation_metadata())
        if len(seen) == 1:
            if is_cut:
                relay.close()
            context.abort(StatusCode.UNAVAILABLE, "try again")
        return b""

    methods = {"Set": grpc.unary_unary_rpc_method_handler(handle)}
    service = grpc.method_handlers_generic_handler("majority.v1.KvService", methods)
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), [service])
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    stack.callback(server.stop, None)
    relay = Wire(stack, address)
    majorityd.connect(relay.address, address, timeout=LIMIT).kv.set("a", 1)
    assert seen == [False, True]


@pytest.mark.parametrize("before", [[], [LOST]])
def test_final_answer_is_not_repeated(before, client, monkeypatch):
    final = from_status(refusal("OUTCOME_UNKNOWN", StatusCode.UNKNOWN, final="true"))
    script(monkeypatch, *before, final, kv_pb2.SetResponse())
    with pytest.raises(OutcomeUnknown) as raised:
        client.kv.set("a", 1)
    assert raised.value is final


def test_repeats_end_five_minutes_after_the_first_doubt(daemon, monkeypatch):
    sent = script(monkeypatch, *[UNSENT] * 4, LOST, LOST, UNSENT, kv_pb2.SetResponse())
    monkeypatch.setattr(_kv, "now", lambda: 110 * len(sent))
    with pytest.raises(OutcomeUnknown):
        majorityd.connect(daemon.address, timeout=math.inf).kv.set("a", 1)
    assert len(sent) == 7


def test_numbers_rise_and_follow_the_clock(monkeypatch):
    drawn = []
    for microseconds in 500, 500, 400, 900:
        monkeypatch.setattr(time, "time_ns", lambda at=microseconds: (10**15 + at) * 1000)
        drawn.append(draw())
    assert drawn == [(drawn[0][0], 10**15 + number) for number in (500, 501, 502, 900)]
    monkeypatch.undo()
    assert draw()[0] != drawn[0][0], "a caller has outlived a jump of the clock"


@pytest.mark.parametrize("microseconds", [-5, 0, 2**52 - 2, 2**52, 2**70])
def test_any_clock_gives_valid_ids(microseconds, monkeypatch):
    monkeypatch.setattr(time, "time_ns", lambda: microseconds * 1000)
    drawn = {draw() for _ in range(4)}
    assert len(drawn) == 4 and all(0 < number < 2**52 for _, number in drawn)


def test_simultaneous_calls_have_their_own_callers():
    with contextlib.ExitStack() as stack:
        callers = {parts(stack.enter_context(_callers.request_id()))[0] for _ in range(2 * _callers.IDLE_MAX)}
    assert (len(callers), len(_callers._idle)) == (2 * _callers.IDLE_MAX, _callers.IDLE_MAX)


@pytest.mark.parametrize("error", [majorityd.PreconditionFailed, OutcomeUnknown, asyncio.CancelledError])
def test_caller_is_reused_only_after_a_definite_end(error):
    with pytest.raises(error), _callers.request_id() as id:
        raise error("")
    assert (draw()[0] == parts(id)[0]) == (error is majorityd.PreconditionFailed)


def test_forked_process_has_its_own_callers():
    program = """
import os
from majorityd._callers import request_id
with request_id(): pass
if os.fork(): os.wait()
with request_id() as id: print(id)
"""
    child, parent = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=LIMIT).split()
    assert parts(child)[0] != parts(parent)[0]
