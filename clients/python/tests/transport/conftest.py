import pytest
from rig import Proxy, Site


@pytest.fixture
def site(stack, daemon):
    return Site(stack, [daemon.address])


@pytest.fixture
def proxy(stack, daemon):
    return Proxy(stack, daemon.address)
