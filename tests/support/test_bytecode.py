"""Copies of a program share their bytecode, and each runs its own source."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from tests.support import bytecode

# Prints the file of each module that is compiled, and then where the code says it is from.
IMPORT = """
import sys
sys.addaudithook(lambda event, about: event == "compile" and print("compiled", about[1]))
import raftnet
print(raftnet.which(), raftnet.which.__code__.co_filename)
"""


@unittest.skipUnless(os.name == "posix", "it needs symbolic links")
class SharingTest(unittest.TestCase):
    def setUp(self):
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        self.enterContext(mock.patch.object(sys, "pycache_prefix", str(self.top / "cache")))
        self.write("original", "first")
        self.assertEqual(self.start("original"), ["compiled original", "first original"])

    def write(self, folder, word):
        package = self.top / folder / "raftnet"
        package.mkdir(parents=True, exist_ok=True)
        (package / "__init__.py").write_text(f"def which(): return {word!r}")

    def start(self, folder):
        text = subprocess.check_output(
            [sys.executable, "-ES", "-X", f"pycache_prefix={sys.pycache_prefix}", "-c", IMPORT],
            cwd=self.top / folder,
            text=True,
            timeout=60,
        )
        return text.replace(f"{self.top}/", "").replace("/raftnet/__init__.py", "").splitlines()

    def test_copies_and_links_are_not_compiled_again(self):
        shutil.copytree(self.top / "original", self.top / "copy")
        (self.top / "link").mkdir()
        (self.top / "link/raftnet").symlink_to(self.top / "copy/raftnet")
        for folder, original in (("copy", "original"), ("link", "copy")):
            bytecode.share(self.top / folder, self.top / original)
            self.assertEqual(self.start(folder), [f"first {folder}"])

    def test_a_folder_with_other_source_runs_that_source(self):
        self.write("copy", "another")
        self.start("copy")
        for _ in range(2):  # it replaces the copy's own bytecode, and then the link
            bytecode.share(self.top / "copy", self.top / "original")
        self.assertEqual(self.start("copy"), ["compiled copy", "another copy"])
        self.assertEqual(self.start("original"), ["compiled original", "first original"])
