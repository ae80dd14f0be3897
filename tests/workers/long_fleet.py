"""An urgent job beside 20 full pools, on real nodes: `.ci/measure pools`."""

import statistics
import subprocess
import sys
import time
import unittest

from raftnet.client import Client
from tests.support import timelimits
from tools.processes import ROOT, LocalCluster, wait_until

POOLS = 20
ROUNDS = 11
FULL_FOR_S = 1.0
LIMIT_S = 120.0


class FleetTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(3)).start()
        self.client = self.enterContext(Client(self.cluster.addresses))

    def start_pool(self, *queues):
        pool = self.enterContext(
            subprocess.Popen(
                [
                    sys.executable,
                    "mqclient.py",
                    "work",
                    "tests.workers.jobs:run",
                    "--processes=1",
                    "--quiet",
                    "-s",
                    ",".join(self.cluster.addresses),
                    *(f"-q{name}" for name in queues),
                ],
                cwd=ROOT,
            )
        )
        self.addCleanup(pool.kill)
        return pool

    def until_waiting(self, queue, count):
        wait_until(
            lambda: self.client.queue(queue).describe().waiting == count,
            LIMIT_S,
            f"{count} consumers wait at {queue}",
        )

    def time_of_a_job(self, busy_pools):
        """Start an idle pool behind the waiting leases of the other pools, and then fill those."""
        self.until_waiting("urgent", busy_pools)
        idle = self.start_pool("urgent")
        self.until_waiting("urgent", busy_pools + 1)
        self.client.queue("bulk").enqueue_many(["wait"] * busy_pools)
        self.until_waiting("go", busy_pools)
        time.sleep(FULL_FOR_S)
        began = time.monotonic()
        self.client.queue("urgent").submit("nothing").result(LIMIT_S)
        seconds = time.monotonic() - began
        idle.terminate()
        self.assertEqual(idle.wait(LIMIT_S), 0)
        return seconds

    def test_full_pools_do_not_delay_a_job(self):
        ratios = []
        for _ in range(ROUNDS):
            # The first job after the end of many processes can be slow, and would lower the ratio.
            self.time_of_a_job(busy_pools=0)
            alone_s = self.time_of_a_job(busy_pools=0)
            pools = [self.start_pool("bulk", "urgent") for _ in range(POOLS)]
            beside_s = self.time_of_a_job(POOLS)
            for pool in pools:
                pool.kill()
                pool.wait()
            self.client.queue("bulk").purge(leased=True)
            ratios.append(beside_s / alone_s)
            print(f"alone: {1000 * alone_s:.1f} ms; beside full pools: {1000 * beside_s:.1f} ms")
        timelimits.at_most(
            f"time of a job beside {POOLS} full pools, relative to none",
            statistics.median(ratios),
            2,
        )
