"""A running pool of a release survives the upgrade of its checkout, in a Django project.

An old worker imports some of raftnet.tasks.integrations only when a job needs them. After the
upgrade it gets today's files, which must work with the old modules that it has already loaded.
The releases are the newest one, and 0.2.0, whose modules had other names (tasks/formerlayout.py).
Needs Django, and django-tasks before Django 6.

    python3 -m unittest tests.upgrade.long_django_pools
"""

import contextlib
import os
import signal
import sqlite3
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet import VERSION
from raftnet.client import Client
from tests.upgrade import programs
from tools.processes import LocalCluster, wait_until

LIMIT_S = 60.0
SETTINGS = """
SECRET_KEY = "test"
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
TASKS = {"default": {"BACKEND": "raftnet.tasks.django.Backend", "QUEUES": ["shop"],
                     "OPTIONS": {"ON_COMMIT": True}},
         "other": {"BACKEND": "raftnet.tasks.django.Backend", "QUEUES": ["other"]}}
"""
# Tells the test a worker's process id without a job, which would import the late modules.
SETUP = """
import os
from raftnet.client import Client

def announce():
    with Client() as client:
        client.queue("workers").enqueue(json=os.getpid())
"""
# The module `jobs`, with the `app` and the decorator `task`, for each kind of pool.
JOBS_OF_APP = """
from raftnet.tasks import App

app = App("shop", on_commit=True, qualified_names=True)
app.discover()
task = app.task(retries=0)
"""
JOBS_OF_BACKEND = """
import importlib
import django
from raftnet.tasks.django import app

package = importlib.import_module("django.tasks" if django.VERSION >= (6,) else "django_tasks")
task = package.task(queue_name="shop")
"""
# Each task reports the id of the process that has run it.
TASKS = """
import os, sys
from asgiref.sync import sync_to_async
from django.db import connection, transaction
from jobs import app, task
from raftnet import VERSION
from raftnet.tasks import sleep, step

def insert(text):
    with connection.cursor() as cursor:
        cursor.execute("insert into notes values (%s, %s)", [text, os.getpid()])
    return os.getpid()

@task
def workflow():
    with transaction.atomic():
        pid_of_step = step("save", insert, "step")
    sleep("nap", 0.01)
    return [pid_of_step, os.getpid()]

@task
def workflow_with_rollback():
    with transaction.atomic():
        step(f"lost in {os.getpid()}", insert, "rolled back")
        sleep("nap", 0.01)

@task
def order():
    with transaction.atomic():
        id = int(str(confirm.enqueue().id).removeprefix("shop:"))
        _, (message,) = app.client.queue("shop").inspect(1, id=id)
    return {"id": id, "state before the commit": message.state, "pid": os.getpid()}

@task
def confirm():
    return insert("confirmed")

@task
async def in_event_loop():
    return await sync_to_async(insert)("async")

@task
def fail():
    raise ValueError(f"no route in {os.getpid()}")

@task
def enqueue_django_task():
    from shop.late import greet         # in a pool of an App, this first loads Django's backend
    return step("enqueue", greet.enqueue).id

@task
def describe_worker():
    classes, waiting = set(), [BaseException]
    while waiting:
        classes.add(waiting[-1])
        waiting += waiting.pop().__subclasses__()
    return {"pid": os.getpid(),
            "version": VERSION,
            "classes named Leaving": sum(kind.__name__ == "Leaving" for kind in classes),
            "has new modules": "raftnet.tasks.workflows.children" in sys.modules}
"""
LATE = """
import importlib
import django

package = importlib.import_module("django.tasks" if django.VERSION >= (6,) else "django_tasks")

@package.task(backend="other", queue_name="other")
def greet():
    pass
"""


