"""A lease ends when its release, ack or nack is sent, unless that call was certainly not applied.

No later answer makes it valid again. This is the first guarantee of docs/guarantees.md.
"""

import contextlib

import pytest
from proxies import script

import majorityd
from majorityd._loop import run


def test_ended_leases_stay_invalid_after_a_loss(nodes, daemons):
    alice = majorityd.connect(*(daemon.address for daemon in daemons))
    bob = majorityd.connect(daemons[1].address)
    alice.queue("a").put("x")
    lock, [item] = alice.lock("a").acquire(), alice.queue("a").reserve()
    for node in nodes:
        node.call("SAVE")
    # The daemon that has granted the leases does not see them end.
    alice._daemons._turn = 1
    lock.release()
    item.nack(delay=0)
    alice._daemons._turn = 0
    [successor] = bob.queue("a").reserve(wait=10, ttl=300)
    for node in nodes:
        node.kill()
    for node in nodes:
        node.restart()
    daemons[0].wait_for_log("the cluster was recovered")
    for lease, extend in (lock, lambda: run(lock._extend(5))), (item, item.extend):
        # The daemon may extend the lease, and usually does.
        with contextlib.suppress(majorityd.Error):
            extend()
        with pytest.raises(majorityd.LockLost):
            lease.check()
    successor.check()


@pytest.mark.parametrize("end", ["ack", "nack"])
@pytest.mark.parametrize("is_unknown", [False, True])
def test_extend_revives_a_lease_only_after_a_certain_refusal(end, is_unknown, client, monkeypatch, request):
    queue = client.queue(request.node.name)
    queue.put("x")
    [item] = queue.reserve(ttl=300)
    script(monkeypatch, *[majorityd.OutcomeUnknown("no answer")] * is_unknown, majorityd.AccessDenied("refused"))
    with pytest.raises(majorityd.AccessDenied):
        getattr(item, end)()
    monkeypatch.undo()
    item.extend()
    with pytest.raises(majorityd.LockLost) if is_unknown else contextlib.nullcontext():
        item.check()
