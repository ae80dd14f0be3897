"""What the history costs a pool and the nodes: `.ci/measure history`."""

import random
import statistics
import subprocess
import time
import unittest

from raftnet.client import Client
from raftnet.workers.activity.history.records import size_of
from tests.cluster.endurance.measures import rss_bytes
from tests.support import launch, timelimits
from tests.workers.history.records import search, stored
from tools.processes import LocalCluster, wait_until

APP = "tests.workers.history.orders:app"
FUNCTION = "tests.workers.jobs:nothing"
ROUNDS = 15
LIMIT_S = 600.0


class CostsTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(3)).start()
        self.client = self.enterContext(Client(self.cluster.addresses))
        self.chance = random.Random(1)

    def start_pool(self, target, queue, *options):
        launch.start(
            self,
            self.cluster.addresses,
            "work",
            target,
            "-q",
            queue,
            "--quiet",
            "--processes",
            "2",
            *options,
            stderr=subprocess.DEVNULL,
        )
        wait_until(lambda: self.client.queue(queue).describe().waiting, LIMIT_S, "the pool waits")

    def drain(self, name, task, count, random_bytes=4):
        """Return the seconds in which a queue's pools run a backlog of calls."""
        queue = self.client.queue(name)
        queue.configure(paused=True)
        queue.enqueue_many(
            json=[
                {"task": task, "args": [self.chance.randbytes(random_bytes).hex()]}
                for _ in range(count)
            ]
        )
        began = time.monotonic()
        queue.configure(paused=False)
        while True:
            state = queue.describe()
            if not (state.ready or state.leased or state.delayed):
                return time.monotonic() - began
            self.assertLess(time.monotonic() - began, LIMIT_S)
            time.sleep(0.02)

    def compare(self, load, target, task, count, *options):
        self.start_pool(target, "without", *options)
        self.start_pool(target, "with", *options, "--history", "7d")
        ratios = []
        queues = ["without", "with"]
        for _ in range(ROUNDS):
            seconds = {queue: self.drain(queue, task, count) for queue in queues}
            queues.reverse()
            without_s = seconds["without"]
            with_s = seconds["with"]
            print(f"{load}: {count / without_s:,.0f} jobs/s without, {count / with_s:,.0f} with")
            ratios.append(without_s / with_s)
        self.assertEqual(stored(self.client, "without"), {})
        size = sum(map(size_of, stored(self.client, "with").values()))
        record_count = len(search(self.client, "with").matches)
        print(f"{load}: {size / record_count:.0f} bytes for each record")
        timelimits.at_least(
            f"rate of {load} with --history, relative to none", statistics.median(ratios), 0.9
        )

    def test_tasks(self):
        self.compare("empty tasks", APP, "mail", 3_000)

    def test_prefetched_tasks(self):
        self.compare("empty tasks with --prefetch 100", APP, "mail", 20_000, "--prefetch", "100")

    def test_a_prefetched_function(self):
        self.compare(
            "an empty function with --prefetch 100", FUNCTION, "mail", 20_000, "--prefetch", "100"
        )

    def test_workflows(self):
        self.compare("workflows of three steps", APP, "pay", 400)

    def test_memory_is_flat_at_the_limit(self):
        for _ in range(2):
            self.start_pool(
                FUNCTION, "shop", "--prefetch", "100", "--history", "7d", "--history-size", "2M"
            )
        used_mb = []
        sizes = []
        for _ in range(45):
            self.drain("shop", "mail", 20_000, random_bytes=150)
            used_mb.append(max(rss_bytes(node.pid) for node in self.cluster.nodes) / 1e6)
            size = sum(map(size_of, stored(self.client).values()))
            print(f"history: {size / 2**20:.2f} MiB; largest node: {used_mb[-1]:.0f} MB")
            sizes.append(size)
        timelimits.at_most(
            "median size of a history, relative to its limit",
            statistics.median(sizes) / 2**21,
            1.05,
        )
        # In the first rounds, the nodes fill their caches of log entries and of changed keys.
        # After that, their memory still varies by a few MB in both directions.
        growth_mb = statistics.median(used_mb[35:]) - statistics.median(used_mb[15:25])
        timelimits.at_most(
            "growth of a node during 400,000 records of 170 bytes, at the limit", growth_mb, 7, "MB"
        )
