"""--reload: a pool restarts its workers when a source file changes."""

import json
import os
import py_compile
import sys
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import MalformedError, NoAnswerError
from raftnet.workers import pool
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.usercode import is_user_code
from tests.cli.commandlines import ROOT
from tests.workers.pools import LIMIT_S, ProgramCase

JOB = """
def run(message):
    import late
    message.client.queue("seen").enqueue(json=[message.text, late.VERSION])
    if message.text == "wait":
        message.client.queue("go").dequeue(wait_s=600)
"""
APP = """
from tests.workers import apps
app = apps.app
app.queues = [{!r}]
"""
DISCOVERING_APP = """
from raftnet import App
app = App("discovering")
app.discover("plugins")
"""
PLUGIN = """
from shop import app
@app.task(name=__name__)
def report():
    app.client.queue("seen").enqueue(json=__name__)
"""


class WatchedFiles(unittest.TestCase):
    def test_a_program_beside_the_package_is_watched(self):
        self.assertTrue(is_user_code(str(ROOT / "shop.py")))
        self.assertTrue(is_user_code(str(ROOT / "shop" / "jobs.py")))

    def test_no_part_of_the_package_is_watched(self):
        self.assertFalse(is_user_code(str(ROOT / "raftnet" / "errors.py")))
        self.assertFalse(is_user_code(pool.__file__))


class Reloading(ProgramCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(pool, "POLL_S", 0.01))
        self.enterContext(mock.patch("sys.path", [str(self.folder), str(ROOT), *sys.path]))

    def write(self, name, text):
        """Replace a file at once, and give it the same modification time as every version."""
        (new := self.folder / "new").write_text(text)
        os.utime(new, (1e9, 1e9))
        new.replace(self.folder / name)

    def until_said(self, text, count=1):
        self.until(
            lambda: sum(text in each.getMessage() for each in list(self.records)) >= count,
            f"the log says {text}",
        )

    def test_a_running_job_finishes_and_the_next_one_gets_the_new_code(self):
        self.write("shop.py", JOB)
        self.write("late.py", "VERSION = 1")
        py_compile.compile(self.folder / "late.py")
        self.queue.enqueue_batch(["wait", "next"])
        running = self.start_pool("shop:run", reload=True, grace_s=600)
        self.assertEqual(self.next_seen(), ["wait", 1])
        self.write("late.py", "VERSION = 2")
        self.until_said("stopping")
        self.client.queue("go").enqueue("")
        self.assertEqual(self.next_seen(), ["next", 2])
        self.assertEqual(
            {Path(path).name for path in running._running[1]._sources}, {"shop.py", "late.py"}
        )
        running.stop()
        running.ended.result(LIMIT_S)
        self.assertEqual([job["outcome"] for job in self.logged()], ["done"] * 2)

    def test_after_an_error_the_pool_waits_for_a_change(self):
        self.write("shop.py", "def run(")
        self.queue.enqueue("a")
        self.start_pool("shop:run", reload=True)
        self.until_said("SyntaxError")
        (self.folder / "shop.py").unlink()
        self.until_said("cannot find the module shop")
        self.write("shop.py", f"import late\n{JOB}")
        self.until_said("No module named 'late'")
        self.write("late.py", "VERSION = 1")
        self.assertEqual(self.next_seen(), ["a", 1])

    def test_a_misspelled_module_ends_the_pool(self):
        with self.assertRaisesRegex(MalformedError, "cannot find the module"):
            self.burst(function="shopp:run", reload=True)

    def test_a_restart_outlasts_an_outage(self):
        self.write("shop.py", JOB)
        self.start_pool("shop:run", reload=True)
        self.until_said("started")
        with mock.patch.object(Cluster, "connect", side_effect=[NoAnswerError("down", True), None]):
            self.write("shop.py", f"{JOB}\n")
            self.until_said("started", 2)

    def test_new_modules_of_a_discovered_package_are_loaded(self):
        (self.folder / "plugins/mail").mkdir(parents=True)
        self.write("shop.py", DISCOVERING_APP)
        program = self.program(
            str(ROOT / "mqclient.py"), "work", "shop:app", "--reload", "--processes=1"
        )
        self.assertIn("started 1 worker", program.stderr.readline())
        queue = self.client.queue("discovering")
        for path, task in (
            ("plugins/new.py", "plugins.new"),
            ("plugins/mail/__init__.py", "plugins.mail"),
            ("plugins/mail/daily.py", "plugins.mail.daily"),
        ):
            self.write(path, PLUGIN)
            self.assertTrue(any("started 1 worker" in line for line in program.stderr))
            queue.enqueue(json={"task": task})
            self.assertEqual(self.next_seen(), task)

    def test_the_command_serves_and_deploys_a_changed_app(self):
        self.write("shop.py", APP.format("first"))
        program = self.program(
            str(ROOT / "mqclient.py"), "work", "shop:app", "--reload", "--processes=1"
        )
        self.assertIn("started 1 worker on first", program.stderr.readline())
        self.write("shop.py", APP.format("second"))
        self.client.queue("second").enqueue(json.dumps(["report", None, "report"]))
        self.assertEqual(self.next_seen(), "second")
        self.assertEqual(self.client.queue("deployed").size().messages, 2)
        self.write("shop.py", "(")
        self.assertTrue(any("waiting for a source file" in line for line in program.stderr))
        program.terminate()
        self.assertEqual(program.wait(LIMIT_S), 0)


if __name__ == "__main__":
    unittest.main()
