"""Redis servers, daemons and clusters. All listen on Unix sockets or on loopback."""

import functools
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import IO

from harness.processes import Process, connect, free_ports, temporary_folder
from harness.script import PATIENCE, expect
from harness.tools import need

# The last release refuses these, so they come and go with the binary.
NEW_SETTINGS = ["nodes.allow_data_loss"]


class Redis(Process):
    """An empty redis-server that writes no files, unless `flags` say so."""

    def __init__(self, stack: ExitStack, *flags: str, tcp: bool = False) -> None:
        need("redis-server")
        folder = temporary_folder(stack)
        port = free_ports(1)[0] if tcp else 0
        self.address = f"127.0.0.1:{port}" if tcp else str(folder / "socket")
        listen = ["--bind", "127.0.0.1"] if tcp else ["--unixsocket", self.address]
        super().__init__(stack, "redis-server", "--port", port, *listen, "--save", "", *flags, folder=folder)
        self._wait_until_ready()

    def _wait_until_ready(self) -> None:
        self.wait_for_log("[Rr]eady to accept connections")

    def _leave(self, *_: object) -> None:
        self.kill()

    def restart(self) -> None:
        """Stops the server if it runs, and starts it at the same address, without its data."""
        super().restart()
        self._wait_until_ready()

    def call(self, *words: str | bytes) -> list[bytes]:
        """Runs a command, and returns the strings and numbers of its reply."""
        parts = [word.encode() if isinstance(word, str) else word for word in words]
        request = b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)
        with connect(self.address) as stream, stream.makefile("rb") as replies:
            stream.sendall(request)
            return _read_reply(replies)

    def info(self, *sections: str) -> str:
        return self.call("INFO", *sections)[0].decode()


def _read_reply(replies: IO[bytes]) -> list[bytes]:
    line = replies.readline().rstrip(b"\r\n")
    kind, rest = line[:1], line[1:]
    expect(kind not in (b"-", b""), f"redis-server answers {line!r}")
    if kind == b"$":
        return [replies.read(int(rest) + 2)[:-2]] if int(rest) >= 0 else []
    if kind == b"*":
        return [part for _ in range(int(rest)) for part in _read_reply(replies)]
    return [rest]


class Relay(Process):
    """Another address for the server at HOST:PORT. Each round trip through it takes `delay` seconds longer."""

    def __init__(self, stack: ExitStack, target: str, delay: float) -> None:
        super().__init__(stack, sys.executable, "-I", Path(__file__).with_name("relay.py"), target, delay)
        self.address = self.wait_for_log(r"listening at (\S+)\n")[1]


@functools.cache
def knows_new_settings(binary: Path) -> bool:
    return all(name.encode() in binary.read_bytes() for name in NEW_SETTINGS)


class Daemon(Process):
    """`majorityd serve` on these nodes, or `majorityd dev` without any. It listens when the constructor returns.

    `settings` have the form NAME=VALUE. With `unix`, clients use a Unix socket. A `quiet` daemon logs only warnings.
    Unless `settings` say otherwise, it accepts servers that don't sync.
    """

    def __init__(
        self,
        stack: ExitStack,
        binary: Path,
        nodes: Sequence[str] | None = None,
        *settings: str,
        unix: bool = False,
        quiet: bool = False,
        env: Mapping[str, str] | None = None,
    ) -> None:
        folder = temporary_folder(stack)
        self.binary = binary.resolve()
        # A quiet daemon does not log the port that it has got.
        listen = f"127.0.0.1:{free_ports(1)[0] if quiet else 0}"
        self.address = str(folder / "socket") if unix else listen
        fixed = [f"grpc.listen={listen}", "http.listen=off", "cluster.bootstrap=true", "log.format=text"]
        fixed += [f"nodes.addresses={','.join(nodes)}", "nodes.allow_data_loss=true"] if nodes else []
        fixed += [f"grpc.unix_socket={self.address}"] if unix else []
        by_name = {setting.partition("=")[0]: setting for setting in [*fixed, *settings]}
        self._new_flags = [f"--set={by_name.pop(name)}" for name in NEW_SETTINGS if name in by_name]
        words = ["serve" if nodes else "dev", *(f"--set={setting}" for setting in by_name.values())]
        words += self._new_flags if knows_new_settings(self.binary) else []
        super().__init__(stack, self.binary, *words, *(["--log-filter=warn"] if quiet else []), env=env, folder=folder)
        if not unix and not quiet:
            self.address = self.wait_for_log(r"serving gRPC listen=(\S+)\s")[1]
            self._words[self._words.index(f"--set=grpc.listen={listen}")] = f"--set=grpc.listen={self.address}"
        self.endpoint = f"{'unix' if unix else 'http'}://{self.address}"
        self.wait_for_listener(self.address)

    def _close(self) -> None:
        self.kill()

    def restart(self, binary: Path | None = None, wait: bool = True) -> None:
        """Stops the daemon if it runs, and starts it or another version at the same address."""
        self.stop()
        self.binary = (binary or self.binary).resolve()
        self._words = [str(self.binary), *(word for word in self._words[1:] if word not in self._new_flags)]
        self._words += self._new_flags if knows_new_settings(self.binary) else []
        self._spawn()
        if wait:
            self.wait_for_listener(self.address)

    def command(
        self, *words: object, binary: Path | None = None, stdin: bytes = b"", timeout: float = 2 * PATIENCE
    ) -> str:
        """Runs a command against this daemon, and returns its output. Fails if the command fails."""
        command = [str(word) for word in (binary or self.binary, *words)]
        env = self._env | {"MAJORITYD_ENDPOINT": self.endpoint}
        done = subprocess.run(command, input=stdin, capture_output=True, timeout=timeout, env=env)
        output, errors = done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace")
        expect(done.returncode == 0, f"`majorityd {' '.join(command[1:])}` failed:\n{output}{errors}")
        return output

    def client(self, stack: ExitStack, *words: object) -> Process:
        """Starts a command against this daemon, without waiting for it."""
        return Process(stack, self.binary, *words, env=self._env | {"MAJORITYD_ENDPOINT": self.endpoint})

    def wait_until_healthy(self, binary: Path | None = None) -> None:
        self.command("status", "--wait", f"{PATIENCE}s", binary=binary)


class Cluster:
    """New Redis servers and daemons on Unix sockets. With `tcp` they use ports, and the daemons are quiet.

    With `wait`, the constructor returns when the cluster is healthy. `delay` adds seconds to each round trip between a
    daemon and a server.
    """

    def __init__(
        self,
        stack: ExitStack,
        binary: Path,
        *settings: str,
        nodes: int = 3,
        daemons: int = 1,
        tcp: bool = False,
        delay: float = 0,
        redis_flags: Sequence[str] = (),
        wait: bool = True,
        env: Mapping[str, str] | None = None,
    ) -> None:
        self.nodes = [Redis(stack, *redis_flags, tcp=tcp or delay > 0) for _ in range(nodes)]
        self.addresses = [Relay(stack, node.address, delay).address if delay else node.address for node in self.nodes]
        # Servers that sync each write need no setting.
        settings = ("nodes.allow_data_loss=false", *settings) if "always" in redis_flags else settings
        self.daemons = [
            Daemon(stack, binary, self.addresses, *settings, unix=not tcp, quiet=tcp, env=env) for _ in range(daemons)
        ]
        self.endpoints = [daemon.endpoint for daemon in self.daemons]
        if wait:
            self.wait_until_healthy()

    def wait_until_healthy(self, binary: Path | None = None) -> None:
        for daemon in self.daemons:
            daemon.wait_until_healthy(binary)
