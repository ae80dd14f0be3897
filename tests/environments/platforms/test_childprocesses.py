"""Child processes run their parent's copy of raftnet, with the real standard library."""

import json
import os
import shutil
import subprocess
import sysconfig
import tempfile
import unittest
import venv
from pathlib import Path

from tools.processes import ROOT

LIMIT_S = 120
# An installed raftnet prints the (command, environment) of each kind of child.
PARENT = """
import json, sys
sys.path.insert(-1, sys.argv[1])        # after the standard library, before site-packages
from raftnet.localcluster.processes import LocalCluster
from raftnet.localcluster.webprocess import WebProcess
from raftnet.childprocess import module_command
with LocalCluster(1, 5001) as cluster:
    print(json.dumps([module_command("raftnet.server.snapshotchild"),
                      module_command("raftnet.zatt.helper", "127.0.0.1:5001"),
                      (cluster.nodes[0].command, None), (WebProcess(cluster, 8080).command, None)]))
"""
# Replaces the program of each child in the parent's copy.
CHILD = """
import asyncio, dataclasses, sys
print(__name__, *sys.argv[1:2])
"""


def add_impostors(folder: Path, *names: str) -> None:
    for name in names:
        (folder / name).mkdir(parents=True)
        (folder / name / "__init__.py").write_text("raise SystemExit(f'imported {__file__}')")


class Children(unittest.TestCase):
    """Another raftnet and backports are in site-packages and in the current folder."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.environment = {
            name: value for name, value in os.environ.items() if name != "PYTHONPATH"
        }
        base = self.folder / "venv"
        venv.create(base, symlinks=True)
        self.python = str(base / "bin" / "python")
        packages = sysconfig.get_path("purelib", "venv", {"base": base, "platbase": base})
        for place in (Path(packages), self.folder):
            add_impostors(place, "raftnet", "asyncio", "dataclasses")

    def output(self, command: list[str], environment: dict[str, str] | None = None) -> str:
        done = subprocess.run(
            command,
            env=environment or self.environment,
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout

    def test_children_of_an_installed_copy(self):
        target = self.folder / "target"
        shutil.copytree(Path(ROOT, "raftnet"), target / "raftnet")
        add_impostors(target, "asyncio", "dataclasses")
        for name in ("__main__", "server/snapshotchild", "zatt/helper"):
            (target / "raftnet" / f"{name}.py").write_text(CHILD)
        children = json.loads(self.output([self.python, "-P", "-c", PARENT, str(target)]))
        for child, word in zip(children, ("", "127.0.0.1:5001", "node", "web"), strict=True):
            with self.subTest(word or "snapshot"):
                self.assertEqual(self.output(*child).split(), ["__main__", *word.split()])

    def test_scripts_of_a_checkout_with_a_safe_path(self):
        for script in ("node.py", "mqclient.py"):
            with self.subTest(script):
                text = self.output(
                    [self.python, os.path.join(ROOT, script), "--version"],
                    self.environment | {"PYTHONSAFEPATH": "1"},
                )
                self.assertRegex(text, r"^raftnet \d")


if __name__ == "__main__":
    unittest.main()
