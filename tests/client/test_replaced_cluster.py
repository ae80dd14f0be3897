"""Long-running programs end when a restored cluster replaces theirs at the same address."""

import asyncio
import http.client
import logging
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnet import AsyncClient, Client
from raftnet.errors import ErrorCode, LockError, RefusedError
from tests.cli.terminals import Typed
from tests.support import forks, launch
from tests.thorough import only_thorough
from tools.processes import LocalCluster, wait_until

setUpModule = forks.instead_of_starts

LIMIT_S = 30.0
RESTART = "if the cluster was restored or created again, restart this program"


@only_thorough
class ReplacedClusterTest(unittest.TestCase):
    def setUp(self):
        self.old = self.enterContext(LocalCluster(1)).start()
        (self.address,) = self.old.addresses
        self.client = self.enterContext(Client([self.address], LIMIT_S))

    def restore(self):
        backup = os.path.join(self.old.directory, "backup")
        self.client.backup(backup)
        self.old.kill()
        new = self.enterContext(LocalCluster(founders=False))
        new.add(self.address, [self.address, "--restore", backup]).start().wait_ready()

    def test_consumers_and_locks_stop_and_name_the_cause(self):
        client = self.client
        logs = self.enterContext(self.assertLogs("raftnet", logging.WARNING))
        client.queue("busy").enqueue("job")
        busy = iter(client.queue("busy").consume(lease_s=3, auto_ack=False))
        held = next(busy)
        idle = client.queue("idle").consume()
        threads = self.enterContext(ThreadPoolExecutor())
        self.addCleanup(idle.stop)
        waiting = threads.submit(list, idle)
        wait_until(lambda: client.queue("idle").describe().waiting, LIMIT_S, "a waiting lease")
        with (
            self.assertRaisesRegex(LockError, "belongs to cluster"),
            client.lock("lock", ttl_s=6) as lock,
        ):
            self.restore()
            self.assertTrue(lock.lost.wait(LIMIT_S))
        self.assertEqual(waiting.exception(LIMIT_S).code, ErrorCode.WRONG_CLUSTER)
        wait_until(
            lambda: any("no longer extended" in line for line in logs.output),
            LIMIT_S,
            "the extensions stop",
        )
        self.assertEqual([line for line in logs.output if "retrying" in line], [])
        with self.assertRaisesRegex(RefusedError, "belongs to cluster"):
            held.ack()

    def test_each_kind_of_client_says_to_restart_the_program(self):
        Path(self.old.directory, "jobs.py").write_text("def run(message): pass\n")
        where = {"cwd": self.old.directory, "text": True}
        pool = launch.start(self, [self.address], "work", "jobs:run", "--processes", "1", **where)
        prompt = self.enterContext(Typed(launch.command([self.address])))
        prompt.wait_for("> ")
        prompt.type("enqueue -q other first\r")
        other = self.client.queue("other")
        wait_until(other.size, LIMIT_S, "the prompt has connected")
        wait_until(lambda: self.client.queue("default").describe().waiting, LIMIT_S, "the pool")

        async def enqueue_around_a_restore():
            async with AsyncClient([self.address], LIMIT_S) as client:
                await client.queue("other").enqueue("before")
                self.restore()
                await client.queue("other").size()

        with self.assertRaisesRegex(RefusedError, RESTART):
            asyncio.run(enqueue_around_a_restore())
        with self.assertRaisesRegex(RefusedError, RESTART):
            other.size()
        prompt.type("size\r")
        prompt.wait_for(RESTART)
        self.assertIn(RESTART, pool.communicate(timeout=LIMIT_S)[1])

    def test_the_web_process_exits(self):
        web = self.enterContext(launch.Web(self.old)).start()
        connection = http.client.HTTPConnection(web.address, timeout=LIMIT_S)
        self.addCleanup(connection.close)
        connection.request("GET", "/status")  # returns after the first poll
        self.assertEqual(connection.getresponse().status, 200)
        self.restore()
        self.assertEqual(web.wait(LIMIT_S), 1)
        (line,) = web.warnings().splitlines()
        self.assertIn("now belongs to cluster", line)
