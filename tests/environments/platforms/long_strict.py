"""Each program with PYTHON_LAZY_IMPORTS=all and with warnings as errors, also in child processes.

    python -m unittest tests.environments.platforms.long_strict

It needs Celery. A warning in a destructor or a thread ends no program, so all output is searched.
"""

import json
import os
import subprocess
import sys
import tempfile
import tomllib
import unittest
import urllib.request
from pathlib import Path
from unittest import mock

from raftnet import shards
from raftnet.client import Client
from tests.support import launch
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import ROOT, LocalCluster, die_with_parent, own_environment, wait_until

LIMIT_S = 120.0
STRICT = {
    "PYTHON_LAZY_IMPORTS": "all",
    "PYTHONWARNINGS": "error,ignore:You're running the worker with superuser privileges",
}
COMPLAINT = r"Traceback|Exception ignored|[A-Za-z]+Warning\b|was never (awaited|retrieved)"

CLIENTS = """
import asyncio
from raftnet import AsyncClient, Client

with Client() as client, client.lock("door"):
    client.queue("letters").enqueue("first")
    (message,) = client.queue("letters").lease(60)
    with message:
        client.kv_put("read", message.text)

async def main():
    async with AsyncClient() as client, client.lock("door"):
        await client.queue("letters").enqueue("second")
        (message,) = await client.queue("letters").lease(60)
        async with message:
            print(message.text, (await client.kv_get("read")).text)

asyncio.run(main())
"""
SHOP = {
    "shop/__init__.py": "",
    "shop/app.py": """
from raftnet import App
import shop.orders

app = App("shop")
""",
    "shop/orders.py": """
import asyncio
import sys
import warnings
from decimal import Decimal

from raftnet.tasks import gather, sleep, step
from shop.app import app

@app.task
def double(price: Decimal) -> Decimal:
    return price * 2

@app.task
async def modes() -> list[str]:
    await asyncio.sleep(0)
    actions = [action for action, _, kind, *_ in warnings.filters if kind is Warning]
    return [sys.get_lazy_imports(), actions[-1]]

@app.task
def checkout(prices: list[Decimal]) -> Decimal:
    fee = step("fee", int, "5")
    sleep("cool off", 0.01)
    return fee + sum(gather("prices", [double.bind(price) for price in prices]))
""",
}
ORDERS = """
from decimal import Decimal
from shop.orders import checkout, modes

jobs = [checkout.enqueue([Decimal("1.5"), Decimal(2)]), modes.enqueue()]
print(*(job.result(timeout_s=120) for job in jobs))
"""
BILLING = """
import os
from celery import Celery

app = Celery("billing", broker=os.environ["URL"], backend="raftnet://")

@app.task(name="add")
def add(first, second):
    return first + second
"""
CELERY_PRODUCER = """
from billing import add, app

app.conf.broker_transport = "raftnet.celery:Transport"
print(add.delay(2, 3).get(timeout=120))
"""


def setUpModule():
    global cluster, folder
    unittest.enterModuleContext(mock.patch.dict(os.environ, STRICT))
    folder = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
    cluster = unittest.enterModuleContext(LocalCluster(3, arguments=STEADY_LEADER)).start()


def tearDownModule():
    stop_and_check(cluster)


def check_output(text):
    unittest.TestCase().assertNotRegex(text, COMPLAINT)


def stop_and_check(nodes):
    nodes.stop()
    for node in nodes.nodes:
        check_output(Path(node.log_path).read_text("utf-8"))


def write(path, text):
    (folder / path).parent.mkdir(exist_ok=True)
    (folder / path).write_text(text, "utf-8")


def install_entry_points():
    """Declare raftnet's entry points in the folder, as pip would."""
    project = tomllib.loads(Path(ROOT, "pyproject.toml").read_text("utf-8"))["project"]
    lines = []
    for group, entries in project["entry-points"].items():
        lines.append(f"[{group}]")
        lines += [f"{name} = {value}" for name, value in entries.items()]
    write("raftnet-0.dist-info/METADATA", "Name: raftnet\nVersion: 0\n")
    write("raftnet-0.dist-info/entry_points.txt", "\n".join(lines))


