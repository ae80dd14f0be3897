"""The module cleanups of earlier test files have run. Under pytest, conftest.py ensures that."""

import subprocess
import unittest


class CleanupsTest(unittest.TestCase):
    def test_programs_are_no_longer_started_as_forks(self):
        self.assertEqual(subprocess.Popen.__module__, "subprocess")
