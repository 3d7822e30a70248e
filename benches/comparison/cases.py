"""The workloads."""

from dataclasses import dataclass
from typing import Literal

# So many names that no caller uses one twice.
NEW = 10**12
# The other systems that don't sync each write. Redis is set to the same, or to the nearest that it has.
APPENDFSYNC = {"nats-3": "everysec", "rslock": "off", "echo": "off"}


@dataclass(frozen=True)
class Case:
    """A workload, and the system that majorityd is compared with."""

    title: str
    # The arguments of `majorityd bench`. The first word is the other system's operation, too.
    operation: str
    other: str | None
    callers: int = 64
    names: int = 64
    daemons: int = 1
    # Added to each round trip between two processes.
    delay_ms: int = 0
    # The daemon is beside its callers, so the delay does not apply between them.
    has_sidecar: bool = False
    # What happens to one Redis server, or to etcd's leader.
    fault: Literal["kill", "freeze"] | None = None
    # Operations per second of all callers together. Such a case compares latencies.
    rate: int | None = None
    payload_bytes: int = 100
    # The minimum warm-up of both systems, in seconds. One turn of all callers can take longer than the usual one.
    warm_up: float = 0

    @property
    def is_on_queues(self) -> bool:
        return self.operation.startswith(("queue", "consume", "jobs", "drain"))

    @property
    def has_backlog(self) -> bool:
        """Such a case is measured before garbage collection begins, because the backlog would be gone by then."""
        return self.operation == "drain"

    @property
    def leaves_garbage(self) -> bool:
        """Whether majorityd removes enough records, ten seconds later, to slow down the callers."""
        if self.has_backlog:
            return False
        return self.is_on_queues or (self.operation.startswith("locks") and self.names == NEW and self.callers > 1)


JOBS = "put to delivery, 4 + 4 daemons, 500 a second"

CASES = {
    "new-locks": Case("lock pair, a new name each time", "locks", "etcd", names=NEW),
    "new-locks-one": Case("lock pair, new names, one caller", "locks", "etcd", callers=1, names=NEW),
    "new-locks-daemons": Case("lock pair, new names, eight daemons", "locks", "etcd", names=NEW, daemons=8),
    "new-locks-far": Case("lock pair, new names, 2 ms apart", "locks", "etcd", names=NEW, delay_ms=2),
    "new-locks-far-one": Case("lock pair, new names, 2 ms apart, one caller", "locks", "etcd", 1, NEW, delay_ms=2),
    "sidecar": Case(
        "lock pair, new names, 2 ms apart, one sidecar", "locks", "etcd", 1, NEW, delay_ms=2, has_sidecar=True
    ),
    "modest": Case("lock pair, new names, 300 a second", "locks", "etcd", names=NEW, rate=300),
    "new-keys": Case("set, a new key each time", "set", "etcd", names=NEW),
    "locks": Case("lock pair, a name for each caller", "locks", "etcd"),
    "locks-session": Case("lock pair in sessions, a name for each caller", "locks --session", "etcd"),
    "one-caller": Case("lock pair, one name, one caller", "locks", "etcd", callers=1, names=1),
    "one-name": Case("lock pair, one name for all", "locks", "etcd", names=1),
    "one-name-8": Case("lock pair, one name, 8 daemons", "locks", "etcd", names=1, daemons=8),
    "one-name-32": Case("lock pair, one name, 32 daemons", "locks", "etcd", names=1, daemons=32),
    "one-name-far": Case(
        "lock pair, one name, 32 sidecars, 10 ms apart", "locks", "etcd", 32, 1, 32, 10, has_sidecar=True, warm_up=5
    ),
    "one-name-1000": Case("lock pair, one name for 1,000 callers", "locks", None, callers=1000, names=1),
    "redlock": Case("lock pair without a disk, a name for each caller", "locks", "rslock"),
    "advisory": Case("lock pair, a name for each caller", "locks", "postgres"),
    "set": Case("set, a key for each caller", "set", "etcd"),
    "get": Case("get, a key for each caller", "get", "etcd"),
    "queue": Case("put + reserve + ack", "queue", "nats-3", names=1),
    "queue-session": Case("put + reserve + ack in sessions", "queue --session", "nats-3", names=1),
    "queue-daemons": Case("put + reserve + ack, eight daemons", "queue", "nats-3", names=1, daemons=8),
    "queue-apart": Case("put at four daemons, reserve + ack at four", "queue --apart", "nats-3", names=1, daemons=8),
    "skip-locked": Case("put + reserve + ack", "queue", "postgres", names=1),
    "skip-locked-daemons": Case("put + reserve + ack, eight daemons", "queue", "postgres", names=1, daemons=8),
    "skip-locked-apart": Case(
        "put at four daemons, reserve + ack at four", "queue --apart", "postgres", names=1, daemons=8
    ),
    "jobs": Case(JOBS, "jobs --apart", "nats-3", names=1, daemons=8, rate=500),
    "skip-locked-jobs": Case(JOBS, "jobs --apart", "postgres", names=1, daemons=8, rate=500),
    "jobs-killed": Case(f"{JOBS}, a server is killed", "jobs --apart", None, 64, 1, 8, fault="kill", rate=500),
    "jobs-frozen": Case(f"{JOBS}, a server is frozen", "jobs --apart", None, 64, 1, 8, fault="freeze", rate=500),
    "drain": Case("reserve + ack of a backlog, 16 daemons", "drain", "nats-3", names=1, daemons=16),
    "skip-locked-drain": Case("reserve + ack of a backlog, 16 daemons", "drain", "postgres", names=1, daemons=16),
    "queue-10k": Case("put + reserve + ack, 10 KB", "queue", "nats-3", names=1, payload_bytes=10_000),
    "queue-100k": Case("put + reserve + ack, 100 KB", "queue", "nats-3", names=1, payload_bytes=100_000),
    "skip-locked-10k": Case("put + reserve + ack, 10 KB", "queue", "postgres", names=1, payload_bytes=10_000),
    "skip-locked-100k": Case("put + reserve + ack, 100 KB", "queue", "postgres", names=1, payload_bytes=100_000),
    "consume": Case("put, and take + ack on a stream", "consume", "rabbitmq-3", names=1),
    "consume-daemons": Case("put, and take + ack on a stream, eight daemons", "consume", "rabbitmq-3", 64, 1, 8),
    "consume-session": Case("put in sessions, one stream per connection", "consume --session", "rabbitmq-3", names=1),
    "ping": Case("a call that does nothing", "ping", "echo"),
    "killed": Case("set, new keys, a server is killed", "set", "etcd", names=NEW, fault="kill"),
    "frozen": Case("set, new keys, a server is frozen", "set", "etcd", names=NEW, fault="freeze"),
}