class Strict(unittest.TestCase):
    def start(self, *arguments):
        """Start Python. All its output goes to the process's attribute `log`."""
        servers = ",".join(cluster.addresses)
        variables = {
            "PYTHONPATH": f"{ROOT}{os.pathsep}{folder}",
            "RAFTNET_SERVERS": servers,
            "URL": f"raftnet://{servers}",
        }
        log = self.enterContext(tempfile.NamedTemporaryFile(dir=folder))
        process = subprocess.Popen(
            [sys.executable, *arguments],
            cwd=folder,
            env=own_environment() | variables,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            preexec_fn=die_with_parent,  # noqa: PLW1509  # it only calls prctl
        )
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        process.log = Path(log.name)
        return process

    def finish(self, process):
        """Wait for a process, which must succeed without a complaint, and return its output."""
        status = process.wait(LIMIT_S)
        output = process.log.read_text("utf-8")
        check_output(output)
        self.assertEqual(status, 0, output)
        return output

    def python(self, *arguments):
        return self.finish(self.start(*arguments))

    def raftnet(self, *arguments):
        return self.python("-m", "raftnet", *arguments)

    def serve(self, server, program):
        """Run a program that needs the server, stop the server, and return the program's output."""
        client = self.start("-c", program)

        def has_ended():
            check_output(server.log.read_text("utf-8"))
            return server.poll() is not None or client.poll() is not None

        wait_until(has_ended, LIMIT_S, "the program ends")
        server.terminate()
        self.finish(server)
        return self.finish(client)

    def done_by_task(self, queue):
        rows = json.loads(self.raftnet("tasks", "--queue", queue, "--json"))
        return {row["task"]: row["done"] for row in rows}

    def test_the_command_line_a_snapshot_and_a_restart(self):
        self.raftnet("enqueue", "-q", "kept", "before")
        self.raftnet("snapshot", *cluster.addresses)
        self.raftnet("enqueue", "-q", "kept", "after")
        cluster.stop()
        cluster.start()
        self.assertEqual(self.raftnet("dequeue", "-q", "kept", "-n", "2"), "before\nafter\n")

    def test_a_move_between_shards(self):
        with LocalCluster(1) as first, LocalCluster(1) as second:
            first.start()
            second.start()
            with Client(first.addresses) as client:
                client.queue("moved").enqueue("parcel")
                number, _ = shards.add(client, second.addresses)
                shards.move(client, [b"moved"], number)
                self.assertEqual(client.shard_of("moved"), number)
                self.assertEqual(client.queue("moved").dequeue().text, "parcel")
            stop_and_check(first)
            stop_and_check(second)

    def test_both_clients(self):
        self.assertEqual(self.python("-c", CLIENTS), "second first\n")

    def test_the_web_process(self):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def request(path, body=None):
            with opener.open(f"http://{web.address}{path}", body, LIMIT_S) as response:
                return response.read()

        with launch.Web(cluster) as web:
            web.start()
            request("/queues/posted", b"hello")
            self.assertIn(b'queue="posted"', request("/metrics"))
            self.assertIn(b"<title>", request("/"))
            self.assertEqual(request("/queues/posted/take", b""), b"hello")
            self.assertEqual(web.interrupt(), 0)
            check_output(web.log_text())

    def test_a_pool_with_tasks_and_a_workflow(self):
        for path, text in SHOP.items():
            write(path, text)
        for options in ("--reload",), ("--preload",):
            with self.subTest(options):
                pool = self.start(
                    "-m", "raftnet", "work", "shop.app:app", "--processes=1", *options
                )
                self.assertEqual(self.serve(pool, ORDERS), "12.0 ['all', 'error']\n")
        self.assertEqual(self.done_by_task("shop"), {"checkout": 2, "double": 4, "modes": 2})

    def test_a_celery_worker(self):
        install_entry_points()
        write("billing.py", BILLING)
        worker = self.start("-m", "celery", "-A", "billing", "worker", "-c1", "--without-mingle")
        self.assertEqual(self.serve(worker, CELERY_PRODUCER), "5\n")
        self.assertEqual(self.done_by_task("celery"), {"add": 1})
