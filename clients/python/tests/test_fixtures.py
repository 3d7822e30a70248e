"""The fixtures for users' tests. tests/scripts/packages runs their page with the wheels."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from servers import BINARY, LIMIT, Daemon, until

from majorityd.testing import DevDaemon

LEAVES_DATA = """
import pytest
@pytest.mark.parametrize("turn", range(3))
def test_leaves_data(majorityd_client, turn):
    client = majorityd_client
    assert not list(client.kv.list()) and not list(client.schedules.list())
    client.kv.set("key", turn)
    assert not client.queue("mail").put("x", id="done").duplicate
    client.queue("mail").reserve()[0].ack()
    client.queue("mail").put("x", id="leased")
    assert client.queue("mail").reserve()[0].attempt == 1
    client.queue("mail").pause()
    client.schedules.put("often", "x", queue="other", every=1)
    with client.lock("kept", min_hold=300):
        pass
"""


def run_pytest(folder: Path, tests: str, *flags: str) -> subprocess.CompletedProcess[str]:
    (folder / "test_user.py").write_text(tests)
    (folder / "majorityd").symlink_to(BINARY)
    env = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}", "MAJORITYD_CONFIG": "/of/another/daemon"}
    command = [sys.executable, "-m", "pytest", "-qs", *flags]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=2 * LIMIT)


@pytest.mark.parametrize("flags", [[], ["-n2"]])
def test_each_test_starts_without_data(tmp_path: Path, flags: list[str]) -> None:
    done = run_pytest(tmp_path, LEAVES_DATA, *flags)
    assert "3 passed" in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize("has_variable", [False, True])
def test_client_of_a_module_reaches_the_tests_daemon(
    tmp_path: Path, daemon: Daemon, monkeypatch: pytest.MonkeyPatch, has_variable: bool
) -> None:
    monkeypatch.setenv("MAJORITYD_ENDPOINT", daemon.address if has_variable else "")
    monkeypatch.setenv("MAJORITYD_TOKEN", "of-the-developer")
    (tmp_path / "conftest.py").write_text("import majorityd; majorityd.connect()")
    tests = f"""
import contextlib, majorityd, os, pytest
kv, given = majorityd.connect().kv, majorityd.connect({daemon.address!r})
def test_before():
    with contextlib.nullcontext() if {has_variable} else pytest.raises(ValueError, match="no endpoint"):
        assert kv.get("redirected") is None
@pytest.fixture
def earlier():
    kv.set("redirected", 0)
@pytest.mark.parametrize("turn", range(2))
def test_during(monkeypatch, earlier, majorityd_client, turn):
    monkeypatch.undo()
    assert [it.increment("redirected") for it in (kv, majorityd.connect().kv, majorityd_client.kv)] == [1, 2, 3]
    assert given.kv.get("redirected") is None and "MAJORITYD_TOKEN" not in os.environ
def test_after():
    test_before()
"""
    done = run_pytest(tmp_path, tests)
    assert "4 passed" in done.stdout, done.stdout + done.stderr


def test_other_projects_import_nothing(tmp_path: Path) -> None:
    tests = """
import sys
def test_modules():
    assert {"pytest_majorityd", "majorityd", "grpc"} & set(sys.modules) == {"pytest_majorityd"}
"""
    assert run_pytest(tmp_path, tests).returncode == 0


def test_plugin_does_not_warn_if_the_package_was_imported_first(tmp_path: Path) -> None:
    (tmp_path / "test_user.py").write_text("def test_plain(): pass")
    program = "import majorityd, pytest; raise SystemExit(pytest.main(['-Werror::pytest.PytestWarning']))"
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, timeout=LIMIT)


def test_daemon_ends_with_a_killed_pytest(tmp_path: Path) -> None:
    def is_gone() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) != 0

    tests = """
import os
def test_dies(majorityd_daemon):
    print(majorityd_daemon.endpoint, flush=True)
    os.kill(os.getpid(), 9)
"""
    host, port = run_pytest(tmp_path, tests).stdout.split()[-1].split(":")
    until(is_gone)


def test_failed_start_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(RuntimeError, match="missing"):
        DevDaemon(tmp_path / "missing")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(FileNotFoundError, match=r"majorityd\[dev\]"):
        DevDaemon()
    with monkeypatch.context() as patch, pytest.raises(RuntimeError, match="WSL 2"):
        patch.setattr(sys, "platform", "win32")
        DevDaemon()
