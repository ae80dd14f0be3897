"""The tracebacks of 100,000 jobs that fail in one place, on a real node.

.ci/measure workers
"""

import subprocess
import time
import unittest

from raftnet.client import Client
from tests.support import launch, timelimits
from tools.processes import LocalCluster

JOBS = 100_000
WAIT_S = 1_800


class OnePlaceTest(unittest.TestCase):
    def test_they_store_one_traceback(self):
        cluster = self.enterContext(LocalCluster(1)).start()
        client = self.enterContext(Client(cluster.addresses))
        client.queue("jobs").configure(delivery_limit=1)
        client.queue("jobs").enqueue_many(f"order {number}" for number in range(JOBS))
        client.kv_get("any")
        index = client.read_index
        began = time.monotonic()
        pool = launch.start(
            self,
            cluster.addresses,
            "work",
            "tests.workers.jobs:fail_with_body",
            "-q",
            "jobs",
            "--burst",
            "--prefetch",
            "100",
            stderr=subprocess.DEVNULL,
        )
        self.assertEqual(pool.wait(WAIT_S), 0)
        took_s = time.monotonic() - began
        self.assertEqual(client.queue("jobs.dead").size().messages, JOBS)
        ((key, version, value),) = (
            item for item in client.kv_list() if b"/raftnet.pools/" not in item[0]
        )
        with client.watch(prefix=key, from_index=index) as events:
            writes, last = next(each for each in enumerate(events, 1) if each[1].version == version)
        self.assertFalse(last.listed)  # so the watch has seen every write
        self.assertRegex(key, b"^jobs/tracebacks/")
        self.assertRegex(value, rb"\nValueError\n$")
        self.assertLessEqual(writes, 1 + took_s // 60)
        timelimits.at_most(
            f"writes of the one traceback of {JOBS:,} failed jobs in {took_s:.0f} s",
            writes,
            1 + took_s // 60,
        )
