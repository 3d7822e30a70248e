"""Tests tests/gate, in a repository with steps of its own."""

import re
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from harness import ROOT, until

TABLES = """
groups = { product = "gate", deploy = "deploy", searches = "soak", slowest = "soak" }
inputs = { code = ["code*", ":!code-of-a-benchmark"], all = ["."] }
"""
DEFAULTS = {"group": '"product"', "inputs": '["code"]'}
SEARCH = '\ngroup = "searches"\ncovers = "5 seeds"'
SLOW = '\ngroup = "slowest"'
# Ends a soak as its time would, but at a known point.
STOP = "kill $PPID; while sleep 0.1; do :; done"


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
        text = TABLES
        for name, script in scripts.items():
            run, _, fields = script.partition("\n")
            text += f"[step.{name}]\nrun = 'echo {name} >>target/begun; {run}'\n{fields}\n"
            text += "".join(f"{key} = {value}\n" for key, value in DEFAULTS.items() if f"{key} =" not in fields)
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
        self.define(seeds="true", site='true\ninputs = ["all"]')
        self.assertEqual([self.gate(), self.gate()], [(0, "seeds site"), (0, "")])
        self.write("manual.md")
        self.assertEqual(self.gate(), (0, "site"))
        self.write("code.rs")
        self.assertEqual([self.gate("--list"), self.gate("seeds")], [(3, ""), (0, "seeds")])
        self.assertEqual(self.gate("--again", "seeds"), (0, "seeds"))
        self.assertEqual(self.gate("seed"), (1, ""))

    def test_step_depends_on_its_own_files(self):
        self.define(a="cat tests/own || true", b='true\ninputs = ["code", "code-of-a-benchmark"]')
        self.assertEqual(self.gate(), (0, "a b"))
        for name, repeated in ("tests/own", "a"), ("code-of-a-benchmark", "b"), ("tests/other", ""):
            self.write(name)
            self.assertEqual(self.gate(), (0, repeated))

    def test_step_depends_on_the_file_behind_a_link(self):
        self.define(a="cat tests/link")
        self.write("tests/file")
        (self.root / "tests/link").symlink_to("file")
        self.assertEqual([self.gate(), self.gate()], [(0, "a"), (0, "")])
        self.write("tests/file", "changed")
        self.assertEqual(self.gate(), (0, "a"))

    def test_gate_leaves_out_deploy_and_soak(self):
        self.define(a="true", b='true\ngroup = "deploy"', c="true" + SEARCH, d="true" + SLOW)
        self.assertEqual([self.gate(), self.gate("deploy"), self.gate("soak")], [(0, "a"), (0, "b"), (0, "c d")])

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

    def test_failure_is_replayed_without_its_result(self):
        self.define(a="echo $SEED >>target/begun; false")
        first = self.gate()
        words = re.findall(r"replay: tests/gate (.*)", self.output)[0].split()
        shutil.rmtree(self.root / "target/gate")
        self.assertEqual(self.gate(*words), first)

    def test_soak_repeats_only_searches_each_time_with_a_new_seed(self):
        search = "echo $SEED >>target/seeds; (($(wc -l <target/seeds) < 3)) || { " + STOP + "; }"
        self.define(a=search + SEARCH, b="true" + SLOW)
        self.assertEqual(self.gate("soak", "--minutes=60"), (3, "a b a a"))
        self.assertRegex(self.output, r"\na +passed .* 2 × 5 seeds\n")
        self.assertEqual(len(set((self.root / "target/seeds").read_text().split())), 3)

    def test_next_soak_begins_where_the_time_ran_out(self):
        self.define(a="sleep 600" + SEARCH, b="sleep 600" + SLOW)
        self.assertEqual(self.gate("soak", "--minutes=1e-9")[0], 3)
        self.assertRegex(self.output, r"\na +not run .* the time ran out\nb +not run .* no time was left\n")
        self.define(a="echo; sleep 600" + SEARCH, b=STOP + SLOW)
        self.assertEqual(self.gate("soak", "--minutes=60"), (3, "b"))

    def test_soak_that_has_used_its_time_passes(self):
        self.define(a="true" + SLOW, b="sleep 600" + SEARCH)
        code, _ = self.gate("soak", "--minutes=0.05")
        # On a busy machine, even the first step may not finish.
        self.assertEqual(code, 0 if "runs: 1 passed" in self.output else 3)

    def test_end_of_a_soak_hides_no_violation(self):
        finds = 'test -e target/found || { touch target/found; echo "seed 7: two holders"; }; '
        self.define(a=finds + STOP + SEARCH, b="true" + SLOW)
        self.assertEqual(self.gate("soak", "--minutes=60"), (1, "a"))
        self.assertIn("seed 7: two holders", self.output)
        self.assertRegex(self.output, r"\nb +not run .* the soak was interrupted\n")
        # It goes first, and has failed until it passes.
        self.assertEqual(self.gate("soak", "--minutes=60", "--again"), (1, "a"))
        self.assertIn("seed 7: two holders", self.output)

    def test_end_of_a_soak_hides_no_failed_test(self):
        self.define(a='trap "echo some::test --- FAILED; exit" TERM; ' + STOP + SLOW)
        self.assertEqual(self.gate("soak", "--minutes=60"), (1, "a"))

    def test_long_step_that_has_failed_goes_first_only_once(self):
        self.define(a="false" + SLOW, b=STOP + SLOW)
        self.gate("a")
        self.define(a="sleep 600" + SLOW, b=STOP + SLOW)
        self.gate("a", "--minutes=1e-9")
        self.assertEqual(self.gate("soak", "--minutes=60"), (3, "b"))

    def test_other_seed_does_not_erase_a_failure(self):
        self.define(a="test $SEED = 0")
        self.assertEqual([self.gate(), self.gate("--seed=0")], [(1, "a"), (1, "")])

    def test_only_a_soak_may_run_out_of_time(self):
        self.define(a="true")
        self.assertEqual(self.gate("--minutes=1"), (1, ""))

    def test_soak_goes_on_after_a_failure(self):
        self.define(a="false" + SEARCH, b="true" + SLOW)
        self.assertEqual(self.gate("soak", "--minutes=60"), (1, "a b"))

    def test_change_during_a_step_voids_it(self):
        self.define(a="touch code")
        self.assertEqual(self.gate(), (3, "a"))

    def test_quiet_step_waits_for_the_background(self):
        waits = "until test -e target/b; do sleep 0.1; done; sleep 0.5; touch target/a\nbackground = true"
        self.define(a=waits, b="touch target/b", c="test -e target/a\nquiet = true")
        self.assertEqual(self.gate()[0], 0)


unittest.main()
