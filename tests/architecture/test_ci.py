"""`.ci/run WORD...` chooses checks by their names, and needs the releases."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest

from tools.processes import ROOT


@unittest.skipUnless(sys.platform == "linux" and shutil.which("bash"), "needs Linux and bash")
class ChoosingTest(unittest.TestCase):
    def run_with(self, *words, **variables):
        done = subprocess.run(
            ["bash", f"{ROOT}/.ci/run", *words],
            capture_output=True,
            text=True,
            env=os.environ | variables,
            timeout=60,
            check=False,
        )
        return done.returncode, done.stdout.splitlines(), done.stderr

    def test_words_choose_checks_with_their_needs(self):
        self.assertEqual(
            self.run_with("--list", "BOTO3", "exactly once"),
            (0, ["SQS with boto3 (needs boto3)", "exactly once"], ""),
        )
        self.assertGreater(len(self.run_with("--list")[1]), 50)

    def test_quick_is_six_checks_and_the_named_ones(self):
        quick = [
            "simulated clusters 1 to 10",
            "ruff check (needs dev)",
            "ruff format (needs dev)",
            "mypy (needs dev)",
            "the suite (needs strace zsh)",
            "counts (needs strace)",
        ]
        self.assertEqual(self.run_with("--list", "--quick"), (0, quick, ""))
        self.assertEqual(
            self.run_with("--quick", "ruff", "exactly once", "--list"),
            (0, [*quick, "exactly once"], ""),
        )

    def test_it_fails_without_the_history(self):
        with tempfile.TemporaryDirectory() as empty:
            status, lines, _ = self.run_with("exactly once", GIT_DIR=empty)
        self.assertEqual((status, lines[-1]), (1, "0 passed, 1 failed"))
        self.assertIn("git fetch --unshallow", "\n".join(lines))

    def test_a_word_that_is_in_no_name_is_refused_before_anything_runs(self):
        status, lines, error = self.run_with("ruff", "s*e")
        self.assertEqual((status, lines, error.count("\n")), (2, [], 1))
        self.assertIn("no check has 's*e' in its name", error)


@unittest.skipUnless(sys.platform == "linux" and shutil.which("bash"), "needs Linux and bash")
class IdleChecksTest(unittest.TestCase):
    def verdict(self, limit_s, command):
        script = f'. .ci/checks.sh; LIMIT_S={limit_s}; when_idle idle sh -c "$1"; finish'
        done = subprocess.run(
            ["bash", "-c", script, "bash", command],
            cwd=ROOT,
            text=True,
            capture_output=True,
            timeout=600,
            check=False,
        )
        return done.stdout.splitlines()[-1]

    def test_only_cpu_time_counts_towards_the_limit(self):
        self.assertEqual(self.verdict(1, 'sleep 2; [ "$(ulimit -t)" = 1 ]'), "1 passed, 0 failed")

    def test_the_last_checks_get_the_usual_priority(self):
        if subprocess.run(["nice", "-n", "-1", "true"], capture_output=True, check=False).stderr:
            self.skipTest("only root may raise a priority")
        waiting = f'until [ "$(nice)" = {os.nice(0)} ]; do sleep 0.1; done'
        self.assertEqual(self.verdict(60, waiting), "1 passed, 0 failed")


if __name__ == "__main__":
    unittest.main()
