"""The processes of one client."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

Command = Sequence[str | Path]


class Actor:
    """A client's process with all that it starts, in a session of their own."""

    def __init__(self, stack: ExitStack, command: Command, env: Mapping[str, str], output: Path, errors: Path) -> None:
        self._errors = errors
        inherited = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        with output.open("ab") as stdout, errors.open("ab") as stderr:
            self._child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                cwd=output.parent,
                env={**inherited, **env},
                start_new_session=True,
            )
        self.pid = self._child.pid
        stack.callback(self._child.wait)
        stack.callback(self.signal, signal.SIGKILL)

    def exit_code(self) -> int | None:
        return self._child.poll()

    def has_ended(self) -> bool:
        """With all that it has started."""
        return self.exit_code() is not None and not any(map(states, self._pids()))

    def terminate(self) -> None:
        """Sends SIGTERM only to the first process."""
        self._child.terminate()

    def terminate_all(self) -> None:
        """Like systemd with its default KillMode. The first process can't act until all have the signal."""
        self._child.send_signal(signal.SIGSTOP)
        for pid in sorted(self._pids()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        self._child.send_signal(signal.SIGCONT)

    def log(self) -> str:
        return self._errors.read_text(errors="replace")

    def signal(self, number: signal.Signals) -> None:
        """Reaches all processes, also those that are started meanwhile."""
        reached: set[int] = set()
        while others := self._pids() - reached:
            for pid in others:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
            reached |= others
            # Processes that run keep starting others.
            if number == signal.SIGCONT:
                return

    def _pids(self) -> set[int]:
        return {int(pid) for pid in os.listdir("/proc") if pid.isdigit() and self._has(int(pid))}

    def _has(self, pid: int) -> bool:
        with contextlib.suppress(OSError):
            return os.getsid(pid) == self._child.pid
        return False


def states(pid: int) -> set[str]:
    """The states of the threads of a process that have not ended. R is running, or waiting for a processor."""
    found = set()
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                found.add(Path(f"/proc/{pid}/task/{thread}/stat").read_text().rpartition(") ")[2][:1])
    return found - {"Z", "X"}
