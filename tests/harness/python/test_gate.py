"""Tests tests/gate, in a repository with steps of its own."""

import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from harness import ROOT, builds, until
from harness.gate import steps

INPUTS = '[inputs]\ncode = ["code*"]\nall = ["."]\n'


class Gate(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(ROOT / "tests/harness", self.root / "tests/harness")
        shutil.copy(ROOT / "tests/gate", self.root / "tests")
        self.write(".gitignore", "target\n__pycache__\n")
        subprocess.run(["git", "init", "--quiet"], cwd=self.root, check=True)

    def write(self, name, text=""):
        (self.root / name).write_text(text)

    def define(self, **scripts):
        """A script may be followed by further fields. Each step notes its name when it begins."""
        text = INPUTS
        for name, script in scripts.items():
            run, _, fields = script.partition("\n")
            text += f"[step.{name}]\nrun = 'echo {name} >>target/begun; {run}'\n{fields}\n"
        self.write("tests/steps.toml", text)

    def start(self, *words):
        (self.root / "target").mkdir(exist_ok=True)
        self.write("target/begun")
        return subprocess.Popen([sys.executable, self.root / "tests/gate", *words], stdout=subprocess.PIPE, text=True)

    def finish(self, gate):
        self.output = gate.communicate()[0]
        return gate.returncode, " ".join((self.root / "target/begun").read_text().split())

    def gate(self, *words):
        return self.finish(self.start(*words))

    def test_only_changed_inputs_repeat_a_step(self):
        self.define(seeds="true", site='true\ninputs = "all"')
        self.assertEqual([self.gate(), self.gate()], [(0, "seeds site"), (0, "")])
        self.write("manual.md")
        self.assertEqual(self.gate(), (0, "site"))
        self.write("code.rs")
        self.assertEqual([self.gate("--list"), self.gate("seeds")], [(3, ""), (0, "seeds")])
        self.assertEqual(self.gate("--again", "seeds"), (0, "seeds"))
        self.assertEqual(self.gate("seed"), (1, ""))

    def test_skipped_step_has_not_passed(self):
        self.define(a='skip "no Docker"', b="true")
        self.assertEqual([self.gate(), self.gate()], [(3, "a b"), (3, "a")])
        self.assertEqual(self.gate("--allow-skips"), (0, "a"))
        self.assertRegex(self.output, r"\na +skipped .* no Docker\n")

    def test_only_a_required_step_ends_the_run(self):
        self.define(a="false; true", b="sleep 600\nminutes_max = 0.02", c="false\nrequired = true", d="true")
        code, begun = self.gate()
        self.assertEqual((code, begun[-1]), (1, "c"))
        self.assertIn("0 passed, 3 failed, 1 skipped", self.output)

    def test_interrupted_run_goes_on(self):
        self.define(a="true", b="test -e target/waits || { echo hangs; touch target/waits; sleep 600; }", c="true")
        gate = self.start("--allow-skips")
        until((self.root / "target/waits").exists)
        gate.send_signal(signal.SIGTERM)
        self.assertEqual(self.finish(gate), (3, "a b"))
        self.assertIn("b was interrupted:\nhangs", self.output)
        self.assertEqual(self.gate(), (0, "b c"))

    def test_seed_stays_until_it_passes(self):
        self.define(a="echo $SEED >>target/begun; test -e code")
        code, first = self.gate()
        self.assertEqual((code, self.gate("--again")), (1, (1, first)))
        self.write("code")
        self.assertEqual(self.gate(), (0, first))
        self.assertNotEqual(self.gate("--again")[1], first)

    def test_small_run_does_not_count_as_a_whole_one(self):
        self.define(a="true\nparts = [1, 2]\nsmall.parts = [1]")
        self.assertEqual([self.gate("--small"), self.gate()], [(0, "a"), (0, "a a")])

    def test_change_during_a_step_voids_it(self):
        self.define(a="touch code")
        self.assertEqual(self.gate(), (3, "a"))

    def test_quiet_step_waits_for_the_background(self):
        waits = "until test -e target/b; do sleep 0.1; done; sleep 0.5; touch target/a\nbackground = true"
        self.define(a=waits, b="touch target/b", c="test -e target/a\nquiet = true")
        self.assertEqual(self.gate()[0], 0)

    def test_each_release_is_upgraded(self):
        upgrades = steps.choose(steps.read(ROOT, small=False), ["upgrade"])
        self.assertEqual([step.name for step in upgrades], [f"upgrade-{commit}" for commit in builds.releases()])


unittest.main()
