"""A plugin for Celery's tests. Their application sets no `broker_transport`, so the import has to name the scheme."""

import majorityd_celery  # noqa: F401
import pytest
from celery.contrib.testing.manager import Manager


def pytest_collection_modifyitems(items):
    """One test allows itself 20 s, but needs more with any broker."""
    for item in items:
        item.add_marker(pytest.mark.timeout(120), append=False)


@pytest.fixture(autouse=True)
def hurry(request, monkeypatch):
    """The wait for an idle worker takes seconds after each test. Tests of inspection and of stamps depend on it."""
    if request.path.name == "test_canvas.py" and "stamp" not in request.node.name:
        monkeypatch.setattr(Manager, "wait_until_idle", lambda _: None)
