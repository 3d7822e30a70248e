"""Fixtures for pytest, which loads this at every start. So it is outside of `majorityd`, and imports that late.

PYTEST_DONT_REWRITE
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    import majorityd
    from majorityd.testing import DevDaemon

# Whether pytest is importing modules. These may call `connect()` before any daemon exists.
is_collecting = False


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests() -> None:
    global is_collecting
    is_collecting = True


def pytest_collection_finish() -> None:
    global is_collecting
    is_collecting = False


@pytest.fixture(autouse=True)
def _majorityd_first(request: pytest.FixtureRequest) -> None:
    """The other fixtures of a test, such as one that empties queues, must reach its daemon, too."""
    if "majorityd_daemon" in request.fixturenames:
        request.getfixturevalue("majorityd_daemon")


@pytest.fixture
def majorityd_daemon() -> Iterator[DevDaemon]:
    """A real daemon without data. During the test, all clients from a `connect()` without endpoints use it."""
    from _majorityd_shared.environment import ENDPOINT, TLS, TOKEN, TOKEN_FILE
    from majorityd._client import redirected
    from majorityd.testing import DevDaemon

    # No call can empty a used one: it would still know the ids of done items, and keep locks for their `lost_delay`.
    # With the test's `monkeypatch`, its `undo` would bring back the developer's daemon.
    with contextlib.closing(DevDaemon()) as daemon, pytest.MonkeyPatch.context() as patch, redirected(daemon.endpoint):
        patch.setenv(ENDPOINT, daemon.endpoint)
        for name in (TOKEN, TOKEN_FILE, *TLS.values()):
            patch.delenv(name, raising=False)
        yield daemon


@pytest.fixture
def majorityd_client(majorityd_daemon: DevDaemon) -> Iterator[majorityd.Client]:
    """A client of `majorityd_daemon`."""
    import majorityd

    with contextlib.closing(majorityd.connect(majorityd_daemon.endpoint)) as client:
        yield client


@pytest.fixture
def majorityd_aio_client(majorityd_daemon: DevDaemon) -> Iterator[majorityd.aio.Client]:
    """A client of `majorityd_daemon` for asyncio. It works on any event loop of asyncio, but not with trio."""
    import majorityd

    with contextlib.closing(majorityd.aio.connect(majorityd_daemon.endpoint)) as client:
        yield client
