"""Declaring a task or a schedule again: in a notebook, at a prompt, and by reloading a module."""

import importlib
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import MalformedError
from raftnet.tasks import App
from tools.processes import ROOT

TOTAL = "@app.task({options})\ndef total(a: int, b: int) -> int:\n    return a {operator} b\n\n"
WRONG = TOTAL.format(options="", operator="-")
RIGHT = TOTAL.format(options="", operator="+")
SCHEDULE = "app.schedule(total.bind(1, 2), every={})\n"


class CellTest(unittest.TestCase):
    def setUp(self):
        self.app = App("notes")
        self.variables = {"__name__": "__main__", "app": self.app}
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch("sys.path", [str(self.folder), *sys.path]))
        self.enterContext(mock.patch("sys.dont_write_bytecode", True))

    def run_cell(self, text):
        exec(compile(text, "<cell>", "exec"), self.variables)  # noqa: S102  # as IPython does

    def write_module(self, name, text):
        (self.folder / f"{name}.py").write_text(text)
        importlib.invalidate_caches()
        self.addCleanup(sys.modules.pop, name, None)

    def result_of(self, task):
        with self.app.testing(eager=True):
            return task.enqueue(3, 2).result(0)

    def schedules(self):
        with self.app.testing() as cluster:
            return [(each.queue, each.name, each.rule) for each in cluster.client.schedules()]

    def test_a_cell_replaces_the_function_also_for_an_older_handle(self):
        self.run_cell(WRONG + "older = total")
        self.run_cell(RIGHT.replace("def ", "async def "))
        self.assertEqual(self.result_of(self.variables["total"]), 5)
        self.assertEqual(self.result_of(self.variables["older"]), 5)

    def test_the_shells_of_frameworks_replace_it_too(self):
        self.run_cell(WRONG)
        for variables in {}, {"__name__": "__console__"}:
            self.variables = variables | {"app": self.app}
            self.run_cell(RIGHT)
            self.assertEqual(self.result_of(self.variables["total"]), 5)

    def test_the_old_queue_and_the_warnings_about_old_options_are_gone(self):
        self.app.configure(delivery_limit=2)
        self.run_cell(TOTAL.format(options="retries=9, attempts=5", operator="-"))
        with self.assertLogs("raftnet") as logs:
            self.schedules()
        self.assertEqual(len(logs.output), 2)
        self.run_cell(TOTAL.format(options="queue='notes/old'", operator="-"))
        self.run_cell(RIGHT)
        with self.assertNoLogs("raftnet"):
            self.schedules()
        self.assertEqual(self.app.queues, ["notes"])

    def test_schedules_are_replaced_with_their_task_or_alone(self):
        self.run_cell("app.schedule(app.task(name='other')(lambda: 0).bind(), every=9)")
        other = ("notes", "task:other", "every 9s")
        self.run_cell(TOTAL.format(options="queue='notes/old'", operator="-") + SCHEDULE.format(1))
        self.run_cell(RIGHT + SCHEDULE.format(2))
        self.assertEqual(self.schedules(), [other, ("notes", "task:total", "every 2s")])
        self.run_cell(SCHEDULE.format(3))
        self.assertEqual(self.schedules(), [other, ("notes", "task:total", "every 3s")])
        self.run_cell(RIGHT)
        self.assertEqual(self.schedules(), [other])

    def test_an_invalid_definition_replaces_nothing(self):
        self.run_cell(RIGHT + SCHEDULE.format(2))
        with self.assertRaises(MalformedError):
            self.run_cell(TOTAL.format(options="queue=''", operator="-"))
        self.assertEqual((self.result_of(self.variables["total"]), len(self.schedules())), (5, 1))

    def test_a_reloaded_module_replaces_its_tasks_but_not_those_of_another(self):
        self.write_module("notes_app", "from raftnet import App\napp = App('notes')")
        header = "from notes_app import app\n"
        self.write_module("notes_one", header + WRONG + SCHEDULE.format(1))
        module = importlib.import_module("notes_one")
        self.app = module.app
        self.write_module("notes_one", header + RIGHT + SCHEDULE.format(2))
        importlib.reload(module)
        self.assertEqual(self.result_of(module.total), 5)
        self.assertEqual(self.schedules(), [("notes", "task:total", "every 2s")])

        for noun, text in (
            ("tasks", WRONG),
            ("schedules", "from notes_one import total\n" + SCHEDULE.format(3)),
        ):
            self.write_module("notes_two", header + text)
            with self.assertRaisesRegex(MalformedError, f"^two {noun} are named"):
                self.run_cell("import notes_two")


class ProgramTest(unittest.TestCase):
    def test_only_the_prompt_of_a_real_python_replaces_a_task(self):
        program = (
            f"from raftnet import App\napp = App()\n{WRONG}{RIGHT}"
            "with app.testing(eager=True):\n    print(total.enqueue(3, 2).result())\n\n"
        )
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "script.py").write_text(program)

        def run(*arguments):
            return subprocess.run(
                [sys.executable, *arguments],
                input=program,
                capture_output=True,
                text=True,
                cwd=folder,
                timeout=120,
                check=False,
                env=os.environ | {"PYTHONPATH": ROOT},
            )

        self.assertEqual(run("-i").stdout, "5\n")
        for arguments in ["script.py"], ["-m", "script"], ["-c", program]:
            self.assertIn("two tasks are named total", run(*arguments).stderr)
