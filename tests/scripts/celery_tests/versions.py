"""Installs the wheel as a user does, beside one version of Celery."""

import os
import subprocess
import sys
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from harness import ROOT, expect, tools

TOOLS = ["pytest>=9", "pytest-subtests", "pytest-timeout", "pytest-xdist", "gevent", "django", "flower", "pydantic"]
TIME_MAX = 3600


@dataclass(frozen=True)
class Version:
    celery: str
    kombu: str
    #: The client for the result backend. With a newer one, Celery 5.4 can deadlock.
    redis: str
    #: SHA-256 of their source packages.
    hashes: Mapping[str, str]


VERSIONS = {
    "oldest": Version(
        "5.4.0",
        "5.3.4",
        "5.0.8",
        {
            "celery": "504a19140e8d3029d5acad88330c541d4c3f64c789d85f94756762d8bca7e706",
            "kombu": "0bb2e278644d11dea6272c17974a3dbb9688a949f3bb60aeb5b791329c44fadc",
        },
    ),
    "newest": Version(
        "5.7.0",
        "5.7.0",
        "8.2.1",
        {
            "celery": "6a5dfcf6662287204f009a02002b9e66c83d4105e47ebabdc7079108772fc6f0",
            "kombu": "31e62fdfd2381caa3422f8e02b84a491d9a2180ddda74507b57f4cb1e1c2c2c9",
        },
    ),
}


def build_wheel(folder: Path) -> Path:
    build = [str(tools.install("build")), "-m", "build", "--outdir", str(folder), str(ROOT / "clients/python")]
    done = subprocess.run(build, capture_output=True, text=True)
    expect(done.returncode == 0, f"the wheel was not built:\n{done.stdout}{done.stderr}")
    return next(folder.glob("*.whl"))


class Installation:
    def __init__(self, folder: Path, version: Version, wheel: Path, binary: Path) -> None:
        self.folder, self.version, self.binary = folder, version, binary
        self.bin = folder / "venv" / "bin"
        subprocess.run([sys.executable, "-m", "venv", folder / "venv"], check=True)
        pinned = [f"celery=={version.celery}", f"kombu=={version.kombu}", f"redis=={version.redis}"]
        self.run("pip", "install", "--quiet", f"{wheel}[celery]", *pinned, *TOOLS)

    def run(self, module: str, *words: object, cwd: Path | None = None, env: Mapping[str, str] | None = None) -> str:
        """Returns the last line of the output."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "MAJORITYD"))}
        log = self.folder / "log"
        # A pipe would stay open for as long as a worker that a failed test has left behind.
        with log.open("w") as output:
            done = subprocess.run(
                [self.bin / "python", "-m", module, *map(str, words)],
                cwd=cwd or self.folder,
                env={**inherited, "PYTHONDONTWRITEBYTECODE": "1", **(env or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                timeout=TIME_MAX,
            )
        lines = log.read_text(errors="replace").splitlines()
        expect(done.returncode == 0, "\n".join(lines[-200:]))
        return "".join(lines[-1:])

    def source(self, name: str) -> Path:
        """Unpacks the tests of celery or kombu without their package, so that they use the installed one."""
        number = getattr(self.version, name)
        top = self.folder / f"{name}-{number}"
        if not top.exists():
            (self.folder / "wanted").write_text(f"{name}=={number} --hash=sha256:{self.version.hashes[name]}")
            self.run("pip", "download", "--quiet", "--no-deps", f"--no-binary={name}", "--requirement=wanted")
            with tarfile.open(f"{top}.tar.gz") as archive:
                archive.extractall(self.folder, [it for it in archive if it.name.startswith(f"{top.name}/t/")])
        return top
