"""Python for Windows under Wine, as a client of a secured node on Linux. WINDOWS_PYTHON is the path
of python.exe in a conda environment with openssl; `.ci/measure windows` installs one."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client, JobError
from tools.processes import ROOT, LocalCluster

LIMIT_S = 180.0
SHOP = """
import os, sys, time
from raftnet import App
from raftnet.tasks import current, gather, sleep, step

app = App("shop")
app.configure("shop", backoff=0, backoff_max=0, delivery_limit=2)

@app.task
async def double(number: int) -> int:
    return 2 * number

@app.task
def total(pause: str) -> int:
    step("note", lambda: app.client.queue("shop/notes").enqueue("once"))
    sleep("pause", pause)
    return sum(gather("all", [double.bind(number) for number in (1, 2, 3)]))

@app.task
def crash() -> list:
    if current().attempt == 1:
        os._exit(3)
    return [sys.platform, sys.prefix != sys.base_prefix]

@app.task(time_limit=1)
def hang() -> None:
    time.sleep(600)
"""
BLOCKING = """
from raftnet import Client
with Client() as client:
    queue = client.queue("shop/blocking")
    ids = queue.enqueue_many(map(str, range(3000)))
    queue.dequeue(lease_s=60).ack()
    client.kv_put("shop/key", b"\\r\\n\\x1a")
    print([each.id for each in queue.dequeue_many(3000)] == ids[1:], queue.dequeue(wait_s=0.1),
          client.kv_get("shop/key").value.hex())
"""
ASYNC = """
import asyncio
from raftnet import AsyncClient
async def main():
    async with AsyncClient() as client:
        queue = client.queue("shop/async")
        first, ids = await asyncio.gather(queue.dequeue(60, lease_s=60),
                                          queue.enqueue_many(map(str, range(3000))))
        await first.ack()
        print(first.text, [each.id for each in await queue.dequeue_many(3000)] == ids[1:])
asyncio.run(main())
"""
# A dial may take an hour, so only staggered dials get past the listener that never answers.
SILENT = """
import asyncio, socket
from raftnet import AsyncClient, Client
from raftnet.client.core import timeouts
timeouts.DIAL_S_MIN = timeouts.TIMEOUT_S_MAX = 3600
silent, node = socket.create_server(("127.0.0.1", 0)), Client().endpoint
endpoint = node.at([f"localhost:{silent.getsockname()[1]}", "127.0.0.1:1", node.address])
async def main():
    async with AsyncClient(endpoint) as client:
        print((await client.queue("shop/silent").dequeue()).text)
Client(endpoint).queue("shop/silent").enqueue("passed")
asyncio.run(main())
"""
# Wine 8 lacks CopyFile2, and without it shutil copies files itself.
VENV = """
import _winapi, venv
del _winapi.CopyFile2
venv.create("venv")
"""
PATH = """
from pathlib import Path
from shop import app
def resize(path: Path): ...
print(*app.task(resize).bind(Path("photos", "cat.png")).args)
"""
TESTING = """
from shop import app, total
with app.testing() as cluster:
    job = total.enqueue("2d")
    cluster.run("2d")
    print(job.result(), cluster.client.queue("shop/notes").size().messages)
"""


class WineTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        (cls.folder / "shop.py").write_text(SHOP, "utf-8")
        cls.python = Path(os.environ["WINDOWS_PYTHON"])
        cls.variables = os.environ | {
            "WINEPREFIX": str(cls.folder / "wine"),
            "WINEDEBUG": "-all",
            "PYTHONPATH": f"Z:{ROOT}",
            "WINEPATH": f"Z:{cls.python.parent};Z:{cls.python.parent}/Library/bin",
            "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",
        }  # download nothing
        for option in ("--wait", "--kill"):
            cls.addClassCleanup(
                subprocess.run, ["wineserver", option], env=cls.variables, check=False
            )
        cls.call("-m", "raftnet", "secret", "new", "cluster.secret")
        (cls.folder / "cluster.secret").chmod(0o600)
        cluster = cls.enterClassContext(LocalCluster(1, secret=str(cls.folder / "cluster.secret")))
        cls.client = cls.enterClassContext(Client(cluster.start(LIMIT_S).endpoint))
        cls.variables["RAFTNET_URL"] = cls.client.create_token("shop", prefix="shop")

    @classmethod
    def call(cls, *words, python=None, given=b""):
        done = subprocess.run(
            ["wine", python or cls.python, *words],
            cwd=cls.folder,
            input=given,
            env=cls.variables,
            capture_output=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode().split()

    def test_the_blocking_client(self):
        self.assertEqual(self.call("-c", BLOCKING), ["True", "None", "0d0a1a"])

    def test_the_asyncio_client(self):
        self.assertEqual(self.call("-c", ASYNC), ["0", "True"])

    def test_both_clients_pass_a_silent_node(self):
        self.assertEqual(self.call("-c", SILENT), ["passed"])

    def test_the_command_line(self):
        self.call(
            "-m", "raftnet", "enqueue", "-q", "shop/lines", "-", given="one\r\nKäse\r\n".encode()
        )
        self.assertEqual(self.client.queue("shop/lines").dequeue().data, b"one")
        self.assertEqual(self.call("-m", "raftnet", "dequeue", "-q", "shop/lines"), ["Käse"])

    def test_openssl_reads_a_secret_that_notepad_saved(self):
        (self.folder / "saved").write_text(
            (self.folder / "cluster.secret").read_text(), "utf-16", newline="\r\n"
        )
        self.call(
            "-c",
            "from raftnet.security import secret, tls; "
            "tls.Certificates([secret.read_secret('saved')])",
        )

    def test_app_testing(self):
        self.assertEqual(self.call("-c", TESTING), ["12", "1"])

    def test_a_path_is_sent_with_forward_slashes(self):
        self.assertEqual(self.call("-c", PATH), ["photos/cat.png"])

    def check_pool(self, python):
        total, crash, hang = map(
            self.client.queue("shop").submit,
            ('{"task": "total", "args": ["0s"]}', '{"task": "crash"}', '{"task": "hang"}'),
        )
        self.call("-m", "raftnet", "work", "shop:app", "--processes", "2", "--burst", python=python)
        self.assertEqual((total.result(0), crash.result(0)), (12, ["win32", python != self.python]))
        self.assertRaisesRegex(JobError, "time limit", hang.result, 0)
        self.assertEqual(len(self.client.queue("shop/notes").dequeue_many(9)), 1)

    def test_a_pool(self):
        self.check_pool(self.python)

    def test_a_pool_in_a_virtual_environment(self):
        self.call("-c", VENV)
        self.check_pool(self.folder / "venv/Scripts/python.exe")


if __name__ == "__main__":
    unittest.main()
