"""The history on a real node whose memory runs short."""

import contextlib
import subprocess
import sys
import time
import unittest

from raftnet.client import Client, RefusedError
from raftnet.workers.activity.history.records import encode_batch, key_of
from tests.support import launch
from tests.workers.history.records import WEEK_MS, found_ids, record, stored
from tools.processes import LocalCluster

LIMIT_S = 120.0
FILLER = b"x" * 200_000


@unittest.skipUnless(sys.platform == "linux", "the memory limit is enforced only on Linux")
class MemoryTest(unittest.TestCase):
    def setUp(self):
        cluster = self.enterContext(LocalCluster(1, arguments=["--memory", "96M"])).start()
        self.addresses = cluster.addresses
        self.client = self.enterContext(Client(cluster.addresses))
        self.filler_count = 0

    def fill_until(self, words):
        """Add keys until the node's status has these words."""
        deadline = time.monotonic() + LIMIT_S
        while words not in self.client.status(self.addresses[0]).note:
            self.assertLess(time.monotonic(), deadline, words)
            self.filler_count += 1
            with contextlib.suppress(RefusedError):
                self.client.kv_put(f"filler/{self.filler_count}", FILLER)

    def run_pool(self, queue, *options):
        """Run the jobs of a queue, and return the pool's warnings."""
        pool = launch.start(
            self,
            self.addresses,
            "work",
            "tests.workers.jobs:run",
            "-q",
            queue,
            "--burst",
            "--processes",
            "1",
            "--history",
            "7d",
            *options,
            stderr=subprocess.PIPE,
            text=True,
        )
        _, log = pool.communicate(timeout=LIMIT_S)
        self.assertEqual(pool.returncode, 0)
        self.assertEqual(log.count("attempt 1, "), 20)
        self.assertEqual(log.count(": done"), 20)
        return [line for line in log.splitlines() if "WARNING" in line]

    def test_jobs_run_as_before_and_the_history_only_shrinks(self):
        states = {"short": "memory is nearly full", "full": "memory is full"}
        for queue in ("roomy", "long", *states):
            self.client.queue(queue).enqueue_batch(["nothing"] * 20)
        for job_id, offset in ((1, 0), (2, 2**21)):
            self.client.kv_put(key_of("long", offset), encode_batch([record(job_id)], WEEK_MS))
        self.assertEqual(self.run_pool("roomy"), [])
        self.assertEqual(len(found_ids(self.client, "roomy")), 20)
        for queue, words in states.items():
            self.fill_until(words)
            (warning,) = self.run_pool(queue)
            self.assertIn("missing from the history: the nodes are short of memory", warning)
            self.assertEqual(stored(self.client, queue), {})

        self.run_pool("long", "--history-size", "1M")
        self.assertEqual(found_ids(self.client, "long"), [2])
