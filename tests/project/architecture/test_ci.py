"""`.ci/run` chooses checks by their names, parts and last results, and needs the releases."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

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
            "the short suite (needs strace zsh)",
            "counts (needs strace)",
        ]
        self.assertEqual(self.run_with("--list", "--quick"), (0, quick, ""))
        self.assertEqual(
            self.run_with("--quick", "ruff", "exactly once", "--list"),
            (0, [*quick, "exactly once"], ""),
        )

    def test_the_whole_gate_has_each_check_once_and_the_whole_suite(self):
        _, checks, _ = self.run_with("--list")
        self.assertEqual(len(checks), len(set(checks)))
        suites = [check for check in checks if " suite" in check]
        self.assertEqual(suites, ["the whole suite (needs strace zsh)"])

    def test_the_parts_cover_each_check_exactly_once(self):
        for count, options in ((1, []), (2, []), (6, []), (3, ["--quick", "sqs"]), (4, ["ruff"])):
            with self.subTest(count=count, options=options):
                _, whole, _ = self.run_with("--list", *options)
                parts = []
                for number in range(1, count + 1):
                    status, part, _ = self.run_with(f"--part={number}/{count}", "--list", *options)
                    self.assertEqual(status, 0)
                    parts.append(part)
                self.assertCountEqual([check for part in parts for check in part], whole)
                self.assertLessEqual(max(map(len, parts)) - min(map(len, parts)), 1)

    def test_a_wrong_part_is_refused(self):
        for value in ([], ["2"], ["0/3"], ["4/3"], ["1/0"], ["08/09"], ["a/b"], ["--quick"]):
            with self.subTest(value):
                status, lines, error = self.run_with("--list", "--part", *value)
                self.assertEqual((status, lines, error.count("\n")), (2, [], 1))
                self.assertIn("--part takes K/N", error)

    def test_it_fails_without_the_history(self):
        with tempfile.TemporaryDirectory() as empty:
            status, lines, _ = self.run_with("exactly once", GIT_DIR=empty)
        self.assertEqual((status, lines[-1]), (1, "0 passed, 1 failed"))
        self.assertIn("git fetch --unshallow", "\n".join(lines))

    def test_a_word_that_is_in_no_name_is_refused_before_anything_runs(self):
        status, lines, error = self.run_with("ruff", "s*e")
        self.assertEqual((status, lines, error.count("\n")), (2, [], 1))
        self.assertIn("no check has 's*e' in its name", error)


@unittest.skipUnless(
    sys.platform == "linux" and shutil.which("bash") and shutil.which("git"),
    "needs Linux, bash and git",
)
class FailedChecksTest(unittest.TestCase):
    """`--failed`, in a small gate whose checks fail while a file with their name exists."""

    GATE = """
        set -u
        . "$0/.ci/checks.sh"
        . "$0/.ci/plan.sh"
        choose "$@"
        plan require lint test ! -e lint
        plan check "one" test ! -e one
        plan check "one more" test ! -e "one more"
        plan check "two" test ! -e two
        end_planning
        start_planned require
        start_planned check
        finish
    """

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.dict(os.environ, GIT_DIR=str(self.folder / ".git")))
        subprocess.run(["git", "init", "--quiet"], cwd=self.folder, check=True)

    def gate(self, *words):
        command = ["bash", "-c", self.GATE, ROOT, *words]
        done = subprocess.run(
            command, cwd=self.folder, capture_output=True, text=True, timeout=60, check=False
        )
        self.assertEqual(done.stderr, "")
        return done.returncode, done.stdout.splitlines()[-1]

    def test_only_the_failed_checks_are_repeated_until_they_pass(self):
        self.assertEqual(self.gate("--failed"), (0, "0 passed, 0 failed"))
        (self.folder / "one more").touch()
        self.assertEqual(self.gate(), (1, "3 passed, 1 failed"))
        self.assertEqual(self.gate("--failed"), (1, "0 passed, 1 failed"))
        (self.folder / "one more").unlink()
        self.assertEqual(self.gate("--failed"), (0, "1 passed, 0 failed"))
        self.assertEqual(self.gate("--failed"), (0, "0 passed, 0 failed"))

    def test_a_run_of_other_checks_does_not_forget_a_failure(self):
        (self.folder / "two").touch()
        self.gate("two")
        self.assertEqual(self.gate("one"), (0, "2 passed, 0 failed"))
        self.assertEqual(self.gate("--failed", "--list"), (0, "two"))

    def test_the_checks_after_a_lint_error_are_still_to_run(self):
        (self.folder / "lint").touch()
        self.assertEqual(self.gate(), (1, "0 passed, 1 failed"))
        (self.folder / "lint").unlink()
        self.assertEqual(self.gate("--failed"), (0, "4 passed, 0 failed"))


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

    def test_they_all_run_but_only_one_on_each_core(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        alone = 'mkdir "$0/taken" && sleep 0.1 && rmdir "$0/taken"'
        script = '. .ci/checks.sh; for n in 1 2 3; do when_idle $n sh -c "$1" "$2"; done; finish'
        done = subprocess.run(
            ["bash", "-c", script, "bash", alone, folder],
            cwd=ROOT,
            env=os.environ | {"OMP_NUM_THREADS": "1"},  # nproc then reports one core
            text=True,
            capture_output=True,
            timeout=600,
            check=False,
        )
        self.assertEqual(done.stdout.splitlines()[-1], "3 passed, 0 failed")

    def test_the_last_checks_get_the_usual_priority(self):
        if subprocess.run(["nice", "-n", "-1", "true"], capture_output=True, check=False).stderr:
            self.skipTest("only root may raise a priority")
        waiting = f'until [ "$(nice)" = {os.nice(0)} ]; do sleep 0.1; done'
        self.assertEqual(self.verdict(60, waiting), "1 passed, 0 failed")


if __name__ == "__main__":
    unittest.main()
