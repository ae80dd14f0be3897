"""The exempt list in .ruff.toml, which ruff and mypy skip, and a rule that ruff checks in part."""

import configparser
import re
import tomllib
import unittest
from pathlib import Path

from tests.support import checkout
from tools.processes import ROOT


def exempt_files():
    return tomllib.loads(Path(ROOT, ".ruff.toml").read_text("utf-8"))["extend-exclude"]


class ExemptFilesTest(unittest.TestCase):
    """Each of them was there before the checkers."""

    def test_the_list_names_files_that_exist_once(self):
        paths = exempt_files()
        missing = [path for path in paths if not Path(ROOT, path).exists()]
        self.assertEqual(missing, [], "moved or gone: a new file of that name would not be checked")
        self.assertEqual(len(paths), len(set(paths)))

    def test_mypy_skips_the_same_source_files(self):
        settings = configparser.ConfigParser()
        settings.read(Path(ROOT, ".mypy.ini"), "utf-8")
        paths = set(checkout.paths("*.py", "raftnet/**/*.py", "tools/**/*.py", ".ci/**/*.py"))
        skipped = {path for path in paths if re.search(settings["mypy"]["exclude"], path)}
        self.assertEqual(skipped, paths.intersection(exempt_files()))


class AnnotationsTest(unittest.TestCase):
    def test_one_module_evaluates_annotations(self):
        """ruff bans the functions that do, but skips the exempt files, and sees no attributes."""
        evaluation = re.compile(
            r"\.__(annotations|annotate|value|bound|constraints)__\b(?! = )"
            r"|\b(inspect\.signature|get_type_hints)\(|\bannotationlib\b"
        )
        modules = [
            path.relative_to(ROOT).as_posix()
            for path in Path(ROOT, "raftnet").rglob("*.py")
            if evaluation.search(path.read_text("utf-8"))
        ]
        self.assertEqual(modules, ["raftnet/annotations.py"])


if __name__ == "__main__":
    unittest.main()
