"""The help screens of the tools."""

import os
import subprocess
import sys
import unittest

from tools.processes import ROOT

TOOLS = ("bench", "clientcost", "count", "decode", "demo", "encode", "exactlyonce",
         "exactlyonceworker", "experiment", "httpbench", "netem", "simulate")


class HelpTest(unittest.TestCase):
    def test_each_screen_fits_80_columns_and_has_an_example(self) -> None:
        for name in TOOLS:
            with self.subTest(name):
                text = subprocess.run(
                    [sys.executable, os.path.join(ROOT, "tools", f"{name}.py"), "--help"],
                    env={**os.environ, "COLUMNS": "80"}, capture_output=True, text=True,
                    check=True, timeout=60).stdout
                self.assertEqual([line for line in text.splitlines() if len(line) > 80], [])
                self.assertIn(f"python3 tools/{name}.py ", text.partition("\nexample")[2])
