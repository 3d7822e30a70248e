"""The known faults of docs/guarantees.md. Each test states the right behaviour, and loses its mark with the repair."""

import pytest
from servers import Daemon

import majorityd
from majorityd._loop import run
from majorityd._proto import lock_pb2

# Not strict: on a busy machine, a pause or an expiry can hide the fault.
pytestmark = pytest.mark.xfail(reason="a known fault")


def test_released_lease_stays_void_after_a_loss(nodes, stack):
    daemons = [Daemon(stack, [node.address for node in nodes]) for _ in range(2)]
    for daemon in daemons:
        daemon.wait_until_healthy()
    first, second = (majorityd.connect(daemon.address) for daemon in daemons)

    def call(client, method, **fields):
        request, reply = getattr(lock_pb2, f"{method}Request"), getattr(lock_pb2, f"{method}Response")
        return run(client._daemons.call(f"LockService/{method}", request(name="a", **fields), reply))

    lease_id = call(first, "Acquire", owner="alice").lease.lease_id
    for node in nodes:
        node.call("SAVE")
    call(second, "Release", lease_id=lease_id)
    assert call(second, "Acquire", owner="bob").HasField("lease")
    for node in nodes:
        node.kill()
    for node in nodes:
        node.restart()
    daemons[0].wait_for_log("the cluster was recovered")
    with pytest.raises(majorityd.Error):
        call(first, "Extend", lease_id=lease_id)
