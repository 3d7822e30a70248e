from __future__ import annotations

import contextlib
import threading

import pytest
from servers import LIMIT, Daemon, acquire_again, force_release, until, waiters

import majorityd


def test_block_holds_the_lock_and_releases_it(client: majorityd.Client) -> None:
    with client.lock("block") as first:
        first.check()
        with pytest.raises(majorityd.NotAcquired, match="lock .block. is held by .* for another") as held:
            client.lock("block").__enter__()
        assert held.value.metadata["lock"] == "block"
    with client.lock("block") as second:
        assert second.token > first.token
        with pytest.raises(majorityd.LockLost):
            first.check()


def test_exception_releases_the_lock(client: majorityd.Client) -> None:
    with pytest.raises(ZeroDivisionError), client.lock("exception"):
        print(1 / 0)
    with client.lock("exception"):
        pass


def test_object_is_reusable_but_not_at_the_same_time(client: majorityd.Client) -> None:
    lock = client.lock("reused")
    with lock:
        with pytest.raises(RuntimeError, match="in use"):
            lock.__enter__()
        with pytest.raises(majorityd.NotAcquired):
            client.lock("reused").__enter__()
    with lock:
        lock.check()


def test_waiter_gets_the_lock(client: majorityd.Client) -> None:
    tokens = []

    def wait() -> None:
        with client.lock("waiter", wait=LIMIT) as lock:
            tokens.append(lock.token)

    with client.lock("waiter") as first:
        thread = threading.Thread(target=wait)
        thread.start()
        until(lambda: waiters(client, "waiter"))
        assert not tokens
    thread.join(LIMIT)
    assert tokens[0] > first.token


def test_lock_outlives_its_ttl(client: majorityd.Client) -> None:
    with client.lock("long", ttl=1) as lock:
        end = lock._until
        until(lambda: lock._until > end + 1)
        lock.check()


def test_lock_outlasts_a_late_call_of_its_own(client: majorityd.Client) -> None:
    with client.lock("late", ttl=300) as lock:
        end = lock._until
        acquire_again(client, lock)
        until(lambda: lock._until > end or lock.lost.is_set())
        lock.check()


def test_forced_release_is_reported(client: majorityd.Client) -> None:
    def block() -> None:
        with client.lock("forced", ttl=300) as lock:
            force_release(client, lock)
            assert lock.lost.wait(LIMIT)
            with pytest.raises(majorityd.LockLost):
                lock.check()

    with pytest.raises(majorityd.LockLost, match="operator"):
        block()


def test_lock_without_daemons_is_lost_when_its_lease_expires(stack: contextlib.ExitStack) -> None:
    daemon = Daemon(stack)

    def block() -> None:
        with majorityd.connect(daemon.address).lock("silent", ttl=1) as lock:
            daemon.hang()
            assert lock.lost.wait(LIMIT)
            daemon.resume()

    with pytest.raises(majorityd.LockLost, match="has ended"):
        block()


def test_semaphore_admits_as_many_as_its_limit(client: majorityd.Client) -> None:
    with client.semaphore("gpu", limit=2), client.semaphore("gpu", limit=2):
        with pytest.raises(majorityd.NotAcquired, match="held by 2 clients"):
            client.semaphore("gpu", limit=2).__enter__()
        with pytest.raises(majorityd.Error) as mismatch:
            client.semaphore("gpu", limit=3).__enter__()
        assert mismatch.value.reason == "LIMIT_MISMATCH"


def test_readers_share_a_lock(client: majorityd.Client) -> None:
    with client.lock("config", shared=True), client.lock("config", shared=True), pytest.raises(majorityd.NotAcquired):
        client.lock("config").__enter__()


def test_several_locks_are_acquired_together(client: majorityd.Client) -> None:
    with client.lock("bob", "alice") as both:
        assert both.tokens.keys() == {"alice", "bob"}
        assert both.token == both.tokens["bob"]
        with pytest.raises(majorityd.NotAcquired, match="alice"):
            client.lock("carol", "alice").__enter__()
    with client.lock("carol", "alice", ttl=1) as others:
        end = others._until
        until(lambda: others._until > end)


def test_min_hold_keeps_others_out_after_the_block(client: majorityd.Client) -> None:
    with client.lock("nightly", min_hold=600):
        pass
    with pytest.raises(majorityd.NotAcquired, match="stays reserved"):
        client.lock("nightly").__enter__()


def test_lead_yields_terms_until_break(client: majorityd.Client) -> None:
    tokens = []
    for term in client.lead("leader"):
        with pytest.raises(majorityd.NotAcquired):
            client.lock("leader").__enter__()
        tokens.append(term.token)
        if len(tokens) == 3:
            break
    assert tokens == sorted(set(tokens))
    with client.lock("leader"):
        pass


def test_loop_goes_on_after_a_lost_term(client: majorityd.Client) -> None:
    terms = 0
    for term in client.lead("deposed"):
        terms += 1
        if terms == 2:
            break
        with term:
            force_release(client, term)
            assert term.lost.wait(LIMIT)
            term.check()
            pytest.fail("check did not raise")


def test_secrets_are_not_shown(client: majorityd.Client) -> None:
    with client.lock("secret") as lock:
        assert lock._lease_id
        assert lock._lease_id not in repr(lock) + str(lock) + repr(client)
