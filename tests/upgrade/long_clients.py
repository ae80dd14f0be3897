"""Today's client at the session limit of a release's nodes, and a release's client that loads the
rest of the library after an upgrade.

    python3 -m unittest tests.upgrade.long_clients
"""

import asyncio
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import AsyncClient, Client, RefusedError
from raftnet.errors import ErrorCode
from raftnet.localcluster import processes
from tests.support import forks
from tests.upgrade import programs
from tools.processes import LocalCluster

NODE_WITH_THREE_SESSIONS = """
import functools, os, runpy
from raftnet.config import MachineConfig
MachineConfig.__init__ = functools.partialmethod(MachineConfig.__init__, sessions_max=3,
                                                 waiters_max=0)
runpy.run_path(os.path.join(os.path.dirname(__file__), "node.py"), run_name="__main__")
"""
LATE_ASYNCIO = """
import asyncio, sys
from raftnet import App
app = App("shop", sys.argv[1])
task = app.task(name="task")(lambda: None)
task.enqueue()
assert "raftnet.client.aio" not in sys.modules
print("loaded", flush=True)
input()

async def main():
    from raftnet import AsyncClient
    await task.aenqueue()
    async with AsyncClient(sys.argv[1]) as client, client.lock("lock"):
        await client.queue("shop").enqueue_many(["a"])
        print((await client.queue("shop").size()).messages)
        print(len([message async for message in client.queue("shop").consume(wait_s=0)]))

asyncio.run(main())
"""


class ReleaseCase(unittest.TestCase):
    def setUp(self):
        self.root = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(self.release, self.root)
        self.enterContext(forks.none())


@programs.for_each(programs.MIXED)
class SessionLimitTest(ReleaseCase):
    """The nodes of the first release count closed sessions too."""

    def test_clients_that_pause_keep_writing(self):
        node = Path(self.root, "smallnode.py")
        node.write_text(NODE_WITH_THREE_SESSIONS, "utf-8")
        self.enterContext(mock.patch.object(processes, "NODE_PROGRAM", str(node)))
        servers = self.enterContext(LocalCluster(1)).start().addresses
        queue = self.enterContext(Client(servers)).queue()
        run = self.enterContext(asyncio.Runner()).run
        async_client = AsyncClient(servers)
        self.addCleanup(lambda: run(async_client.close()))

        for pauses in range(4):
            with mock.patch.object(time, "time", return_value=time.time() + 30 * pauses):
                queue.enqueue("a")
                queue.enqueue_many(["b"])
                run(async_client.queue().enqueue("c"))
            with Client(servers) as newcomer, self.assertRaises(RefusedError) as refused:
                newcomer.queue().enqueue("refused")
            self.assertEqual(refused.exception.code, ErrorCode.SESSION_LIMIT)
        self.assertEqual([message.text for message in queue.peek(100)], list("abc") * 4)


@programs.for_each(programs.RELEASES[-1:])
class LateImportTest(ReleaseCase):
    def test_a_running_program_makes_its_first_async_call(self):
        address = self.enterContext(LocalCluster(1)).start().addresses[0]
        with subprocess.Popen(
            [sys.executable, "-c", LATE_ASYNCIO, address],
            cwd=self.root,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as program:
            self.addCleanup(program.kill)
            self.assertEqual(program.stdout.readline(), "loaded\n")
            programs.put_todays(self.root)
            output, errors = program.communicate("\n", timeout=120)
        self.assertNotIn("Traceback", errors)  # of a task that renews a lock or a lease
        self.assertEqual(output.split(), ["3", "3"])
        self.assertEqual(program.returncode, 0)


if __name__ == "__main__":
    unittest.main()
