"""The exempt list in .ruff.toml: the files that ruff and mypy skip."""

import configparser
import re
import tomllib
import unittest
from pathlib import Path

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
        source = [*Path(ROOT).glob("*.py")]
        for folder in ("raftnet", "tools", ".ci"):
            source += Path(ROOT, folder).rglob("*.py")
        paths = {path.relative_to(ROOT).as_posix() for path in source}
        skipped = {path for path in paths if re.search(settings["mypy"]["exclude"], path)}
        self.assertEqual(skipped, paths.intersection(exempt_files()))


if __name__ == "__main__":
    unittest.main()
