"""The examples of docs/switching/celery.md and README.md, as they are printed.

python -m unittest tests.celery.long_manual
"""

import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import unittest
from pathlib import Path
from unittest import mock

from tests.celery.project import LIMIT_S, kill
from tests.support import blocks
from tests.support.secretfiles import secret_file
from tools.processes import ROOT, LocalCluster, die_with_parent, own_environment

PAGE = "raftnet/docs/switching/celery.md"
TASKS, SESSION, TOKEN, EXPORT, PREFIX, SETTINGS, COUNTDOWN = blocks.read(PAGE)
PROGRAMS = {
    "python3": sys.executable,
    "raftnet": f"{sys.executable} -m raftnet",
    "celery": f"{sys.executable} -m celery",
}
PRODUCER = """
from celery import Celery
print(Celery({}).send_task("tasks.add", (4, 5)).get())
"""


def install_entry_points(folder):
    """Write the metadata of an installation, and return its folder. long_url.py uses a wheel."""
    project = tomllib.loads(Path(ROOT, "pyproject.toml").read_text("utf-8"))["project"]
    lines = []
    for group, entries in project["entry-points"].items():
        lines += [f"[{group}]", *(f"{name} = {target}" for name, target in entries.items())]
    metadata = folder / "raftnet-0.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: raftnet\nVersion: 0\n", "utf-8")
    (metadata / "entry_points.txt").write_text("\n".join(lines), "utf-8")
    return metadata


class Examples(unittest.TestCase):
    def shell(self, command, **options):
        program, _, arguments = command.partition(" ")
        return subprocess.Popen(
            f"exec {PROGRAMS[program]} {arguments}",
            shell=True,
            text=True,
            cwd=self.folder,
            env=self.variables,
            start_new_session=True,
            preexec_fn=die_with_parent,  # noqa: PLW1509
            **options,
        )

    def output(self, command, source=None):
        process = self.shell(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.addCleanup(kill, process)
        output, _ = process.communicate(source, LIMIT_S)
        self.assertEqual(process.returncode, 0, command)
        return output

    def prepare(self, cluster):
        """Make a folder with an installation's metadata and the page's application."""
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self.metadata = install_entry_points(self.folder)
        self.variables = own_environment() | {
            "PYTHONPATH": ROOT,
            "C_FORCE_ROOT": "1",
            "RAFTNET_SERVERS": cluster.addresses[0],
        }
        (self.folder / "tasks.py").write_text(TASKS.text, "utf-8")

    def take(self, step):
        command = step.command.strip()
        if command.endswith(" &"):
            worker = self.shell(command.removesuffix(" &"), stdout=subprocess.DEVNULL)
            self.addCleanup(kill, worker)
        elif "..." in step.shown:
            output = self.output(command)
            self.assertTrue(blocks.comes(output, step.shown), output)
        else:
            self.assertEqual(self.output(command), step.shown)

    def test_a_token_with_a_prefix(self):
        self.prepare(self.enterContext(LocalCluster(1, secret=secret_file())).start())
        (create,) = blocks.steps(TOKEN)
        with mock.patch.dict(self.variables, RAFTNET_SECRET_FILE=secret_file()):
            url = self.output(create.command)
        self.assertTrue(blocks.comes(url, create.shown), url)
        self.assertEqual(EXPORT.text, f"export RAFTNET_URL={create.shown}")
        del self.variables["RAFTNET_SERVERS"]
        self.variables["RAFTNET_URL"] = url.strip()
        (self.folder / "tasks.py").write_text(TASKS.text + PREFIX.text, "utf-8")
        for step in blocks.steps(SESSION):
            self.take(step._replace(command=step.command.replace("-q celery", "-q shop/celery")))

    def test_they_print_what_the_page_shows(self):
        self.prepare(self.enterContext(LocalCluster(1)).start())
        (self.folder / "celeryconfig.py").write_text(SETTINGS.text, "utf-8")
        for step in blocks.steps(SESSION) + blocks.steps(COUNTDOWN):
            self.take(step)

        readme = Path(ROOT, "README.md").read_text("utf-8")
        urls = dict(re.findall(r"`(CELERY_\w+)=(\S+)`", readme))
        with mock.patch.dict(self.variables, urls):
            self.assertEqual(self.output("python3 -", PRODUCER.format("")), "9\n")

        shutil.rmtree(self.metadata)  # the page's settings need no installation
        source = PRODUCER.format('config_source="celeryconfig"')
        self.assertEqual(self.output("python3 -", source), "9\n")


if __name__ == "__main__":
    unittest.main()
