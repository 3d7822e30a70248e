"""Runs the program that was written from the manual of the last release."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from pathlib import Path

from servers import BINARY, LIMIT, Daemon

PROGRAM = Path(__file__).parents[3] / "tests" / "released" / "client.py"


def test_program_runs(stack: contextlib.ExitStack) -> None:
    subprocess.run([sys.executable, PROGRAM, Daemon(stack).address, BINARY], check=True, timeout=LIMIT)
