"""Every entry point names the Python version that it needs. The old version is imitated."""

import ast
import re
import subprocess
import sys
import unittest
from pathlib import Path

from tools.processes import ROOT

TOOLS = [
    f"tools/{name}"
    for row in Path(ROOT, "tools", "README.md").read_text().splitlines()
    if row.startswith("| `")
    for name in re.findall(r"`(\w+\.py)`", row.split("|")[1])
]
SCRIPTS = ["node.py", "mqclient.py", *TOOLS]
# Standard modules may look at the version themselves, so it changes when raftnet is imported.
OLD_PYTHON = """
import runpy, sys
class Finder:
    def find_spec(name, *_):
        if name == "raftnet":
            sys.version_info = (3, 13, 5, "final", 0)
sys.meta_path.insert(0, Finder)
sys.argv.append("--help")
"""


def run(code: str) -> subprocess.CompletedProcess:
    return subprocess.run(
        [sys.executable, "-S", "-c", OLD_PYTHON + code],
        cwd=ROOT,
        timeout=120,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )


class OldPython(unittest.TestCase):
    def test_every_entry_point_names_the_version(self):
        self.assertIn("tools/localcluster.py", SCRIPTS)
        for code in (
            "import raftnet",
            "from raftnet.client import Client",
            *(
                f"runpy.run_module({name!r}, run_name='__main__')"
                for name in ("raftnet", "raftnet.zatt.zattd")
            ),
            *(f"runpy.run_path({name!r}, run_name='__main__')" for name in SCRIPTS),
        ):
            with self.subTest(code):
                done = run(code)
                self.assertEqual(done.returncode, 1)
                self.assertRegex(done.stderr, r"Error: raftnet needs Python 3\.14 .* 3\.13: .*\n\Z")

    def test_old_versions_can_parse_the_code_before_the_check(self):
        for name in ("raftnet/__init__.py", *SCRIPTS):
            with self.subTest(name):
                ast.parse(Path(ROOT, name).read_bytes(), name, feature_version=(3, 8))


if __name__ == "__main__":
    unittest.main()
