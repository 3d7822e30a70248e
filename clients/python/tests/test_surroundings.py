"""What users' programs do around the client: they block loops, copy objects, freeze the time and edit notebooks."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import os
import pickle
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import freezegun
import pytest
import time_machine
from servers import LIMIT, Daemon

import majorityd
from majorityd import _daemons, testing


def test_block_that_outlasts_its_lease_is_told(daemon: Daemon) -> None:
    async def main() -> None:
        async with majorityd.aio.connect(daemon.address).lock("blocked loop", ttl=1):
            time.sleep(1.1)

    with pytest.raises(majorityd.LockLost):
        asyncio.run(main())


def test_check_ends_only_the_term(daemon: Daemon) -> None:
    async def main() -> bool:
        async with contextlib.aclosing(majorityd.aio.connect(daemon.address).lead("blocked term", ttl=1)) as terms:
            async with await anext(terms) as term:
                time.sleep(1.1)
                term.check()
                return False
            return True

    assert asyncio.run(main())


def test_environment_stays_as_it_is(daemon: Daemon) -> None:
    program = """
import os, sys
before = dict(os.environ)
import majorityd
assert dict(os.environ) == before
majorityd.connect(sys.argv[1]).kv.get("a")
assert dict(os.environ) == before
"""
    env = {name: value for name, value in os.environ.items() if not name.startswith("GRPC_")}
    subprocess.run([sys.executable, "-c", program, daemon.address], check=True, timeout=LIMIT, env=env)


def test_loops_in_threads_share_a_client(daemons: list[Daemon], monkeypatch: pytest.MonkeyPatch) -> None:
    client, call = majorityd.aio.connect(*(it.address for it in daemons), timeout=LIMIT), _daemons.Daemon._call
    failures = []

    async def first_daemon_hangs(self: Any, *rest: Any) -> Any:
        if self.place == daemons[0].address:
            await asyncio.sleep(0.1)
            failures.append(self)
            raise majorityd.Unavailable("it hangs")
        return await call(self, *rest)

    monkeypatch.setattr(_daemons.Daemon, "_call", first_daemon_hangs)
    with ThreadPoolExecutor(8) as threads:
        sums = threads.map(lambda _: asyncio.run(client.kv.increment("views")), range(40))
        assert sorted(sums) == list(range(1, 41))
    assert len(failures) <= 8


@pytest.mark.parametrize("date", ["2020-01-01", "2090-01-01"])
@pytest.mark.parametrize("travel", [freezegun.freeze_time, lambda date: time_machine.travel(date, tick=False)])
def test_calls_work_at_another_date(client: majorityd.Client, travel: Any, date: str) -> None:
    with travel(date), client.lock("travelling", ttl=30):
        client.kv.set("day", date)
        with pytest.raises(TimeoutError):
            list(client.kv.watch("day", timeout=0.1))


def test_asyncio_works_with_frozen_time(daemon: Daemon) -> None:
    with freezegun.freeze_time("2020-01-01", real_asyncio=True):
        asyncio.run(majorityd.aio.connect(daemon.address).kv.set("day", "frozen"))


class Later(majorityd.Retry):
    def __init__(self) -> None:
        super().__init__(60, "later", without_attempt=True)


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda it: pickle.loads(pickle.dumps(it))])
def test_copies_are_whole(client: majorityd.Client, duplicate: Any) -> None:
    queue = client.queue("copied")
    id = queue.put("x")
    client.kv.set("copied", "x")
    with pytest.raises(majorityd.InvalidArgument) as refused:
        queue.put("x", delay=400 * 86_400)
    values = [id, queue.item(id), queue.counts(), client.kv.entry("copied"), majorityd.NewItem("x")]
    for original in [*values, refused.value, majorityd.Retry(5, "busy"), Later()]:
        twin = duplicate(original)
        assert (type(twin), str(twin), vars(twin)) == (type(original), str(original), vars(original))
    client.worker("copied")(lambda item: None)
    duplicate(client).close()
    assert duplicate(client).kv.get("copied") == duplicate(client.kv).get("copied") == b"x"
    assert duplicate(queue).item(id).id == id


@majorityd.connect("localhost:1").worker("by name")
def by_name(item: majorityd.Item) -> None: ...


def test_process_pools_get_workers_but_no_leases(client: majorityd.Client) -> None:
    assert pickle.loads(pickle.dumps(by_name)) is by_name
    for lease in (client.lock("pickled"), testing.item("x")):
        with pytest.raises(TypeError, match="would not notice"):
            pickle.dumps(lease)
    assert copy.copy(testing.item("x")).text == "x"


def test_edited_cell_replaces_its_worker(client: majorityd.Client) -> None:
    cell, names = "@client.worker('mail')\ndef work(item): ...\n", {"client": client, "__name__": "__main__"}
    for file in ("cell-1", "cell-1", "cell-2"):
        exec(compile(cell, file, "exec"), names)
    assert client._workers == [names["work"]]
    exec(compile(cell * 2 + "for _ in 'ab': client.worker('mail')(lambda item: None)", "program", "exec"), names)
    assert len(client._workers) == 4


def test_item_is_no_fence(client: majorityd.Client) -> None:
    with pytest.raises(TypeError, match="item.then.set"):
        client.kv.set("a", "b", fence=testing.item("x"))  # type: ignore[arg-type]
