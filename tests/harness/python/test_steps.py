"""Checks tests/steps.toml against the rest of the repository."""

import functools
import os
import re
import unittest

from harness import ROOT
from harness.gate import steps

STEPS = steps.read(ROOT)
FILES = {step.name: step.files(ROOT) for step in STEPS}


@functools.cache
def files_in(path):
    return steps.list_files(ROOT, [path])


@functools.cache
def needs_of(name):
    """The files that a test imports, includes, or names with a literal path."""
    text = (ROOT / name).read_text(errors="replace")
    if name.endswith(".rs"):
        paths = re.findall(r'(?:include_str!\(|#\[path = )"([^"]+)"', text)
        return [os.path.normpath(f"{name}/../{path}") for path in paths]
    needs = []
    for parts in re.findall(r'\bROOT((?: / "[^"]+")+)', text):
        needs += files_in("/".join(re.findall(r'"([^"]+)"', parts)))
    for module, words in re.findall(r"^from ([\w.]+) import (.*)", text, re.MULTILINE):
        for folder in "tests/harness/python", "tests/scripts", "tests/foreign":
            base = f"{folder}/{module.replace('.', '/')}"
            paths = [f"{base}.py", f"{base}/__init__.py", *(f"{base}/{word}.py" for word in words.split(", "))]
            needs += [path for path in paths if (ROOT / path).is_file()]
    return needs


def needs_of_step(step):
    """Begins with the scripts that the command names, and with the step's Rust tests."""
    named = [path for path in steps.PATH.findall(step.run) if files_in(path) == [path]]
    folders = ("tests/", "src/") if " unit" in step.run else "tests/"
    rust = [name for name in FILES[step.name] if name.startswith(folders) and name.endswith(".rs")]
    waiting = named + (rust if "tests/tiers" in FILES[step.name] else [])
    found = set()
    while waiting:
        name = waiting.pop()
        if name not in found:
            found.add(name)
            waiting += needs_of(name) if name.startswith(folders) else []
    return found


class Steps(unittest.TestCase):
    maxDiff = None

    def test_inputs_exist(self):
        for step in STEPS:
            for pathspec in {it for pathspecs in step.inputs for it in pathspecs if not it.startswith(":!")}:
                self.assertTrue(files_in(pathspec), f"{step.name}: {pathspec} is no file, and no set")

    def test_inputs_have_what_the_tests_read(self):
        missing = {step.name: sorted(needs_of_step(step).difference(FILES[step.name])) for step in STEPS}
        self.assertEqual({name: files for name, files in missing.items() if files}, {})

    def test_edits_repeat_few_steps(self):
        beyond_merge = [step for step in STEPS if "merge" not in step.names]
        simulated = {step.name for step in beyond_merge if re.search(r"tests/seeds|--\w+ simulation", step.run)}
        for name, repeated in {
            "benches/compare": {"site"},
            "docs/concepts.md": {"site", "optimised-commands"},
            "src/sim/run.rs": {"site", "macos", *simulated},
            "tests/scripts/recipe_tests/scenes.py": {"site", "recipes"},
        }.items():
            self.assertEqual({step.name for step in beyond_merge if name in FILES[step.name]}, repeated, name)

    def test_each_step_is_in_a_workflow(self):
        nightly = (ROOT / ".github/workflows/nightly.yml").read_text()
        names = [job.split()[0] for job in re.findall(r"steps: \[(.*)\]", nightly)[0].split(",")]
        self.assertEqual(steps.choose(STEPS, names), STEPS)


unittest.main()
