"""Endpoints, TLS, tokens, and daemons that can't be reached."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import math
import subprocess
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from harness.wire import Wire
from servers import LIMIT, Daemon, Firewall, NameServer, start, until

import majorityd
from _majorityd_shared.endpoints import Endpoint
from majorityd import _connection, _endpoints, aio
from majorityd._loop import run
from majorityd._proto import error_pb2, kv_pb2, lock_pb2
from majorityd.errors import from_status


@pytest.mark.parametrize(
    "url",
    ["a", "a:b", "http://a", "ftp://a:1", "unix://a", "https://a:1/path", "user@a:1", "", "a:0", "a:70000"]
    + ["http://:1", "[::1:1", "a:1?secret", "https://me:secret@a:1"],
)
def test_invalid_endpoints_are_refused(url: str) -> None:
    with pytest.raises(ValueError, match="invalid endpoint") as refused:
        majorityd.connect(url)
    assert "secret" not in str(refused.value)


@pytest.mark.parametrize("address", ["a:1", "10.0.0.1:1", "[::1]:1", "[fe80::1%eth0]:1", "unix:///a"])
def test_grpc_gets_the_address_as_it_was_given(address: str) -> None:
    assert _endpoints.target(Endpoint.parse(address)) == address


@pytest.mark.parametrize(
    ("url", "is_private"),
    [("localhost:1", True), ("[::1]:1", True), ("https://a:1", True), ("unix:///a", True), ("10.0.0.1:1", False)],
)
def test_tokens_are_not_sent_in_the_clear(url: str, is_private: bool) -> None:
    assert Endpoint.parse(url).is_private == is_private
    if not is_private:
        with pytest.raises(ValueError, match="not encrypted"):
            majorityd.connect(url, token="secret")


@pytest.mark.parametrize("address", ["127.0.0.1:1", "unix:///no/such/socket", "no.such.host.invalid:1"])
@pytest.mark.parametrize("session", [False, True])
def test_missing_daemon_is_not_an_unknown_outcome(address: str, session: bool) -> None:
    client = majorityd.connect(address, timeout=0.2, session=session)
    calls: list[Callable[[], object]] = [
        lambda: client.kv.get("a"),
        lambda: client.kv.set("a", 1),
        lambda: client.queue("a").put("x"),
        client.lock("a").__enter__,
        client.lock("a", "b").__enter__,
    ]
    for call in calls:
        with pytest.raises(
            majorityd.Unavailable, match=f"no daemon answers at {address}: is a daemon running"
        ) as missing:
            call()
        assert type(missing.value) is majorityd.Unavailable


@pytest.mark.parametrize("wait", ["worker", "lock", "lead", "watch"])
def test_long_wait_without_a_daemon_warns_once(wait: str, caplog: pytest.LogCaptureFixture) -> None:
    """Warnings are shown by default."""
    caplog.set_level(logging.INFO, "majorityd")

    async def work(item: aio.Item) -> None:
        pass

    async def test() -> None:
        client = aio.connect("127.0.0.1:1", "127.0.0.1:2")
        waits: dict[str, Callable[[], Coroutine[Any, Any, object]]] = {
            "worker": client.worker("a")(work).run,
            "lock": client.lock("a", wait=math.inf).__aenter__,
            "lead": client.lead("a").__anext__,
            "watch": client.kv.watch("a").__anext__,
        }
        task = asyncio.create_task(waits[wait]())
        while len(caplog.records) < 10:
            await asyncio.sleep(0.01)
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(asyncio.wait_for(test(), LIMIT))
    records = [record for record in caplog.records if record.name == "majorityd"]
    [warning] = [record.message for record in records if record.levelno >= logging.WARNING]
    assert "is a daemon running?" in warning


def test_outcome_is_unknown_only_if_a_change_was_sent(stack: contextlib.ExitStack) -> None:
    daemon = Daemon(stack)
    reader, writer = majorityd.connect(daemon.address), majorityd.connect(daemon.address)
    for client in (reader, writer):
        client.kv.set("a", 1)
    daemon.hang()
    for client in (reader, writer):
        client._daemons.timeout = 0.2
    with pytest.raises(majorityd.OutcomeUnknown, match="did not answer in time"):
        writer.kv.set("a", 2)
    with pytest.raises(majorityd.Unavailable, match="did not answer in time") as read:
        reader.kv.get("a")
    assert type(read.value) is majorityd.Unavailable
    # The writer has given up its connection, and a hanging daemon accepts no other.
    with pytest.raises(majorityd.Unavailable, match="is a daemon running") as unsent:
        writer.kv.set("a", 3)
    assert type(unsent.value) is majorityd.Unavailable


def test_proxy_is_not_asked_for_this_machine(monkeypatch: pytest.MonkeyPatch, daemon: Daemon) -> None:
    for name in ("http_proxy", "https_proxy", "grpc_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    for name in ("no_proxy", "no_grpc_proxy"):
        monkeypatch.delenv(name, raising=False)
    port = daemon.address.rpartition(":")[2]
    for host in ("127.0.0.1", "localhost", "0.0.0.0"):
        assert majorityd.connect(f"{host}:{port}").kv.get("proxy") is None
    with pytest.raises(majorityd.Unavailable, match=r"host.invalid:1 \(the environment sets grpc_proxy\)"):
        majorityd.connect("host.invalid:1", timeout=0.2).kv.get("proxy")


@pytest.mark.parametrize("session", [False, True])
def test_forgotten_connection_loses_no_lock(session: bool, stack: contextlib.ExitStack, daemon: Daemon) -> None:
    relay = Firewall(stack, daemon.address)
    client = majorityd.connect(relay.address, session=session)
    with client.lock("forgotten connection", ttl=3) as lock:
        relay.forget()
        end = lock._until
        until(lambda: lock._until > end)
        lock.check()
    assert len(relay.connections) > 1


def test_watch_leaves_a_forgotten_connection(
    stack: contextlib.ExitStack, client: majorityd.Client, daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only pings notice it, because the client sends nothing else. Here they are faster."""
    options = [(name, value // 10 if name.endswith("_ms") else value) for name, value in _connection.CHANNEL_OPTIONS]
    monkeypatch.setattr(_connection, "CHANNEL_OPTIONS", options)
    relay = Firewall(stack, daemon.address)
    events = iter(majorityd.connect(relay.address).kv.watch("forgotten watch"))
    assert next(events).value is None
    relay.forget()
    client.kv.set("forgotten watch", 1)
    assert next(events).value == b"1"


@pytest.mark.parametrize("domain", [None, "proxy.example"])
def test_errors_without_a_reason_leave_the_outcome_unknown(domain: str | None) -> None:
    for code in range(1, 17):
        status = error_pb2.Status(code=code)
        if domain:
            info = error_pb2.ErrorInfo(domain=domain, reason="FENCED").SerializeToString()
            status.details.add(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info)
        error = from_status(status)
        assert isinstance(error, majorityd.OutcomeUnknown)
        assert isinstance(error, majorityd.AccessDenied) == (code in (7, 16))


def test_invalid_rank_and_unknown_method_are_final(client: majorityd.Client) -> None:
    request = lock_pb2.AcquireRequest(name="rank", rank=2**53)
    with pytest.raises(majorityd.InvalidArgument) as invalid:
        run(client._daemons.call("LockService/Acquire", request, lock_pb2.AcquireResponse, timeout=math.inf))
    assert invalid.value.reason == "INVALID_RANK"
    with pytest.raises(majorityd.Error) as unknown:
        run(client._daemons.call("LockService/Unknown", request, lock_pb2.AcquireResponse, timeout=math.inf))
    assert (type(unknown.value), unknown.value.reason) == (majorityd.Error, "NOT_SUPPORTED")


def test_lock_survives_new_daemons_behind_a_name(
    stack: contextlib.ExitStack, daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Relays at other addresses stand for the daemons. Before the last, the name has no address for some lookups."""
    names, relay = NameServer(stack), Wire(stack, daemon.address)
    names.address, port = "127.0.0.1", int(relay.address.rpartition(":")[2])
    client = majorityd.connect(daemon.address, timeout=LIMIT)
    target = f"dns://127.0.0.1:{names.port}/daemons.majorityd.test.:{port}"
    client._daemons._endpoints = [Endpoint("the name", "daemons.localhost")]
    # The clients of other tests may still run.
    usual = _endpoints.target
    monkeypatch.setattr(_connection, "target", lambda it: target if it.url == "the name" else usual(it))
    with client.lock("name", ttl=25) as lock:
        for host, refusals in (("127.0.0.2", 0), ("127.0.0.3", 0), ("127.0.0.4", 8)):
            relay, old = Wire(stack, daemon.address, host, port), relay
            names.address = None if refusals else host
            old.close()
            while names.refusals < refusals:
                with pytest.raises(majorityd.Unavailable):
                    run(client._daemons.call("KvService/Get", kv_pb2.GetRequest(), kv_pb2.GetResponse, timeout=0.2))
            names.address = host
            client.kv.get("name")
            assert relay.connections
        lock.check()


def test_unix_socket(stack: contextlib.ExitStack, tmp_path: Path) -> None:
    Daemon(stack, None, f"grpc.unix_socket={tmp_path}/socket")
    assert majorityd.connect(f"unix://{tmp_path}/socket").kv.increment("a") == 1


def test_tls_and_token(stack: contextlib.ExitStack, tmp_path: Path) -> None:
    certificate, key, access = tmp_path / "tls.crt", tmp_path / "tls.key", tmp_path / "access.toml"
    names = ["-subj", "/CN=majorityd", "-addext", "subjectAltName=DNS:lock.example"]
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    subprocess.run([*new, *names, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    digest = hashlib.sha256(b"secret").hexdigest()
    grants = '[{ services = ["keys"], prefixes = ["mine/"], rights = ["read", "use"] }]'
    access.write_text(f'[[identity]]\nname = "me"\ntoken_sha256 = ["{digest}"]\ngrants = {grants}\n')
    settings = [f"grpc.tls.cert_file={certificate}", f"grpc.tls.key_file={key}", f"access.file={access}"]
    url = f"https://{Daemon(stack, None, *settings).address}"

    client = majorityd.connect(url, ca=certificate, server_name="lock.example", token=lambda: "secret\n")
    assert client.kv.increment("mine/a") == 1
    with pytest.raises(majorityd.AccessDenied) as denied:
        client.kv.get("other")
    assert denied.value.reason == "ACCESS_DENIED"
    stranger = majorityd.connect(url, ca=certificate.read_bytes(), server_name="lock.example", token="wrong")
    with pytest.raises(majorityd.AccessDenied) as unknown:
        stranger.lock("mine/a").__enter__()
    assert unknown.value.reason == "UNKNOWN_CREDENTIALS"
    assert "wrong" not in str(unknown.value) + repr(stranger.__dict__)


@pytest.mark.parametrize("session", [False, True])
def test_change_of_token_costs_no_lease(stack: contextlib.ExitStack, tmp_path: Path, session: bool) -> None:
    def allow(*tokens: str) -> None:
        hashes = [hashlib.sha256(token.encode()).hexdigest() for token in tokens]
        grants = '[{ services = ["locks", "queues"], prefixes = [""], rights = ["read", "use"] }]'
        access.write_text(f'[[identity]]\nname = "me"\ntoken_sha256 = {hashes}\ngrants = {grants}\n')

    def is_refused(token: str) -> bool:
        try:
            majorityd.connect(daemon.address, token=token).queue("other").put(b"")
        except majorityd.AccessDenied:
            return True
        return False

    access, token, seen = tmp_path / "access.toml", "old", []
    allow("old", "new")
    daemon = Daemon(stack, None, f"access.file={access}")
    client = majorityd.connect(daemon.address, token=lambda: token, session=session)
    with client.lock("report") as lock, contextlib.ExitStack() as working:
        start(working, client.worker("mail")(lambda item: seen.append(item.data)))
        client.queue("mail").put(b"before")
        until(lambda: seen)
        token = "new"
        allow("new")
        until(lambda: is_refused("old"))
        client.queue("mail").put(b"after")
        until(lambda: b"after" in seen)
        lock.check()
    with client.lock("report", wait=0):
        allow("third")
        until(lambda: is_refused("new"))
        with pytest.raises(majorityd.AccessDenied):
            client.queue("mail").put(b"refused")


def test_key_in_place_of_its_path_is_not_printed() -> None:
    with pytest.raises(ValueError, match="path of a file") as refused:
        majorityd.connect("https://localhost:1", cert=b"", key="-----BEGIN PRIVATE KEY-----\nsecret").kv.get("a")
    assert "secret" not in str(refused.value)
