"""Reads tests/steps.toml, which explains the fields."""

import hashlib
import os
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import tomllib

from harness.script import expect


@dataclass(frozen=True)
class Step:
    name: str
    run: str
    groups: Sequence[str]
    # Pathspecs of git.
    inputs: Sequence[str]
    is_small: bool
    background: bool = False
    quiet: bool = False
    required: bool = False
    minutes_max: float = 120

    def digest(self, root: Path) -> str:
        """The hash of the command and of its input files. It is the same on every machine."""
        listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *self.inputs]
        digest = hashlib.sha256(self.run.encode())
        for name in sorted(set(subprocess.check_output(listing, cwd=root).split(b"\0"))):
            path = root / os.fsdecode(name)
            if path.is_symlink():
                digest.update(b"%s\0link %s\0" % (name, bytes(path.readlink())))
            elif path.is_file():
                content = hashlib.sha256(path.read_bytes()).digest()
                digest.update(b"%s\0%o %s" % (name, path.stat().st_mode & 0o100, content))
        return digest.hexdigest()[:16]


def read(root: Path, small: bool) -> list[Step]:
    """All steps in their order, with one for each part of those that have parts."""
    tables = tomllib.loads((root / "tests/steps.toml").read_text())
    steps = []
    for name, fields in tables["step"].items():
        reduced = fields.pop("small", {})
        is_small = small and bool(reduced)
        fields |= reduced if small else {}
        run, groups = fields.pop("run"), [name, *fields.pop("groups", [])]
        inputs = tables["inputs"][fields.pop("inputs", "code")]
        for part in fields.pop("parts", [None]):
            full_name = name if part is None else f"{name}-{part}"
            steps.append(Step(full_name, run.replace("$PART", str(part)), groups, inputs, is_small, **fields))
    return steps


def choose(steps: Sequence[Step], names: Sequence[str]) -> list[Step]:
    """The steps with these names or groups, or else all."""
    known = {name for step in steps for name in (step.name, *step.groups)}
    for name in names:
        expect(name in known, f"there is no step or group {name!r}; type: tests/gate --list")
    return [step for step in steps if not names or {step.name, *step.groups}.intersection(names)]
