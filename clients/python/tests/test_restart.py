"""Restarts of servers and daemons."""

import os
import signal
import threading
import time

from harness import Process
from harness.servers import Relay
from servers import BINARY, Daemon, Redis, start, until

import majorityd


def test_holders_reclaim_their_leases(stack):
    nodes = [Redis(stack, "--appendonly", "yes") for _ in range(3)]
    daemon = Daemon(stack, [node.address for node in nodes])
    daemon.wait_until_healthy()
    client, items, finish = majorityd.connect(daemon.address, session=True), [], threading.Event()
    for queue in "shell", "python":
        client.queue(queue).put(b"", id="job")
    job = ["--", "sh", "-c", "echo begun >&2; exec sleep 1000"]
    commands = [
        Process(stack, BINARY, *words, f"--endpoint={daemon.endpoint}", *job)
        for words in (["lock", "a"], ["elect", "b"], ["queue", "work", "shell"])
    ]
    for command in commands:
        stack.callback(command.kill)
        command.wait_for_log("begun")
    start(stack, client.worker("python")(lambda item: (items.append(item), finish.wait())))
    stack.callback(finish.set)
    with client.lock("c") as one, client.lock("d", "e") as both:
        until(lambda: items)
        # Until a report names the servers, a recovery can't tell them from copies, and waits for `ttl_max`.
        reports = set()
        until(lambda: reports.update(nodes[0].call("GET", "{majorityd}:seen")) or len(reports) >= 3)
        daemon.stop()
        for node in nodes:
            node.restart()
        daemon.restart()
        # The wait is as long as the leases.
        daemon.command("status", "--wait", "100s")
        for lease in one, both, *items:
            lease.check()
    assert "recovered" in daemon.command("status")
    for command in commands:
        assert command.exit_code() is None
        assert "is lost" not in command.log()
    assert [client.queue(queue).item("job").attempts for queue in ("shell", "python")] == [1, 1]


def test_new_daemon_connects_to_a_distant_server(stack):
    nodes = [Redis(stack).address, Redis(stack).address, Relay(stack, Redis(stack, tcp=True).address, 0.4).address]
    Daemon(stack, nodes).wait_until_healthy()


def test_daemon_does_not_linger_after_ctrl_c(stack):
    daemon = Daemon(stack, [Redis(stack).address])
    daemon.wait_until_healthy()
    with majorityd.connect(daemon.address) as client:
        client.lock("overdue", ttl=8).acquire()
    daemon.stop()
    time.sleep(10)
    daemon.restart()
    daemon.wait_until_healthy()
    Process(stack, BINARY, "lock", "overdue", f"--endpoint={daemon.endpoint}", "--", "true").wait()
    os.kill(daemon.pid, signal.SIGINT)
    assert daemon.wait() == 0 and "staying for" not in daemon.log()
