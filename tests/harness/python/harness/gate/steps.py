"""Reads tests/steps.toml, which explains the fields."""

import hashlib
import os
import re
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import tomllib

from harness.script import expect

FUNCTIONS = "tests/harness/steps.sh"
PATH = re.compile(r"(?<![\w$/.])\w[\w.-]*(?:/[\w.-]+)+|\b[\w-]+\.yml\b")


@dataclass(frozen=True)
class Step:
    name: str
    run: str
    # The words that choose it: its name with and without the part, its group, and that group's command.
    names: Sequence[str]
    # Lists of pathspecs of git. An exclusion holds only within its list.
    inputs: Sequence[Sequence[str]]
    covers: str = ""
    background: bool = False
    quiet: bool = False
    required: bool = False
    minutes_max: float = 120

    @property
    def is_search(self) -> bool:
        return "searches" in self.names

    def files(self, root: Path) -> list[str]:
        """Its inputs, and the files that its command names."""
        lists = [*self.inputs, [FUNCTIONS, *PATH.findall(self.run)]]
        return sorted({name for pathspecs in lists for name in list_files(root, pathspecs)})

    def digest(self, root: Path) -> str:
        """The hash of the command and of its files. It is the same on every machine."""
        digest = hashlib.sha256(self.run.encode())
        for name in self.files(root):
            path = root / name
            if path.is_symlink():
                digest.update(b"%s\0link %s\0" % (os.fsencode(name), bytes(path.readlink())))
            if path.is_file():
                content = hashlib.sha256(path.read_bytes()).digest()
                digest.update(b"%s\0%o %s" % (os.fsencode(name), path.stat().st_mode & 0o100, content))
        return digest.hexdigest()[:16]


def list_files(root: Path, pathspecs: Sequence[str]) -> list[str]:
    words = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *pathspecs]
    return os.fsdecode(subprocess.check_output(words, cwd=root)).split("\0")[:-1]


def read(root: Path) -> list[Step]:
    """All steps in their order, with one for each part of those that have parts."""
    tables = tomllib.loads((root / "tests/steps.toml").read_text())
    steps = []
    for name, fields in tables["step"].items():
        run = fields.pop("run")
        group = fields.pop("group")
        inputs = [tables["inputs"].get(entry, [entry]) for entry in fields.pop("inputs")]
        for part in fields.pop("parts", [None]):
            full_name = name if part is None else f"{name}-{part}"
            names = [full_name, name, group, tables["groups"][group]]
            steps.append(Step(full_name, run.replace("$PART", str(part)), names, inputs, **fields))
    return steps


def choose(steps: Sequence[Step], names: Sequence[str]) -> list[Step]:
    """The steps with these names, groups or commands."""
    for name in names:
        is_known = any(name in step.names for step in steps)
        expect(is_known, f"there is no step or group {name!r}; type: tests/gate --list gate deploy soak")
    return [step for step in steps if set(step.names).intersection(names)]
