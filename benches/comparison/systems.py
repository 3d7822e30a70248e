"""Starts majorityd and the other systems. Each has three servers on loopback, with their data in TMPDIR."""

import json
import os
import re
import shutil
import subprocess
import urllib.request
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

from comparison.cases import Case
from harness import Daemon, Process, Redis, free_ports, temporary_folder, until

# The values of --appendfsync: the flags of redis-server, and when a write reaches the disk.
REDIS_DISK = {
    "always": (["--appendonly", "yes", "--appendfsync", "always"], "each write"),
    "everysec": (["--appendonly", "yes", "--appendfsync", "everysec"], "every second"),
    "off": (["--appendonly", "no"], "never"),
}
POSTGRES = max(map(str, Path("/usr/lib/postgresql").glob("*/bin/postgres")), default="postgres")
# The programs of the other systems, and their Debian packages. The `rabbitmq-server` in PATH would switch the user.
PROGRAMS = {
    "etcd": (os.environ.get("ETCD", "etcd"), "etcd-server"),
    "rabbitmq-3": (os.environ.get("RABBITMQ_SERVER", "/usr/lib/rabbitmq/bin/rabbitmq-server"), "rabbitmq-server"),
    "nats-3": ("nats-server", "nats-server"),
    "postgres": (os.environ.get("POSTGRES", POSTGRES), "postgresql"),
}
# Otherwise a call that went to a lost leader would wait for seven seconds, far longer than the election.
ETCD_TIMEOUT_MS = 250
# Done items are then removed after ten seconds, like free locks.
DONE_RETENTION = "5s"


@dataclass
class System:
    """Running servers."""

    # The load generator, without the flags for callers, names and times.
    command: list[object]
    syncs: str
    # The processes whose CPU time is counted together.
    groups: dict[str, list[Process]]
    # The server that a fault hits.
    victim: Process | None = None


