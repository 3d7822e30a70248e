"""Finds or builds daemons: today's, and that of the last release."""

import argparse
import os
import subprocess
from pathlib import Path

from harness.script import ROOT
from harness.tools import exclusive

DEBUG = ROOT / "target" / "debug" / "majorityd"
# For measurements: cargo build --profile dist
DIST = ROOT / "target" / "dist" / "majorityd"


def add_daemon_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--daemon", type=Path, metavar="PATH", help="majorityd binary to test (default: build one)")


def daemon(given: Path | None) -> Path:
    """The value of `--daemon`, or else a new debug build."""
    if given is None:
        subprocess.run(["cargo", "build", "--bin", "majorityd"], cwd=ROOT, check=True)
    return (given or DEBUG).resolve()


def last_release() -> str:
    """The commit of the last release."""
    lines = (ROOT / "tests" / "released" / "releases").read_text().splitlines()
    return [line.split()[0] for line in lines if line.strip() and not line.startswith("#")][-1]


def released(commit: str) -> Path:
    """The daemon of a released version. It is built once, and kept in target/released/COMMIT."""
    folder = ROOT / "target" / "released" / commit
    binary = folder / "target" / "debug" / "majorityd"
    with exclusive("released"):
        if not binary.exists():
            folder.mkdir(parents=True, exist_ok=True)
            archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
            # With the times of the commit, cargo could take a crate of another release for up to date.
            subprocess.run(["tar", "--extract", "--touch"], cwd=folder, check=True, input=archive)
            # All versions share their dependencies with today's.
            environment = os.environ | {"CARGO_BUILD_BUILD_DIR": str(ROOT / "target"), "CARGO_INCREMENTAL": "0"}
            # A wrapper gives their own crates other file names. Otherwise a release with today's version number would
            # replace today's crates, and later tests would run the old code.
            environment["RUSTC_WORKSPACE_WRAPPER"] = "env"
            words = ["cargo", "build", "--locked", "--bin", "majorityd", "--target-dir", "target"]
            words += ["--config=profile.dev.debug=false", '--config=profile.dev.package."*".debug=false']
            subprocess.run(words, cwd=folder, env=environment, check=True)
    return binary
