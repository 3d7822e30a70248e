"""The known faults of docs/guarantees.md. Each test states the right behaviour, and loses its mark with the repair."""

import contextlib
import threading
import time

import pytest
from servers import LIMIT, Daemon, Relay, start, until

import majorityd
from majorityd._loop import run
from majorityd._proto import lock_pb2

# Not strict: on a busy machine, a pause or an expiry can hide the fault.
pytestmark = pytest.mark.xfail(reason="a known fault")


class LateRelay(Relay):
    """Holds back an item with the payload `overdue`, and all that follows in both directions."""

    def __init__(self, stack, daemon):
        self.has_item, self.may_go = threading.Event(), threading.Event()
        stack.callback(self.may_go.set)
        super().__init__(stack, daemon)

    def _pass_on(self, source, target, forgotten):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if b"overdue" in data:
                    self.has_item.set()
                if self.has_item.is_set():
                    self.may_go.wait()
                if self.has_item.is_set() and b"overdue" not in data:
                    # The news of the lost lease is later still.
                    time.sleep(0.3)
                target.sendall(data)


def test_late_item_does_not_start_after_its_ack(client, daemon, stack):
    relay, queue, begun = LateRelay(stack, daemon), client.queue("q"), []
    queue.put("overdue")
    start(stack, majorityd.connect(relay.address).worker("q", ttl=2)(lambda item: begun.append(item.text)))
    assert relay.has_item.wait(LIMIT)
    queue.reserve(wait=LIMIT)[0].ack()
    relay.may_go.set()
    queue.put("next")
    until(lambda: "next" in begun)
    assert "overdue" not in begun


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
