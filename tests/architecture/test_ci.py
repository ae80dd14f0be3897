"""`.ci/run WORD...` chooses checks by their names."""

import shutil
import subprocess
import unittest

from tools.processes import ROOT


@unittest.skipUnless(shutil.which("bash"), "needs bash")
class ChoosingTest(unittest.TestCase):
    def run_with(self, *words):
        done = subprocess.run(["bash", f"{ROOT}/.ci/run", *words], capture_output=True, text=True,
                              timeout=60, check=False)
        return done.returncode, done.stdout.splitlines(), done.stderr

    def test_words_choose_checks_with_their_needs(self):
        self.assertEqual(self.run_with("--list", "BOTO3", "exactly once"),
                         (0, ["SQS with boto3 (needs boto3)", "exactly once"], ""))
        self.assertGreater(len(self.run_with("--list")[1]), 50)

    def test_a_word_that_is_in_no_name_is_refused_before_anything_runs(self):
        status, lines, error = self.run_with("ruff", "s*e")
        self.assertEqual((status, lines, error.count("\n")), (2, [], 1))
        self.assertIn("no check has 's*e' in its name", error)


if __name__ == "__main__":
    unittest.main()
