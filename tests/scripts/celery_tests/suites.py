"""The suites for pytest: our own, and those of kombu and Celery."""

import shutil
from contextlib import ExitStack
from pathlib import Path

from celery_tests.versions import Installation
from harness import ROOT, Cluster, Redis

HERE = Path(__file__).parent
FLAGS = ["--quiet", "--tb=short", "--show-capture=no", "--disable-warnings", "-p", "no:cacheprovider"]

# Parts of the names of Celery's tests that are left out.
LEFT_OUT = {
    "test_scheduled": "a task with an ETA waits in its queue, and not in a worker",
    "nesting_level_0": "it resets its flag after `delay()`, but the worker may have the task before that returns",
    "disabling_flag_allow_error_cb": "it waits for minutes to see that nothing happens",
    "rabbitmq_msg_duplication": "it is for RabbitMQ",
}


def scenes(_: ExitStack, installation: Installation) -> str:
    """all tests in clients/python/tests/transport, also the slow ones"""
    folder, env = ROOT / "clients/python", {"MAJORITYD_BINARY": str(installation.binary)}
    return installation.run("pytest", *FLAGS, "-m", "", "-n", 2, "tests/transport", cwd=folder, env=env)


def kombu(stack: ExitStack, installation: Installation) -> str:
    """kombu's tests for every transport"""
    top = installation.source("kombu")
    shutil.copy(HERE / "kombu_cases.py", top)
    env = {"TEST_BROKER": _broker(stack, installation)}
    return installation.run("pytest", *FLAGS, "--timeout=60", "kombu_cases.py", cwd=top, env=env)


def tasks(stack: ExitStack, installation: Installation) -> str:
    """Celery's tests of tasks and of inspection"""
    return _celery(stack, installation, "test_tasks.py", "test_inspect.py")


def canvas(stack: ExitStack, installation: Installation) -> str:
    """Celery's tests of chains, groups and chords, with Redis as the result backend"""
    return _celery(stack, installation, "test_canvas.py")


def _celery(stack: ExitStack, installation: Installation, *files: str) -> str:
    top = installation.source("celery")
    shutil.copy(HERE / "celery_plugin.py", top)
    backend = Redis(stack, tcp=True).address
    host, port = backend.split(":")
    env = {"TEST_BROKER": _broker(stack, installation), "TEST_BACKEND": f"redis://{backend}"}
    env |= {"REDIS_HOST": host, "REDIS_PORT": port, "C_FORCE_ROOT": "1", "WORKER_LOGLEVEL": "INFO"}
    flags = ["-p", "celery.contrib.pytest", "-p", "celery_plugin", "-o", "python_classes=test_*"]
    flags += ["-k", " and ".join(f"not {name}" for name in LEFT_OUT)]
    return installation.run("pytest", *FLAGS, *flags, *(f"t/integration/{file}" for file in files), cwd=top, env=env)


def _broker(stack: ExitStack, installation: Installation) -> str:
    cluster = Cluster(stack, installation.binary, daemons=2, tcp=True)
    return ";".join(f"majorityd://{daemon.address}" for daemon in cluster.daemons)
