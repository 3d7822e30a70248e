"""Starts and controls real servers, for the tests, the benchmarks and the scripts in deploy/.

A script puts tests/harness/python on `sys.path`, and imports from here. These modules need only the standard library:

    script      arguments, failures and waiting
    tools       Python and Debian packages, and the generated API
    builds      today's daemon and released versions
    processes   any process, with its log; free ports
    servers     Redis servers, daemons and clusters
    checklist   a cluster for production, as the manual sets it up
    verify      `majorityd verify`, as the clients and the judge of a script
    relay       the program that delays the replies of a server
    wire        connections that a test can hold back, drop or cut

`workload` stores data that must not change. Call `tools.use_client()` before you import it.
"""

from harness.processes import Process, free_ports, temporary_folder
from harness.script import PATIENCE, ROOT, Failure, expect, until
from harness.servers import Cluster, Daemon, Redis
from harness.verify import Verify

__all__ = [
    "PATIENCE",
    "ROOT",
    "Cluster",
    "Daemon",
    "Failure",
    "Process",
    "Redis",
    "Verify",
    "expect",
    "free_ports",
    "temporary_folder",
    "until",
]