@dataclass
class Starter:
    """Starts the systems for one case. The stack ends them."""

    stack: ExitStack
    case: Case
    appendfsync: str
    # The daemon to measure, the majorityd that generates the load, and the program of benches/peers.
    daemon: Path
    generator: Path
    peers: Path
    relays: list[Process] = field(default_factory=list)

    def start(self, name: str) -> System:
        starters = {
            "etcd": self._etcd,
            "rslock": self._rslock,
            "rabbitmq-3": self._rabbitmq,
            "nats-3": self._nats,
            "postgres": self._postgres,
            "echo": self._echo,
        }
        system = starters.get(name, self._majorityd)()
        if self.relays:
            system.groups["relays"] = self.relays
        return system

    def _listening(self, port: int, *command: object, env: dict[str, str] | None = None) -> Process:
        process = Process(self.stack, *command, env=env)
        process.wait_for_listener(f"127.0.0.1:{port}")
        return process

    def _far(self, address: str, port: int | None = None) -> str:
        """The address at which other processes reach a server."""
        if not self.case.delay_ms:
            return address
        port = port or free_ports(1)[0]
        self.relays.append(self._listening(port, self.peers, "relay", f"127.0.0.1:{port}", address, self.case.delay_ms))
        return f"127.0.0.1:{port}"

    def _redis(self) -> tuple[list[Redis], str]:
        flags, syncs = REDIS_DISK[self.appendfsync]
        return [Redis(self.stack, *flags, tcp=True) for _ in range(3)], syncs

    def _majorityd(self) -> System:
        nodes, syncs = self._redis()
        addresses = [self._far(node.address) for node in nodes]
        daemons = [Daemon(self.stack, self.daemon, addresses, quiet=True) for _ in range(self.case.daemons)]
        for daemon in daemons:
            daemon.wait_until_healthy()
        reached = [daemon.address if self.case.has_sidecar else self._far(daemon.address) for daemon in daemons]
        endpoints = [f"--endpoint=http://{address}" for address in reached]
        command = [self.generator, "bench", *self.case.operation.split(), "--output=json", *endpoints]
        if self.case.is_on_queues:
            # By default, the removal of done items would begin only after a minute.
            daemons[0].command("queue", "configure", "compared0", f"--done-retention={DONE_RETENTION}")
            command.append("--prefix=compared")
        return System(command, syncs, {"daemons": [*daemons], "Redis": [*nodes]}, nodes[0])

    def _etcd(self) -> System:
        ports = free_ports(9)
        clients = [f"127.0.0.1:{port}" for port in ports[:3]]
        listeners = [f"127.0.0.1:{port}" for port in ports[3:6]]
        peers = [f"http://{self._far(own, port)}" for own, port in zip(listeners, ports[6:], strict=True)]
        cluster = ",".join(f"m{number}={peer}" for number, peer in enumerate(peers))
        members = {}
        for number, client in enumerate(clients):
            words = [PROGRAMS["etcd"][0], f"--name=m{number}", "--data-dir=data", f"--initial-cluster={cluster}"]
            words += [f"--listen-client-urls=http://{client}", f"--advertise-client-urls=http://{client}"]
            words += [f"--listen-peer-urls=http://{listeners[number]}", "--logger=zap", "--log-level=error"]
            members[client] = Process(self.stack, *words, f"--initial-advertise-peer-urls={peers[number]}")
        leader = until(lambda: next(filter(_is_leader, clients), None), lambda: "etcd elects no leader")
        followers = [client for client in clients if client != leader]
        # The first connection goes to the leader, which is quickest. With a fault, no client loses its connection.
        reached = followers if self.case.fault else [leader, *followers]
        command = [self.peers, "etcd", self.case.operation.split()[0]]
        command += [f"--endpoint=http://{self._far(client)}" for client in reached]
        command += [f"--timeout-ms={ETCD_TIMEOUT_MS}"] if self.case.fault else []
        return System([*command], "each write", {"etcd": [*members.values()]}, members[leader])

    def _postgres(self) -> System:
        """A primary and two standbys. A commit waits for the disks of the primary and of one standby."""
        folder, ports = temporary_folder(self.stack), free_ports(3)
        programs = Path(shutil.which(PROGRAMS["postgres"][0]) or "").parent
        # PostgreSQL refuses to run as root.
        user = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"] if os.getuid() == 0 else []
        if user:
            shutil.chown(folder, 65534)

        def run(program: str, *words: str) -> str:
            return subprocess.run(
                [*user, programs / program, *words], cwd=folder, capture_output=True, text=True
            ).stdout

        # The first plans are made for an empty table. Without `enable_seqscan`, they would not use its index.
        settings = ["listen_addresses=127.0.0.1", "unix_socket_directories=", "enable_seqscan=off"]
        settings += ["max_connections=200", "synchronous_standby_names=ANY 1 (*)"]
        flags = [f"--{setting}" for setting in settings]
        primary, servers = f"postgres://bench@127.0.0.1:{ports[0]}/postgres", list[Process]()
        for port in ports:
            data = str(folder / str(port))
            if servers:
                run("pg_basebackup", f"--dbname={primary}", f"--pgdata={data}", "-R", "--checkpoint=fast", "--no-sync")
            else:
                run("initdb", f"--pgdata={data}", "--username=bench", "--auth=trust", "--no-sync")
            servers.append(Process(self.stack, *user, programs / "postgres", "-D", data, "-p", port, *flags))
            servers[-1].wait_for_log("ready to accept")
        in_quorum = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        until(lambda: run("psql", "-Atc", in_quorum, primary).strip() == "2", lambda: "PostgreSQL lacks a standby")
        command = [self.peers, "postgres", self.case.operation.split()[0], primary]
        return System([*command], "each write", {"PostgreSQL": servers})

    def _rslock(self) -> System:
        nodes, syncs = self._redis()
        servers = [f"--server=redis://{node.address}/" for node in nodes]
        return System([self.peers, "rslock", *servers], syncs, {"Redis": [*nodes]})

    def _echo(self) -> System:
        port = free_ports(1)[0]
        server = self._listening(port, self.peers, "serve", f"127.0.0.1:{port}")
        command = [self.generator, "bench", "ping", "--output=json", f"--endpoint=http://127.0.0.1:{port}"]
        return System([*command], "never", {"echo": [server]})

    def _rabbitmq(self) -> System:
        folder, (mapper, *ports) = temporary_folder(self.stack), free_ports(7)
        names = [f"node-{number}@localhost" for number in range(3)]
        settings = ["loopback_users = none", "log.file = false"]
        settings.append("cluster_formation.peer_discovery_backend = classic_config")
        # RabbitMQ 4 would wait for the nodes that start later.
        settings.append("cluster_formation.discovery_retry_limit = 3")
        settings += [f"cluster_formation.classic_config.nodes.{at} = {name}" for at, name in enumerate(names, 1)]
        (folder / "rabbitmq.conf").write_text("\n".join(settings) + "\n")
        (folder / "enabled_plugins").write_text("[].\n")
        erlang = {"ERL_EPMD_PORT": str(mapper), "ERL_EPMD_ADDRESS": "127.0.0.1", "HOME": str(folder)}
        # Erlang's port mapper. RabbitMQ would start one that keeps running afterwards.
        self._listening(mapper, "epmd", env=erlang)
        nodes = []
        # A node joins those that run already, so they start in turn.
        for name, client, distribution in zip(names, ports[:3], ports[3:], strict=True):
            environment = erlang | {
                "RABBITMQ_NODENAME": name,
                "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1",
                "RABBITMQ_NODE_PORT": str(client),
                "RABBITMQ_DIST_PORT": str(distribution),
                "RABBITMQ_MNESIA_BASE": str(folder),
                "RABBITMQ_LOG_BASE": str(folder),
                "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
                "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "enabled_plugins"),
                "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
            }
            nodes.append(self._listening(client, PROGRAMS["rabbitmq-3"][0], env=environment))
        servers = [f"amqp://127.0.0.1:{port}/%2f" for port in ports[:3]]
        return System([self.peers, "rabbitmq", *servers], "each write", {"RabbitMQ": nodes})

    def _nats(self) -> System:
        ports, nodes = free_ports(6), []
        routes = [f"nats://127.0.0.1:{port}" for port in ports[3:]]
        for port, route in zip(ports[:3], routes, strict=True):
            words = ["nats-server", "--addr=127.0.0.1", f"--port={port}", "--jetstream", "--store_dir=data"]
            words += [f"--name=n{port}", "--cluster_name=bench", f"--cluster={route}", f"--routes={','.join(routes)}"]
            nodes.append(self._listening(port, *words))
        servers = [f"nats://127.0.0.1:{port}" for port in ports[:3]]
        return System([self.peers, "nats", self.case.operation.split()[0], *servers], "not each write", {"NATS": nodes})


def versions() -> str:
    """The versions of the servers that are installed."""
    commands = {
        "Redis": ["redis-server", "--version"],
        "etcd": [PROGRAMS["etcd"][0], "--version"],
        "PostgreSQL": [PROGRAMS["postgres"][0], "--version"],
        "NATS": ["nats-server", "--version"],
    }
    found = []
    for name, words in commands.items():
        with suppress(OSError):
            if version := re.search(r"\d+(\.\d+)+", subprocess.run(words, capture_output=True, text=True).stdout):
                found.append(f"{name} {version[0]}")
    # `rabbitmqctl version` would leave a port mapper running that listens on all addresses.
    if version := re.search(r"rabbitmq_server-(\d+(\.\d+)+)", os.path.realpath(PROGRAMS["rabbitmq-3"][0])):
        found.append(f"RabbitMQ {version[1]}")
    return ", ".join(found)


def _is_leader(client: str) -> bool:
    # No proxy from the environment: the member is on this machine.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with suppress(OSError), opener.open(f"http://{client}/v3/maintenance/status", b"{}", timeout=5) as reply:
        status = json.load(reply)
        return bool(status.get("leader") == status["header"]["member_id"])
    return False
