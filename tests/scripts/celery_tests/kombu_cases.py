"""Applies kombu's tests to the transport. suites.py copies this file beside them."""

import os
import socket
import uuid

import kombu
import pytest
from t.integration import common

TRANSPORT = "majorityd_celery:Transport"


@pytest.fixture
def connection():
    options = {"prefix": f"{uuid.uuid4()}/"}
    with kombu.Connection(os.environ["TEST_BROKER"], transport=TRANSPORT, transport_options=options) as connection:
        yield connection


@pytest.fixture
def invalid_connection():
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        yield kombu.Connection(f"majorityd://127.0.0.1:{deaf.getsockname()[1]}", transport=TRANSPORT)


# BaseFailover expects kombu to go through the URLs, but the transport does that by itself.
# "desc" is the order of Redis: lower numbers come first.
for name, cases in vars(common).items():
    if name.startswith("Bas") and name != "BaseFailover":
        globals()[f"Test{name}"] = type(f"Test{name}", (cases,), {"PRIORITY_ORDER": "desc"})
