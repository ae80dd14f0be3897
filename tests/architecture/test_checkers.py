"""The list of files in .ruff.toml that ruff and mypy leave out."""

import os
import tomllib
import unittest

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))


class UncheckedFilesTest(unittest.TestCase):
    """Each of them was there before the checkers."""

    def test_the_list_names_files_that_exist_once(self):
        with open(os.path.join(ROOT, ".ruff.toml"), "rb") as file:
            paths = tomllib.load(file)["extend-exclude"]
        self.assertEqual([path for path in paths if not os.path.exists(os.path.join(ROOT, path))],
                         [], "moved or gone: a new file of that name would not be checked")
        self.assertEqual(len(paths), len(set(paths)))


if __name__ == "__main__":
    unittest.main()
