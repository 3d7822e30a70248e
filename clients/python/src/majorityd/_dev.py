"""A daemon for tests, as a child process."""

from __future__ import annotations

import contextlib
import importlib.metadata
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time

from _majorityd_shared.clock import now
from majorityd._blocking import Client
from majorityd._daemons import Daemons
from majorityd._loop import run
from majorityd._proto import lock_pb2
from majorityd.errors import Error

# Starts the daemon beside a shell that ends its process group when stdin ends, so also after a SIGKILL of this process.
TIED = 'exec 3<&0; (read -r _ <&3; kill -KILL 0) >/dev/null 2>&1 & exec "$@" </dev/null 3<&-'
ARGUMENTS = ["dev", "--nodes=1", "--listen=127.0.0.1:0", "--set=http.listen=off", "--log-format=json"]
# How long the start, or a call, may take on a busy machine.
PATIENCE = 60.0


def find_program() -> str:
    """The program of the package `majorityd-daemon`, or the one on the PATH."""
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        for file in importlib.metadata.files("majorityd-daemon") or ():
            if file.name == "majorityd" and (found := shutil.which(str(file.locate()))):
                return found
    if found := shutil.which("majorityd"):
        return found
    raise FileNotFoundError("there is no program `majorityd`: install 'majorityd[dev]', or put it on the PATH")


class DevDaemon:
    """A real daemon on a free port of this machine, with its data in memory. It ends with `close`, or this process.

    `program` is the path of `majorityd`. By default, it is that of `majorityd[dev]`, or the one on the PATH.
    """

    #: HOST:PORT, for `connect`.
    endpoint: str

    def __init__(self, program: str | os.PathLike[str] | None = None) -> None:
        if sys.platform == "win32":
            raise RuntimeError("on Windows, the daemon needs WSL 2: run these tests there")
        # The developer's settings are for another daemon.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("MAJORITYD_")}
        command = ["/bin/sh", "-c", TIED, "sh", program or find_program(), *ARGUMENTS]
        with tempfile.TemporaryFile("ab+") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=environment, start_new_session=True
            )
            try:
                self.endpoint = self._wait_for_port(log.fileno())
            except BaseException:
                self._stop()
                raise
        self._client = Client(self.endpoint, timeout=PATIENCE)

    def _wait_for_port(self, log: int) -> str:
        give_up = now() + PATIENCE
        while True:
            is_over = self._process.poll() is not None or now() > give_up
            text = os.pread(log, 1 << 20, 0).decode(errors="replace")
            for line in text.split("\n")[:-1]:
                if line.startswith("{") and '"listen"' in line:
                    return str(json.loads(line)["listen"])
            if is_over:
                raise RuntimeError(f"`majorityd dev` has not started:\n{text}")
            time.sleep(0.01)

    def take_away(self, name: str) -> None:
        """Releases a lock by force, as an operator would.

        Its holders notice that within a second. A holder of several locks does within a third of its `ttl`.
        """
        for holder in self._client.holders(name):
            run(_force(self._client._daemons, name, holder.token))

    def close(self) -> None:
        """Ends the daemon, and with it all data."""
        self._client.close()
        self._stop()

    def _stop(self) -> None:
        self._process.kill()
        # This also closes stdin.
        self._process.communicate()


async def _force(daemons: Daemons, name: str, token: int) -> None:
    request = lock_pb2.ForceReleaseRequest(name=name, fencing_token=token)
    try:
        await daemons.call("LockService/ForceRelease", request, lock_pb2.ForceReleaseResponse)
    except Error as error:
        if error.reason != "TOKEN_NOT_HELD":
            raise
