"""The help of every program. tests/cli/test_help.py checks the commands of mqclient.py."""

import os
import subprocess
import sys
import unittest

from tests.environments.platforms.test_oldpython import SCRIPTS
from tools.processes import ROOT

PROGRAMS = [
    *([script] for script in SCRIPTS),
    ["tools/exactlyonceworker.py"],
    ["-m", "raftnet.zatt.zattd"],
    *(["-m", "raftnet", *words] for words in ([], ["cluster"], ["node"], ["web"])),
]
OVERVIEWS = (["mqclient.py"], ["-m", "raftnet"])  # each of their commands has examples


class Help(unittest.TestCase):
    def test_it_fits_80_columns_and_has_an_example(self):
        for program in PROGRAMS:
            with self.subTest(program):
                text = subprocess.run(
                    [sys.executable, *program, "--help"],
                    cwd=ROOT,
                    timeout=60,
                    check=True,
                    env=os.environ | {"COLUMNS": "80"},
                    stdin=subprocess.DEVNULL,
                    capture_output=True,
                    text=True,
                ).stdout
                self.assertIn("usage: ", text)
                if program in OVERVIEWS:
                    *lines, manual_folder = text.splitlines()
                    self.assertTrue(os.path.samefile(manual_folder, f"{ROOT}/raftnet/docs"))
                    self.assertTrue(os.path.isabs(manual_folder))
                    text = "\n".join(lines)
                self.assertEqual([line for line in text.splitlines() if len(line) > 80], [])
                if program not in OVERVIEWS:
                    self.assertRegex(text, r"(?s)\nexamples?:.*(\.py|raftnet|zattd)")


if __name__ == "__main__":
    unittest.main()
