"""Mistakes that are easy to make, and must not go unnoticed."""

import asyncio
import gc
from concurrent.futures import ThreadPoolExecutor

import pytest
from servers import LIMIT, until
from test_renewal import certify

import majorityd
from majorityd._loop import run


def test_redrive_of_an_empty_list_does_nothing(client):
    queue = client.queue("declined")
    queue.put_many([""] * 3)
    for item in queue.reserve(3):
        item.nack("declined", dead=True, details="by the bank")
    assert (queue.redrive([]), queue.item(item.id).details) == (0, "by the bank")
    assert queue.redrive(it.id for it in queue.dead() if it.id == item.id) == 1
    with pytest.raises(TypeError, match="all=True"):
        queue.redrive()
    assert queue.redrive(all=True) == 2


def test_redrive_takes_any_number_of_ids(client):
    queue = client.queue("many-declined")
    first, last = queue.put_many([""] * 2)
    for item in queue.reserve(2):
        item.nack("declined", dead=True)
    with pytest.raises(majorityd.NotFound, match="2 of 1002"):
        queue.redrive([first, *map(str, range(1_000)), last])
    assert queue.counts().ready == 2


def test_forgotten_lock_warns_and_stays_held(daemon, caplog):
    with majorityd.connect(daemon.address) as client:
        client.lock("remembered").acquire().release()
        client.lock("forgotten").acquire()
        until(lambda: gc.collect() >= 0 and "nothing refers to lock 'forgotten'" in caplog.text)
        assert len(set(client.holders("forgotten"))) == 1 and "remembered" not in caplog.text


def test_block_releases_what_its_thread_or_task_has_acquired(client, daemon):
    async def main():
        async with await majorityd.aio.connect(daemon.address).lock("combined").acquire() as lock:
            lock.check()
        async with await asyncio.wait_for(lock.acquire(), LIMIT):
            lock.check()
        assert client.holders("combined") == []

    lock = client.lock("combined").acquire()
    with ThreadPoolExecutor() as threads, pytest.raises(RuntimeError, match="in use"):
        threads.submit(lock.__enter__).result()
    with lock:
        lock.check()
    asyncio.run(main())


def test_reserved_item_shows_its_expiry(client):
    client.queue("expires").put("")
    [item] = client.queue("expires").reserve(ttl=1)
    assert item.lost.wait(LIMIT)
    until(lambda: item.extend() or not item.lost.is_set())


def test_credentials_come_from_the_variables(monkeypatch, tmp_path, caplog):
    file = tmp_path / "token"
    file.write_text("first")
    certify(tmp_path, "ca")
    for name, value in {"ENDPOINT": "127.0.0.1:1", "TOKEN_FILE": file, "TLS_CA": tmp_path / "ca.crt"}.items():
        monkeypatch.setenv(f"MAJORITYD_{name}", str(value))
    security = majorityd.connect()._daemons.security
    assert security.ca is None and "ignoring MAJORITYD_TLS_CA" in caplog.text
    for text, token in ("", "first"), ("\ufeffsecond\r\n", "second"):
        file.write_text(text)
        assert run(security.metadata()) == (("authorization", f"Bearer {token}"),)
    assert majorityd.connect("127.0.0.1:1")._daemons.security.token is None
    monkeypatch.setenv("MAJORITYD_ENDPOINT", "https://daemon.invalid")
    assert majorityd.connect()._daemons.security.ca == str(tmp_path / "ca.crt")
    monkeypatch.setenv("MAJORITYD_ENDPOINT", "daemon.invalid")
    assert majorityd.connect()._daemons.security.token is None and "ignoring MAJORITYD_TOKEN_FILE" in caplog.text


@pytest.mark.parametrize("broken", ["CA", "CERT"])
def test_unusable_tls_variable_does_not_widen_the_trust(broken, monkeypatch, tmp_path):
    certify(tmp_path, "ca")
    monkeypatch.setenv("MAJORITYD_ENDPOINT", "https://127.0.0.1:1")
    monkeypatch.setenv("MAJORITYD_TLS_CA", str(tmp_path / "ca.crt"))
    monkeypatch.setenv(f"MAJORITYD_TLS_{broken}", str(tmp_path / "missing"))
    with pytest.raises(ValueError, match=f"MAJORITYD_TLS_{broken}"):
        majorityd.connect()
