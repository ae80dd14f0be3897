"""A token with a prefix is refused a name: the error says which name, and what to do."""

import asyncio
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.client import AsyncClient, Client, RefusedError
from raftnet.errors import ErrorCode
from raftnet.localcluster.processes import ROOT, LocalCluster
from raftnet.wire.commands import Status
from tests.security.test_commandline import WAIT_S, run
from tests.support import forks
from tests.support.secretfiles import secret_file
from tests.support.steadyleader import STEADY_LEADER
from tools.processes import own_environment

setUpModule = forks.instead_of_starts

TEXT = (
    "the name payroll is outside the token's prefix: use a name that starts with shop/, or another "
    "token"
)
APPS = """\
from raftnet import App

foreign = App("payroll")
own = App("shop/main")

@own.task(retries=0)
def trespass():
    own.client.queue("payroll").enqueue("x")
"""


class RefusalTextsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = LocalCluster(1, arguments=STEADY_LEADER, secret=secret_file())
        cls.enterClassContext(cluster).start(WAIT_S)
        with Client(cluster.endpoint) as root:
            cls.url = root.create_token("shop", prefix="shop/")

    def check(self, error):
        self.assertEqual(
            (type(error), error.code, error.status, str(error)),
            (RefusedError, ErrorCode.FORBIDDEN, Status.FORBIDDEN, f"FORBIDDEN: {TEXT}"),
        )

    def test_the_blocking_client(self):
        client = self.enterContext(Client(self.url))
        own, foreign = client.queue("shop/q"), client.queue("payroll")
        puts = [{"put": key, "value": "v"} for key in ("shop/k", "payroll")]
        for name, call in {
            "enqueue": lambda: foreign.enqueue("x"),
            "stream": lambda: list(foreign.enqueue_stream(["x"])),
            "consume": lambda: next(iter(foreign.consume())),
            "key": lambda: client.kv_put("payroll", "v"),
            "second name": lambda: own.configure(dead_letter="payroll"),
            "transaction": lambda: client.execute(puts),
        }.items():
            with self.subTest(name):
                with self.assertRaises(RefusedError) as caught:
                    call()
                self.check(caught.exception)

    def test_the_asyncio_client(self):
        async def refuse():
            async with AsyncClient(self.url) as client:
                foreign = client.queue("payroll")
                for name, call in {
                    "enqueue": lambda: foreign.enqueue("x"),
                    "stream": lambda: anext(foreign.enqueue_stream(["x"])),
                    "consume": lambda: anext(aiter(foreign.consume())),
                    "key": lambda: client.kv_put("payroll", "v"),
                }.items():
                    with self.subTest(name):
                        with self.assertRaises(RefusedError) as caught:
                            await call()
                        self.check(caught.exception)

        asyncio.run(refuse())

    def test_the_command_line(self):
        self.assertEqual(
            run("enqueue", "-q", "payroll", "x", RAFTNET_URL=self.url),
            (1, "", f"mqclient: FORBIDDEN: cannot run `enqueue`: {TEXT}\n"),
        )

    def test_a_pool(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        Path(folder, "apps.py").write_text(APPS, "utf-8")
        self.enterContext(forks.none())

        def python(*words):
            return subprocess.run(
                [sys.executable, *words],
                cwd=folder,
                env=own_environment() | {"PYTHONPATH": ROOT, "RAFTNET_URL": self.url},
                capture_output=True,
                text=True,
                timeout=WAIT_S,
                check=False,
            )

        work = ("-m", "raftnet", "work", "--burst", "--processes", "1")
        refused = python(*work, "apps:foreign")
        self.assertEqual(refused.returncode, 1)
        self.assertRegex(refused.stderr, r"FORBIDDEN: .* payroll\b.* a name that starts with shop/")

        self.assertEqual(python("-c", "import apps; apps.trespass.enqueue()").stderr, "")
        served = python(*work, "apps:own")
        self.assertIn(TEXT, served.stderr)


if __name__ == "__main__":
    unittest.main()
