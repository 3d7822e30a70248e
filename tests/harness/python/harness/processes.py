"""Processes that end with an `ExitStack`."""

import atexit
import contextlib
import os
import random
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

from harness.script import PATIENCE, Failure, Result, expect, until


def temporary_folder(stack: ExitStack) -> Path:
    # A killed Redis can leave a child that still rewrites its files.
    return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="majorityd-", ignore_cleanup_errors=True)))


# A script that starts thousands of processes has long ended the first ones.
RESERVATIONS_MAX = 200
reservations: deque[socket.socket] = deque()


@atexit.register
def release_ports() -> None:
    for reservation in reservations:
        reservation.close()


def free_ports(count: int) -> list[int]:
    """TCP ports of 127.0.0.1 that neither the kernel nor another test takes: see tests/harness/rust/ports.rs."""
    ports: list[int] = []
    while len(ports) < count:
        port, reservation = random.SystemRandom().randrange(10_000, 20_000), socket.socket(type=socket.SOCK_DGRAM)
        try:
            reservation.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            reservation.close()
            continue
        ports.append(port)
        reservations.append(reservation)
        if len(reservations) > RESERVATIONS_MAX:
            reservations.popleft().close()
    return ports


def connect(address: str) -> socket.socket:
    """Connects to HOST:PORT, or to the path of a Unix socket."""
    if not address.startswith("/"):
        host, _, port = address.rpartition(":")
        return socket.create_connection((host, int(port)))
    with socket.socket(socket.AF_UNIX) as stream:
        stream.connect(address)
        return stream.dup()


class Process:
    """A program that runs in a temporary folder, with its output in a log. The stack ends it."""

    def __init__(
        self, stack: ExitStack, *command: object, env: Mapping[str, str] | None = None, folder: Path | None = None
    ) -> None:
        self.folder = folder or temporary_folder(stack)
        self._words = [str(word) for word in command]
        # Daemons note their cluster in this folder. A note from an earlier run could name the same ports.
        self._env = {**os.environ, "XDG_STATE_HOME": str(self.folder), **(env or {})}
        self._spawn()
        stack.push(self._leave)

    def __str__(self) -> str:
        return " ".join([Path(self._words[0]).name, *self._words[1:2]])

    def _spawn(self) -> None:
        with (self.folder / "log").open("wb") as log:
            self._child = subprocess.Popen(
                self._words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder, env=self._env
            )

    def _leave(self, kind: type[BaseException] | None, *_: object) -> None:
        self._close()
        if kind and issubclass(kind, Exception) and (lines := self.log().splitlines()):
            print(f"The log of {self} ends with:", *lines[-10:], sep="\n  ", file=sys.stderr)

    def _close(self) -> None:
        # Not SIGKILL: the program may have children to stop.
        with contextlib.suppress(Failure):
            self.stop()

    @property
    def pid(self) -> int:
        return self._child.pid

    def log(self) -> str:
        """The output since the last start."""
        return (self.folder / "log").read_text(errors="replace")

    def exit_code(self) -> int | None:
        return self._child.poll()

    def wait(self, timeout: float | None = PATIENCE) -> int:
        """Returns the exit code."""
        try:
            return self._child.wait(timeout)
        except subprocess.TimeoutExpired:
            raise Failure(f"{self} has not ended within {timeout} s") from None

    def wait_for(
        self, condition: Callable[[], Result | None], what: str, pause: float = 0.002, patience: float = PATIENCE
    ) -> Result:
        """Like `until`, but fails at once if the process ends. The short pause lets benches/memory time a start."""

        def check() -> Result | None:
            code, result = self.exit_code(), condition()
            expect(result or code is None, f"{self} has ended with {code} before it could {what}:\n{self.log()}")
            return result

        return until(check, lambda: f"{self} does not {what}:\n{self.log()}", pause=pause, patience=patience)

    def wait_for_log(self, pattern: str) -> re.Match[str]:
        return self.wait_for(lambda: re.search(pattern, self.log()), f"print {pattern!r}")

    def wait_for_listener(self, address: str) -> None:
        def listens() -> bool:
            with contextlib.suppress(OSError), connect(address):
                return True
            return False

        self.wait_for(listens, f"listen at {address}")

    def stop(self) -> None:
        """Sends SIGTERM, and waits for the end."""
        self._child.terminate()
        try:
            self.wait()
        finally:
            self.kill()

    def restart(self) -> None:
        """Stops the program if it runs, and starts it in the same folder."""
        self.stop()
        self._spawn()

    def kill(self) -> None:
        """Like a crash."""
        self._child.kill()
        self._child.wait()

    def hang(self) -> None:
        self._child.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._child.send_signal(signal.SIGCONT)

    def memory(self, field: str) -> int:
        """Bytes, for a field of /proc/PID/status: VmRSS is the resident memory, and VmHWM its peak."""
        found = re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{self._child.pid}/status").read_text())
        return int(found[1]) * 1024 if found else 0

    def cpu_seconds(self) -> float:
        """The CPU time of the process and its descendants."""
        stats = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in _family(self._child.pid)]
        return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def _family(pid: int) -> Iterator[int]:
    yield pid
    with contextlib.suppress(OSError):
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            yield from _family(int(child))
