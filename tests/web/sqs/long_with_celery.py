"""Unmodified Celery workers with the app of switching/sqs.md, on real nodes.

python -m unittest tests.web.sqs.long_with_celery
"""

import contextlib
import importlib
import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import Client
from tests.support import blocks
from tests.web.sqs.serving import Served
from tools.processes import ROOT, die_with_parent, own_environment, wait_until

LIMIT_S = 120.0
POLL_S = 0.05
PREFIX = "shop-"
# A second module: the settings that the manual gives for a token's prefix, and more tasks.
SHOP = f"""
import os, time
from raftnet import Client
from sqstasks import add, app

client = Client()
app.conf.broker_transport_options["queue_name_prefix"] = "{PREFIX}"
app.conf.result_backend_transport_options = {{"global_keyprefix": "{PREFIX}"}}

@app.task
def total(numbers):
    return sum(numbers)

@app.task
def now():
    return time.time()

@app.task(bind=True)
def third_time_lucky(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries

@app.task
def note(queue, text, gate=None):
    client.queue(queue).enqueue(text)
    while gate and not client.kv_get(gate):
        time.sleep({POLL_S})
    return os.getppid()
"""


class ProjectCase(unittest.TestCase):
    """A folder with the manual's sqstasks.py. Subclasses set `variables` for its processes."""

    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        (text,) = (
            block.text
            for block in blocks.read("raftnet/docs/switching/sqs.md")
            if block.text.startswith("# sqstasks.py")
        )
        (cls.folder / "sqstasks.py").write_text(text, "utf-8")
        cls.variables = own_environment() | {"PYTHONPATH": ROOT}

    @classmethod
    def python(cls, *arguments):
        """Run Python in the folder, and return its output."""
        return subprocess.run(
            [sys.executable, *arguments],
            cwd=cls.folder,
            env=cls.variables,
            stdout=subprocess.PIPE,
            text=True,
            timeout=LIMIT_S,
            check=True,
        ).stdout

    @classmethod
    @contextlib.contextmanager
    def worker(cls, module, *options):
        """Run a prefork worker in its own process group. Its errors go to the test's stderr."""
        with subprocess.Popen(
            [
                sys.executable,
                "-Wignore",
                "-m",
                "celery",
                "--quiet",
                "-A",
                module,
                "worker",
                "--concurrency",
                "2",
                *options,
            ],
            cwd=cls.folder,
            env=cls.variables,
            start_new_session=True,
            preexec_fn=die_with_parent,  # noqa: PLW1509
        ) as process:
            try:
                yield process
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def wait_until_empty(self, queue):
        def is_empty():
            found = queue.describe()
            return not (found.ready or found.delayed or found.leased or found.behind)

        wait_until(is_empty, LIMIT_S, f"{queue.name} is empty")


