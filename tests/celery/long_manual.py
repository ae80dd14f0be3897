"""The examples of docs/celery.md and README.md, as they are printed.

    python -m unittest tests.celery.long_manual
"""

import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from tests.celery.project import LIMIT_S, kill
from tests.documents import blocks
from tools.processes import ROOT, LocalCluster, die_with_parent, own_environment

PAGE = "raftnet/docs/celery.md"
PROGRAMS = {"python3": sys.executable, "raftnet": f"{sys.executable} -m raftnet",
            "celery": f"{sys.executable} -m celery"}
WITHOUT_IMPORT = """
from celery import Celery
app = Celery(config_source="celeryconfig")
print(app.send_task("tasks.add", (4, 5)).get())
"""


class Examples(unittest.TestCase):
    def shell(self, command, **options):
        program, _, arguments = command.partition(" ")
        return subprocess.Popen(f"exec {PROGRAMS[program]} {arguments}", shell=True, text=True,
                                cwd=self.folder, env=self.variables, start_new_session=True,
                                preexec_fn=die_with_parent, **options)      # noqa: PLW1509

    def output(self, command, source=None):
        process = self.shell(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.addCleanup(kill, process)
        output, _ = process.communicate(source, LIMIT_S)
        self.assertEqual(process.returncode, 0, command)
        return output

    def test_they_print_what_the_page_shows(self):
        cluster = self.enterContext(LocalCluster(1)).start()
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self.variables = own_environment() | {"PYTHONPATH": ROOT, "C_FORCE_ROOT": "1",
                                              "RAFTNET_SERVERS": cluster.addresses[0]}
        tasks, session, settings = blocks.read(PAGE)
        (self.folder / "tasks.py").write_text(tasks.text, "utf-8")
        (self.folder / "celeryconfig.py").write_text(settings.text, "utf-8")

        for step in blocks.steps(session):
            command = step.command.strip()
            if command.endswith(" &"):
                worker = self.shell(command.removesuffix(" &"), stdout=subprocess.DEVNULL)
                self.addCleanup(kill, worker)
            else:
                self.assertEqual(self.output(command), step.shown)
        self.assertEqual(self.output("python3 -", WITHOUT_IMPORT), "9\n")

        readme = Path(ROOT, "README.md").read_text("utf-8")
        lines = re.search(r"`(import raftnet.celery)`, and then `(.+)`", readme).groups()
        source = "\n".join(["from celery import Celery", *lines,
                            "print(app.send_task('tasks.add', (5, 6)).get())"])
        self.assertEqual(self.output("python3 -", source), "11\n")


if __name__ == "__main__":
    unittest.main()
