"""Fixtures for pytest, which loads this at every start. So it is outside of `majorityd`, and imports that late."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    import majorityd
    from majorityd.testing import DevDaemon


@pytest.fixture
def majorityd_daemon(monkeypatch: pytest.MonkeyPatch) -> Iterator[DevDaemon]:
    """A real daemon without data. MAJORITYD_ENDPOINT names it during the test."""
    from majorityd.testing import DevDaemon

    # No call can empty a used one: it would still know the ids of done items, and keep locks for their `lost_delay`.
    with contextlib.closing(DevDaemon()) as daemon:
        monkeypatch.setenv("MAJORITYD_ENDPOINT", daemon.endpoint)
        yield daemon


@pytest.fixture
def majorityd_client(majorityd_daemon: DevDaemon) -> Iterator[majorityd.Client]:
    """A client of `majorityd_daemon`."""
    import majorityd

    with contextlib.closing(majorityd.connect(majorityd_daemon.endpoint)) as client:
        yield client


@pytest.fixture
def majorityd_aio_client(majorityd_daemon: DevDaemon) -> Iterator[majorityd.aio.Client]:
    """A client of `majorityd_daemon` for asyncio. It works on any event loop, so with any plugin for async tests."""
    import majorityd

    with contextlib.closing(majorityd.aio.connect(majorityd_daemon.endpoint)) as client:
        yield client
