"""Programs with `lazy import`, or with PYTHON_LAZY_IMPORTS=all. See also long_strict.py."""

import subprocess
import sys
import unittest

from raftnet import JobError
from tests.environments.platforms.long_frameworks import LIMIT_S, WORK, ProjectCase
from tools.processes import ROOT

needs_lazy_imports = unittest.skipIf(sys.version_info < (3, 15), "needs Python 3.15")
ALL = ("-X", "lazy_imports=all")

APP = """
import pickle
from raftnet import App

app = App("shop")

@app.task
def add(first: int, second: int) -> int:
    return first + second

with app.testing(eager=True):
    print(add.enqueue(2, 3).result())
print(pickle.loads(b"craftnet.tasks.checkpoints\\nTaskError\\n.").__name__)
"""
UNRESOLVED = """
import sys, types
from raftnet import Client

Client(["127.0.0.1:1"])
print([
    f"{module}.{name}"
    for module in list(sys.modules)
    if module.startswith("raftnet") or module in ("socket", "threading")
    for name, value in vars(sys.modules[module]).items()
    if type(value) is types.LazyImportType
])
"""
PROGRAM = """
import sys
from raftnet.__main__ import main

sys.argv[1:] = ["node", "--help"]
try:
    main()
finally:
    print("raftnet.server.snapshotprocess" in sys.modules)
"""
SHOP = {
    "shop/__init__.py": "",
    "shop/app.py": """
lazy from raftnet import App
lazy import shop.mail
lazy import shop.unused
lazy import wave

app = App("shop")
""",
    "shop/unused.py": "",
    "shop/mail.py": """
lazy import sys
lazy from reports import nightly
lazy from shop.app import app

@app.task(queue="mail")
def send() -> bool:
    return "wave" in sys.modules
""",
    "reports.py": """
lazy from shop.app import app

@app.task
def nightly() -> None: ...

app.schedule(nightly.bind(), every="1d")
""",
}
LEAKING = """
import os, resource
from raftnet import App

app = App("leaking")

@app.task(retries=0)
def leak() -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
    while True:
        os.dup(1)
"""


@needs_lazy_imports
class WithoutNodes(unittest.TestCase):
    def output(self, program):
        command = [sys.executable, *ALL, "-c", program]
        return subprocess.check_output(command, cwd=ROOT, text=True, timeout=LIMIT_S).splitlines()

    def test_an_app_runs_a_task_and_knows_its_former_module_names(self):
        self.assertEqual(self.output(APP), ["5", "TaskError"])

    def test_a_client_leaves_no_import_to_a_thread_a_fork_or_the_exit(self):
        self.assertEqual(self.output(UNRESOLVED), ["[]"])

    def test_a_node_loads_its_code_before_it_starts(self):
        self.assertEqual(self.output(PROGRAM)[-1], "True")


@needs_lazy_imports
class Pools(ProjectCase):
    def work(self, app, *flags):
        return self.python(*flags, *WORK, app, "--burst", "--processes", "1").stderr

    def schedules(self):
        return [schedule.name for schedule in self.client.schedules("shop")]

    def test_lazily_imported_modules_declare_tasks_and_schedules(self):
        for path, text in SHOP.items():
            self.write(path, text)
        job = self.client.queue("mail").submit(json={"task": "send"})
        self.assertNotIn("cannot import", self.work("shop.app:app"))
        self.assertIs(job.result(0), False)  # a library stays lazy
        self.assertEqual(self.schedules(), ["task:nightly"])

        self.write("reports.py", "1 / 0")
        log = self.work("shop.app:app")
        self.assertEqual(log.count("cannot import"), 1)
        self.assertIn("cannot import reports, so no schedule is removed: ZeroDivisionError", log)
        self.assertEqual(self.schedules(), ["task:nightly"])

    @unittest.skipIf(sys.platform == "win32", "needs the module resource")
    def test_a_job_that_leaves_no_descriptor_free_fails_with_its_own_error(self):
        self.write("leaking.py", LEAKING)
        for flags in (), ALL:
            with self.subTest(flags):
                job = self.client.queue("leaking").submit(json={"task": "leak"})
                self.assertIn("line 11, in leak", self.work("leaking:app", *flags))
                with self.assertRaisesRegex(JobError, r"Too many open files \(leaking.py:11\)"):
                    job.result(0)
