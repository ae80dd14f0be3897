"""The Django and httpx examples of the manual, with the real libraries, which .ci/run installs.

python -m tests.environments.platforms.long_frameworks
"""

import contextlib
import os
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from raftnet.client import Client
from tests.support import blocks
from tools.processes import ROOT, LocalCluster, wait_until

LIMIT_S = 120.0
WORK = (os.path.join(ROOT, "mqclient.py"), "work")
JOBS, CONCURRENCY = 200, 20  # httpx keeps at most 20 connections alive
COMMAND = "shop/management/commands/bill.py"
SETUP = ', setup="django:setup"'
COMMAND_SOURCE = """
from django.core.management.base import BaseCommand
from raftnet import Client
from shop.jobs import bill

class Command(BaseCommand):
    def handle(self, **options):
        Client().queue("bills").work(bill{setup})
"""
MODELS = """
from django.db import models

class Order(models.Model):
    billed = models.BooleanField(default=False)
"""
STARTS = """
def note():
    print("a process has started")
"""


def example(path):
    """Return the block of the manual whose first line names this file."""
    (text,) = (
        block.text
        for page in ("workers", "django")
        for block in blocks.read(f"raftnet/docs/tasks/{page}.md")
        if re.match(rf"# {re.escape(path)}[:\n]", block.text)
    )
    return text