@programs.for_each([programs.VERSION_0_2_0, programs.RELEASES[-1]])
class UpgradedFolderTest(unittest.TestCase):
    """A node of today, and a Django project whose pool runs from a checkout of the release."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self.checkout = self.folder / "checkout"
        programs.unpack(self.release, self.checkout)
        self.cluster = self.enterContext(LocalCluster(1, status_s=LIMIT_S)).start()
        self.client = self.enterContext(Client(self.cluster.addresses, LIMIT_S))
        self.queue = self.client.queue("shop")
        self.database = self.enterContext(
            contextlib.closing(sqlite3.connect(self.folder / "db.sqlite3", isolation_level=None))
        )
        self.database.execute("create table notes (text, pid)")

    def test_a_pool_of_an_app(self):
        self.write_project(JOBS_OF_APP)
        self.check_upgrade("jobs:app")

    def test_a_pool_of_the_backend(self):
        self.write_project(JOBS_OF_BACKEND)
        self.check_upgrade("raftnet.tasks.django:app")

    def check_upgrade(self, target):
        pool = self.start_pool(target)
        old_pid = self.next_worker()
        # The pool asks for messages only when its worker has finished loading.
        wait_until(self.is_pool_waiting, LIMIT_S, "the pool waits for a message")
        programs.put_todays(self.checkout)

        self.check_jobs(old_pid)
        old_worker = self.result_of("describe_worker")
        self.assertNotEqual(old_worker.pop("version"), VERSION)
        self.assertEqual(
            old_worker,
            {
                "pid": old_pid,
                "classes named Leaving": 1,
                "has new modules": self.release != programs.VERSION_0_2_0,
            },
        )

        os.kill(old_pid, signal.SIGKILL)
        new_pid = self.next_worker()
        self.check_jobs(new_pid)
        self.assertEqual(
            self.result_of("describe_worker"),
            {
                "pid": new_pid,
                "version": VERSION,
                "classes named Leaving": 1,
                "has new modules": True,
            },
        )

        pool.terminate()
        self.assertEqual(pool.wait(LIMIT_S), 0, self.log())

    def check_jobs(self, pid):
        """Run each kind of job, and check that the worker with this process id has run them all."""
        self.assertEqual(self.result_of("workflow"), [pid, pid])
        self.assertRegex(
            self.failure_of("workflow_with_rollback"),
            f"the step 'lost in {pid}' is stored, but .* was rolled back",
        )

        order = self.result_of("order")
        self.assertEqual((order["state before the commit"], order["pid"]), ("delayed", pid))
        self.assertEqual(self.queue.job(order["id"]).result(LIMIT_S), pid)

        self.assertEqual(self.result_of("in_event_loop"), pid)
        self.assertRegex(
            self.failure_of("fail"), rf"ValueError: no route in {pid} \(shop/tasks.py:\d+\)"
        )

        self.assertRegex(self.result_of("enqueue_django_task"), r"^other:\d+$")

        notes = self.database.execute("select text from notes where pid = ?", [pid]).fetchall()
        self.assertCountEqual(notes, [("step",), ("confirmed",), ("async",)])

    def write_project(self, jobs):
        (self.folder / "shop").mkdir()
        files = {
            "settings.py": SETTINGS,
            "workersetup.py": SETUP,
            "jobs.py": jobs,
            "shop/__init__.py": "",
            "shop/tasks.py": TASKS,
            "shop/late.py": LATE,
        }
        for path, text in files.items():
            (self.folder / path).write_text(text, "utf-8")

    def start_pool(self, target):
        command = [
            sys.executable,
            self.checkout / "mqclient.py",
            "work",
            target,
            "--processes",
            "1",
            "--setup",
            "workersetup:announce",
        ]
        environment = os.environ | {
            "PYTHONPATH": str(self.checkout),
            "DJANGO_SETTINGS_MODULE": "settings",
            "RAFTNET_SERVERS": ",".join(self.cluster.addresses),
        }
        with open(self.folder / "log", "wb") as log:
            pool = self.enterContext(
                subprocess.Popen(command, cwd=self.folder, stderr=log, env=environment)
            )
        # Cleanups run in reverse order. A pool that is terminated reaps its worker.
        self.addCleanup(pool.kill)
        self.addCleanup(pool.wait, LIMIT_S)
        self.addCleanup(pool.terminate)
        return pool

    def log(self):
        return (self.folder / "log").read_text("utf-8")

    def next_worker(self):
        """Return the process id of the next worker that starts."""
        message = self.client.queue("workers").dequeue(wait_s=LIMIT_S)
        self.assertIsNotNone(message, self.log())
        return message.json()

    def is_pool_waiting(self):
        return self.queue.describe().waiting > 0

    def run_job(self, name, expected_state):
        """Enqueue a task of shop.tasks, and return its job when that has ended in this state."""
        job = self.queue.submit(json={"task": f"shop.tasks.{name}"})
        state, data = job.outcome(LIMIT_S)
        self.assertEqual(state, expected_state, f"{name}: {data!r}\n{self.log()}")
        return job

    def result_of(self, name):
        return self.run_job(name, "done").result(0)

    def failure_of(self, name):
        _, reason = self.run_job(name, "failed").outcome(0)
        return reason.decode()


if __name__ == "__main__":
    unittest.main()