class AsPrinted(ProjectCase):
    """Only the manual's file, on one node without a secret."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.served = cls.enterClassContext(Served(1))
        (address,) = cls.served.cluster.addresses
        cls.variables |= cls.served.environment | {"RAFTNET_SERVERS": address}
        cls.queue = cls.enterClassContext(Client(address)).queue("celery")

    def call(self):
        return self.python("-c", "from sqstasks import add; print(add.delay(2, 3).get())")

    def wait_for_poll(self):
        wait_until(lambda: self.queue.describe().waiting, LIMIT_S, "the worker polls")

    def test_a_task_a_warm_shutdown_during_a_long_poll_and_a_purge(self):
        with self.worker("sqstasks") as worker:
            self.assertEqual(self.call(), "5\n")
            self.wait_until_empty(self.queue)
            self.wait_for_poll()
            worker.terminate()
            self.assertEqual(worker.wait(LIMIT_S), 0)
        self.python("-c", "from sqstasks import add; add.delay(2, 3)")
        found = self.queue.describe()
        self.assertEqual((found.ready, found.leased, found.waiting), (1, 0, 0))
        self.python("-m", "celery", "-A", "sqstasks", "purge", "--force")
        self.assertEqual(self.queue.describe().ready, 0)

    def test_a_worker_survives_a_restart_of_the_web_process(self):
        if importlib.import_module("kombu").__version__ == "5.7.0":
            self.skipTest(
                "kombu 5.7.0 stops polling after a failed request (docs/switching/sqs.md, Celery)"
            )
        with self.worker("sqstasks"):
            self.wait_for_poll()
            self.served.web.kill()
            wait_until(lambda: not self.queue.describe().waiting, LIMIT_S, "the wait has ended")
            self.served.web.start()
            self.assertEqual(self.call(), "5\n")
            self.wait_until_empty(self.queue)


class Secured(ProjectCase):
    """Three nodes with a secret, and a token with a prefix. This process sends the tasks."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        secret = str(cls.folder / "cluster.secret")
        cls.python("-m", "raftnet", "secret", "new", secret)
        cls.served = cls.enterClassContext(Served(3, secret=secret))
        cls.client = cls.enterClassContext(Client(cls.served.cluster.addresses, secret=secret))
        url = cls.client.create_token("shop", prefix=PREFIX)
        lines = cls.python(
            "-m",
            "raftnet",
            "token",
            "url",
            "shop",
            "--aws",
            cls.served.url,
            "-s",
            ",".join(cls.served.cluster.addresses),
            "--secret",
            secret,
        )
        cls.variables |= (
            cls.served.environment
            | {"RAFTNET_URL": url}
            | dict(line.split("=", 1) for line in lines.splitlines())
        )
        (cls.folder / "shop.py").write_text(SHOP, "utf-8")
        cls.enterClassContext(cls.worker("shop", "--queues", "celery,orders.fifo"))
        cls.enterClassContext(mock.patch.dict(os.environ, cls.variables, clear=True))
        with mock.patch.object(sys, "path", [str(cls.folder), *sys.path]):
            cls.shop, cls.celery = map(importlib.import_module, ("shop", "celery"))
        cls.addClassCleanup(cls.shop.client.close)
        cls.addClassCleanup(cls.shop.app.close)

    def setUp(self):
        self.notes = self.client.queue(f"{PREFIX}{self._testMethodName}")
        self.gate = f"{self.notes.name}/gate"  # a key that tasks can wait for

    def tearDown(self):
        self.client.kv_put(self.gate, "open")
        for name in ("celery", "orders.fifo", "crash"):
            self.wait_until_empty(self.client.queue(PREFIX + name))

    def result(self, sent):
        return sent.get(LIMIT_S, interval=POLL_S)

    def noted(self):
        return [message.text for message in self.notes.dequeue_many(1_000)]

    def test_a_result_is_a_key_until_it_is_forgotten(self):
        sent = self.shop.add.delay("é", "\0")
        self.assertEqual(self.result(sent), "é\0")
        key = f"{PREFIX}celery/task-meta/{sent.id}"
        self.assertIn(b'"SUCCESS"', self.client.kv_get(key).value)
        sent.forget()
        self.assertIsNone(self.client.kv_get(key))

    def test_a_result_expires(self):
        lasting = self.shop.add.delay(1, 1)
        self.result(lasting)
        self.assertTrue(self.client.kv_get(f"{PREFIX}celery/task-meta/{lasting.id}").expires_ms)
        app = self.shop.app
        type(app.backend)(app, expires=0.2).mark_as_done("brief", 1)
        wait_until(lambda: app.AsyncResult("brief").state == "PENDING", LIMIT_S, "it has expired")
        self.assertEqual(app.AsyncResult(lasting.id).state, "SUCCESS")

    def test_a_failure_reaches_the_caller(self):
        with self.assertRaisesRegex(TypeError, "unsupported operand"):
            self.result(self.shop.add.delay(1, "one"))

    def test_a_group_and_a_chord(self):
        parts = [self.shop.add.s(number, number) for number in range(5)]
        sent = self.celery.group(parts).delay()
        self.assertEqual(sent.join_native(LIMIT_S, interval=POLL_S), [0, 2, 4, 6, 8])
        self.assertEqual(self.result(self.celery.chord(parts)(self.shop.total.s())), 20)

    def test_a_retry(self):
        self.assertEqual(self.result(self.shop.third_time_lucky.delay()), 2)

    def test_a_task_waits_for_its_eta(self):
        self.result(self.shop.now.delay())  # the worker has started
        earliest = time.time() + 1
        self.assertGreaterEqual(self.result(self.shop.now.apply_async(countdown=1)), earliest)

    def test_a_running_task_holds_its_group_but_no_other(self):
        def send(group, text, gate=None):
            return self.shop.note.apply_async(
                (self.notes.name, text, gate), queue="orders.fifo", MessageGroupId=group
            )

        send("ada", "first", self.gate)
        wait_until(lambda: self.notes.size().messages, LIMIT_S, "the first task runs")
        second = send("ada", "second")
        self.result(send("bob", "bob"))
        self.client.kv_put(self.gate, "open")
        self.result(second)
        self.assertEqual(self.noted(), ["first", "bob", "second"])

    def test_a_worker_with_one_process_runs_a_group_in_order(self):
        # With more processes, it would run the tasks of one received batch side by side.
        texts = [str(number) for number in range(5)]
        sent = [
            self.shop.note.apply_async(
                (self.notes.name, text), queue="serial.fifo", MessageGroupId="ada"
            )
            for text in texts
        ]
        with self.worker("shop", "--queues", "serial.fifo", "--concurrency", "1"):
            self.result(sent[-1])
        self.assertEqual(self.noted(), texts)

    def test_the_task_of_a_killed_worker_runs_again(self):
        queue = self.client.queue(f"{PREFIX}crash")
        importlib.import_module("boto3").Session().client("sqs").create_queue(
            QueueName=queue.name, Attributes={"VisibilityTimeout": "3"}
        )
        sent = self.shop.note.apply_async((self.notes.name, "began", self.gate), queue="crash")
        with self.worker("shop", "--queues", "crash"):  # it ends with kill -9
            wait_until(self.noted, LIMIT_S, "the task runs")
        self.assertEqual(sent.state, "PENDING")
        self.client.kv_put(self.gate, "open")
        with self.worker("shop", "--queues", "crash") as second:
            self.assertEqual(self.result(sent), second.pid)
            self.wait_until_empty(queue)

    def test_each_task_runs_once_although_the_leader_is_killed(self):
        # The visibility timeout exceeds LIMIT_S, so a message that is leased to nobody fails this.
        texts, sent = [str(number) for number in range(100)], []
        for text in texts:
            if len(sent) == len(texts) // 2:
                wait_until(lambda: self.notes.size().messages, LIMIT_S, "tasks are running")
                leader = self.served.cluster.leader()
                self.client.kv_put(self.gate, "open")
                leader.kill()
                self.addCleanup(leader.start)
            sent.append(self.shop.note.delay(self.notes.name, text, self.gate))
        for each in sent:
            self.result(each)
        self.wait_until_empty(self.client.queue(f"{PREFIX}celery"))
        self.assertCountEqual(self.noted(), texts)