class ProjectCase(unittest.TestCase):
    """A project folder and a node."""

    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        cluster = cls.enterClassContext(LocalCluster(1)).start()
        cls.client = cls.enterClassContext(Client(cluster.addresses))
        cls.variables = os.environ | {
            "PYTHONPATH": ROOT,
            "RAFTNET_SERVERS": cluster.addresses[0],
            "no_proxy": "*",
        }

    @classmethod
    def write(cls, path, text):
        (cls.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (cls.folder / path).write_text(text, "utf-8")

    @classmethod
    def python(cls, *arguments, status=0, **variables):
        """Run Python in the project folder, and check its exit status."""
        ended = subprocess.run(
            [sys.executable, *arguments],
            cwd=cls.folder,
            capture_output=True,
            env=cls.variables | variables,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        if ended.returncode != status:
            raise AssertionError(f"exit status {ended.returncode}, not {status}: {ended.stderr}")
        return ended

    def unfinished(self, queue):
        found = queue.describe()
        return found.ready + found.delayed + found.leased


class DjangoTest(ProjectCase):
    """Orders 1 to 5 are in the database, and the queue has a job for the first four."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.python("-m", "django", "startproject", "project", ".")
        cls.python("manage.py", "startapp", "shop")
        shutil.rmtree(cls.folder / "shop/migrations")
        with open(cls.folder / "project/settings.py", "a", encoding="utf-8") as settings:
            settings.write('INSTALLED_APPS += ["shop"]\n')
        cls.write("shop/models.py", MODELS)
        cls.write("shop/jobs.py", example("shop/jobs.py"))
        cls.python("manage.py", "migrate", "--run-syncdb")

    def setUp(self):
        self.database = self.enterContext(
            contextlib.closing(
                sqlite3.connect(self.folder / "db.sqlite3", timeout=LIMIT_S, isolation_level=None)
            )
        )
        self.database.executemany("REPLACE INTO shop_order VALUES (?, 0)", zip(range(1, 6)))
        self.queue = self.client.queue("bills")
        self.queue.dequeue_many(100)
        for order in range(1, 5):
            self.queue.enqueue(json={"order": order})

    def billed(self):
        return [
            order
            for (order,) in self.database.execute(
                "SELECT id FROM shop_order WHERE billed ORDER BY id"
            )
        ]

    def work(self, *options, status=0):
        return self.python(
            *WORK,
            "shop.jobs:bill",
            "-q",
            "bills",
            "--burst",
            *options,
            status=status,
            DJANGO_SETTINGS_MODULE="project.settings",
        )

    def write_command(self, setup):
        self.write(COMMAND, COMMAND_SOURCE.format(setup=setup))

    def check_command(self, setup):
        self.write_command(setup)
        with subprocess.Popen(
            [sys.executable, "manage.py", "bill"], cwd=self.folder, env=self.variables
        ) as pool:
            try:
                wait_until(
                    lambda: not self.unfinished(self.queue) or pool.poll() is not None,
                    LIMIT_S,
                    "the jobs are done",
                )
                pool.terminate()
                self.assertEqual(pool.wait(LIMIT_S), 0)
            finally:
                pool.kill()
        self.assertEqual(self.billed(), [1, 2, 3, 4])

    def check_advice(self, line):
        self.assertRegex(
            line,
            "shop.jobs cannot be imported: .*AppRegistryNotReady: Apps aren't "
            'loaded yet.*--setup django:setup or setup="django:setup"',
        )
        self.assertEqual((self.billed(), self.queue.size().messages), ([], 4))

    def test_the_command_line_runs_a_job_that_uses_the_orm(self):
        self.work("--setup", "django:setup")
        self.assertEqual((self.billed(), self.unfinished(self.queue)), ([1, 2, 3, 4], 0))

    def test_a_management_command_runs_the_job(self):
        self.check_command(SETUP)

    def test_a_management_command_can_pass_the_setup_function_itself(self):
        self.check_command(', setup=__import__("django").setup')

    def test_the_command_line_names_the_missing_setup(self):
        (line,) = self.work(status=2).stderr.splitlines()
        self.check_advice(line)

    def test_a_management_command_names_the_missing_setup(self):
        self.write_command("")
        self.check_advice(self.python("manage.py", "bill", status=1).stderr.splitlines()[-1])


class Site(ThreadingHTTPServer):
    """A web server with keep-alive. `requests` holds the path and client port of each request."""

    request_queue_size = JOBS

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Page)
        self.requests = []
        self.together = threading.Barrier(CONCURRENCY, timeout=LIMIT_S)


class Page(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.requests.append((self.path, self.client_address[1]))
        if self.path == "/hang":
            self.rfile.read()  # until the client closes the connection
            return
        if self.path.startswith("/together/"):
            self.server.together.wait()
        self.send_response(404 if self.path == "/missing" else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class HttpxTest(ProjectCase):
    def setUp(self):
        self.write("crawl.py", example("crawl.py"))
        self.write("starts.py", STARTS)
        self.site = self.enterContext(Site())
        threading.Thread(target=self.site.serve_forever, daemon=True).start()
        self.addCleanup(self.site.shutdown)
        self.queue = self.client.queue(self._testMethodName)
        self.queue.configure(delivery_limit=1)

    def crawl(self, paths, *options):
        """Fetch each path once, all in one process. Return the dead letters' reasons by path."""
        site = f"http://127.0.0.1:{self.site.server_port}"
        self.queue.enqueue_batch([site + path for path in paths])
        ended = self.python(
            *WORK,
            "crawl:fetch",
            "-q",
            self.queue.name,
            "--processes",
            "1",
            "--burst",
            "--setup",
            "starts:note",
            *options,
        )
        self.assertEqual(ended.stdout, "a process has started\n")
        self.assertCountEqual([path for path, _ in self.site.requests], paths)
        self.assertEqual(self.unfinished(self.queue), 0)
        _, dead = self.client.queue(f"{self.queue.name}.dead").inspect(JOBS)
        return {
            each.message.decode().removeprefix(site): each.history[-1].text.decode()
            for each in dead
        }

    def test_jobs_overlap_and_reuse_connections(self):
        # The server answers only when as many requests are waiting as the process may run.
        paths = [f"/together/{number}" for number in range(JOBS)]
        self.assertEqual(self.crawl(paths, "--concurrency", str(CONCURRENCY)), {})
        self.assertEqual(len({port for _, port in self.site.requests}), CONCURRENCY)

    def test_the_client_works_after_a_job_was_cancelled(self):
        dead = self.crawl(["/before", "/hang", "/after", "/missing"], "--time-limit", "4s")
        self.assertEqual(list(dead), ["/hang", "/missing"])
        self.assertEqual(dead["/hang"], "time limit")
        self.assertIn("no such page", dead["/missing"])
        ports = dict(self.site.requests)
        self.assertEqual((ports["/before"], ports["/after"]), (ports["/hang"], ports["/missing"]))


if __name__ == "__main__":
    unittest.main()
