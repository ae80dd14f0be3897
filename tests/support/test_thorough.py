"""`python3 -m tests.thorough` selects every test that `runs` can make longer, and no other."""

import importlib
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from tests import thorough

HEAD = "import unittest\nfrom tests.thorough import only_thorough, runs\n"
CASE = """
class Case(unittest.TestCase):
    def test_other(self): pass
"""
BOTH = ["test_it", "test_other"]


class SelectionTest(unittest.TestCase):
    def selected(self, source, base=""):
        """Return the selected tests of `Case` in a module with this source."""
        with (
            tempfile.TemporaryDirectory() as folder,
            mock.patch.dict(sys.modules),
            mock.patch.object(sys, "path", [folder, *sys.path]),
        ):
            Path(folder, "examplebase.py").write_text(base)
            Path(folder, "example.py").write_text(HEAD + source)
            return thorough._Loader().getTestCaseNames(importlib.import_module("example").Case)

    def test_a_test_that_reaches_runs_or_is_marked_is_selected_alone(self):
        for rest in (
            "    def test_it(self): runs(1, 2)",
            "    async def test_it(self): return lambda: runs(1, 2)",
            "    @only_thorough\n    def test_it(self): pass",
            "    @unittest.skipUnless(runs(0, 1), '')\n    def test_it(self): pass",
            (
                "    def test_it(self): self.helper()\n    def helper(self): count()\n"
                "def count(): return runs(1, 2)"
            ),
        ):
            with self.subTest(rest):
                self.assertEqual(self.selected(CASE + rest), ["test_it"])

    def test_a_call_that_may_affect_any_test_selects_all(self):
        for rest in (
            "SEEDS = runs(1, 2)",
            "    seeds = runs(1, 2)",
            "def count(): return runs(1, 2)\nSEEDS = count()",
            "def setUpModule(): runs(1, 2)",
            "    def setUp(self): runs(1, 2)",
            "    def setUpClass(cls): cls.helper()\n    def helper(cls): runs(1, 2)",
            "    async def asyncSetUp(self): runs(1, 2)",
            "    def __init__(self): runs(1, 2)",
            "class Helper:\n    def work(self): runs(1, 2)",
        ):
            with self.subTest(rest):
                self.assertEqual(self.selected(f"{CASE}    def test_it(self): pass\n{rest}"), BOTH)

    def test_an_inherited_test_is_selected_with_its_helper_in_either_module(self):
        source = f"import examplebase{CASE}    ".replace("unittest.TestCase", "examplebase.Case")
        base = f"{CASE}    def test_it(self): self.count()\n"
        count = "def count(self): return runs(1, 2)"
        self.assertEqual(self.selected(source + count, f"import unittest{base}"), ["test_it"])
        self.assertEqual(self.selected(source + "pass", f"{HEAD}{base}    {count}"), ["test_it"])
