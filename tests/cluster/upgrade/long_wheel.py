"""The source archive, the wheel that is built from it, and an upgrade of the newest release's
installation with that wheel. Needs the packages build, setuptools and jedi."""

import glob
import importlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet import VERSION
from tests.environments.platforms.long_installed import make_environment, pip
from tests.project.architecture.test_documents import faults, read
from tests.support import blocks, releases
from tools.processes import ROOT, LocalCluster, NodeProcess

LIMIT_S = 300.0
BUILD = (sys.executable, "-m", "build", "--no-isolation")
PRIVATE = (
    "tools/deploy/.env",
    "tools/deploy/tokens.env",
    "tools/deploy/cluster.secret",
    "tools/deploy/daily.backup",
    "tools/raftnet-data/127.0.0.1-5001/log",
)


class WheelTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        cls.tracked = cls.call("git", "-C", ROOT, "ls-files").stdout.splitlines()
        for name in (*cls.tracked, *PRIVATE):  # a copy, because other checks build too
            (path := cls.folder / "source" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(Path(ROOT, "README.md" if name in PRIVATE else name), path)
        cls.call(*BUILD, "--outdir", ".", "source")
        (wheel,) = cls.folder.glob("*.whl")
        shutil.unpack_archive(wheel, cls.folder / "unpacked", "zip")

    @classmethod
    def call(cls, *words):
        done = subprocess.run(
            words, cwd=cls.folder, capture_output=True, text=True, timeout=LIMIT_S, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done

    def test_the_source_archive_has_the_whole_project_and_nothing_private(self):
        with tarfile.open(self.folder / f"raftnet-{VERSION}.tar.gz") as archive:
            names = {
                each.name.partition("/")[2]
                for each in archive
                if each.isfile() and ".egg-info/" not in each.name
            }
        self.assertEqual(names - {"PKG-INFO", "setup.cfg"}, set(self.tracked))

    def test_the_links_of_the_installed_manual_resolve(self):
        root = str(self.folder / "unpacked")
        pages = glob.glob("raftnet/**/*.md", root_dir=root, recursive=True)
        self.assertIn("[frame](../protocol.md)", read("raftnet/docs/exploring/netcat.md", root))
        self.assertEqual(
            [each for page in pages for each in faults(page, read(page, root), root)], []
        )

    def test_the_wheel_has_every_file_of_the_manual(self):
        manual = [name for name in self.tracked if name.startswith("raftnet/docs/")]
        self.assertGreater(len(manual), 60)
        unpacked = self.folder / "unpacked"
        self.assertEqual([name for name in manual if not (unpacked / name).is_file()], [])

    def test_an_editor_completes_an_app_and_a_client(self):
        jedi = importlib.import_module("jedi")
        jedi.settings.cache_directory = str(self.folder / "cache")
        for code, name in (("App('shop').", "task"), ("Client().queue().", "enqueue")):
            script = jedi.Script(
                f"from raftnet import App, Client\n{code}",
                project=jedi.Project(self.folder / "unpacked"),
            )
            self.assertIn(name, [each.name for each in script.complete()])

    def test_the_manuals_command_replaces_the_newest_release(self):
        release, prefix = str(self.folder / "release"), str(self.folder / "installed")
        self.enterContext(mock.patch.dict(os.environ, PIP_COMPILE="0"))
        releases.unpack(releases.LAST_RELEASE, release, ".ci", "pyproject.toml", "*.md")
        self.call(*BUILD, "--wheel", release)
        pip(make_environment(f"{prefix}-old"), "install", *glob.glob(f"{release}/dist/*.whl"))
        os.symlink(f"{prefix}-old", prefix)
        program = f"{prefix}/bin/raftnet"
        old = self.call(program, "--version").stdout.split()[1]
        self.enterContext(
            mock.patch.object(
                NodeProcess, "command", property(lambda node: [program, "node", *node.arguments])
            )
        )
        cluster = self.enterContext(LocalCluster(2, status_s=LIMIT_S)).start(LIMIT_S)
        first, second = cluster.nodes
        client = (program, "-s", ",".join(cluster.addresses))
        self.call(*client, "enqueue", "kept")

        command = next(
            block.text
            for block in blocks.read("raftnet/docs/operating/upgrade.md")
            if block.heading == "Upgrade the nodes"
        )
        self.call("sh", "-c", command.replace("/opt/raftnet", prefix))
        self.assertEqual(self.call(program, "--version").stdout, f"raftnet {VERSION}\n")
        self.assertEqual(second.interrupt(LIMIT_S), 0)
        second.start().wait_ready(LIMIT_S)
        self.assertEqual(self.call(*client, "dequeue").stdout, "kept\n")
        self.assertCountEqual(
            self.call(*client, "status").stderr.splitlines(),
            [
                f"raftnet: version {old} runs on {first.address}",
                f"raftnet: version {VERSION} runs on {second.address}",
            ],
        )
        nodes = json.loads(self.call(*client, "status", "--json").stdout)["nodes"]
        self.assertEqual([node["version"] for node in nodes], [old, VERSION])


if __name__ == "__main__":
    unittest.main()
