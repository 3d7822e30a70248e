from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest
from servers import Daemon, Redis

import majorityd


@pytest.fixture(scope="module")
def daemon() -> Iterator[Daemon]:
    """A daemon that the tests of one file share. Each uses names of its own."""
    with contextlib.ExitStack() as stack:
        yield Daemon(stack)


@pytest.fixture
def client(daemon: Daemon) -> majorityd.Client:
    return majorityd.connect(daemon.address)


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def nodes(stack: contextlib.ExitStack) -> list[Redis]:
    return [Redis(stack) for _ in range(3)]


@pytest.fixture
def daemons(stack: contextlib.ExitStack, nodes: list[Redis]) -> list[Daemon]:
    """Two daemons on the same three redis-servers."""
    daemons = [Daemon(stack, [node.address for node in nodes]) for _ in range(2)]
    for daemon in daemons:
        daemon.wait_until_healthy()
    return daemons
