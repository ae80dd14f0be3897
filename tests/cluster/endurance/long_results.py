"""The memory of stored results on real nodes. `.ci/measure results` runs these tests; Linux."""

import contextlib
import os
import statistics
import subprocess
import sys
import threading
import time
import unittest

from raftnet.client import Client
from raftnet.tasks import App
from tests.support.timelimits import at_least, at_most
from tools.benchmarks.loads.benchusage import descendants, memory_bytes
from tools.processes import ROOT, LocalCluster, wait_until

LIMIT_S = 600
RESULT = "0123456789abcd"  # 16 bytes as JSON
app = App("shop")


@app.task(keep="5m")
def empty() -> str:
    return RESULT


def keys_of(client):
    return next(each.used for each in client.statistics().limits if each.name == "keys_max")


def finish_jobs(client, count, queues=1, keep=lambda: 86_400):
    """Store results without a pool, which is faster. The queues take turns with the ids."""
    names = [f"shop-{number}" for number in range(queues)]
    for _ in range(count // 1000):
        client.execute(
            [
                {"enqueue": name, "messages": [""] * (1 if queues > 1 else 1000), "keep": keep()}
                for name in names
            ]
            * (1000 // queues if queues > 1 else 1)
        )
        leased = client.execute([{"lease": name, "seconds": 60, "count": 1000} for name in names])
        client.execute([{"ack": each, "result": RESULT} for some in leased for each in some])


class Stored(unittest.TestCase):
    def setUp(self):
        cluster = self.enterContext(LocalCluster(1, arguments=["--memory", "512M"])).start()
        (self.node,) = cluster.nodes
        self.client = self.enterContext(Client(cluster.addresses, LIMIT_S))

    def restart(self):
        self.node.kill()
        self.node.start().wait_ready(LIMIT_S)
        self.client.kv_put("ready", "")

    @contextlib.contextmanager
    def pauses(self, name):
        """Report the longest time for which the node answers no read."""

        def ask():
            with Client(self.node.address, LIMIT_S) as client:
                client.kv_get("ready")  # connects
                while not ended.wait(0.002):
                    began = time.monotonic()
                    client.kv_get("ready")
                    waits.append(time.monotonic() - began)

        ended, waits = threading.Event(), []
        (thread := threading.Thread(target=ask)).start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
        at_most(f"longest pause during {name}", 1000 * max(waits), 100, "ms")

    def check_size(self, count, queues, limit, keep=lambda: 86_400):
        """The node's caches fill during the first 600,000 jobs, which therefore do not count."""
        at_start = memory_bytes(self.node.pid)
        finish_jobs(self.client, 600_000, queues, keep)
        before = memory_bytes(self.node.pid)
        finish_jobs(self.client, count - 600_000, queues, keep)
        self.assertEqual(keys_of(self.client), count)
        name = f"bytes for each of {count:,} results of {queues} queues"
        at_most(name, (memory_bytes(self.node.pid) - before) / (count - 600_000), limit)
        at_most("memory of the node", memory_bytes(self.node.pid) / 2**20, 460, "MiB")
        with self.pauses("a snapshot"):
            self.client.snapshot(self.node.address)
        self.restart()
        self.assertEqual(keys_of(self.client), count + 1)
        self.assertEqual(self.client.queue("shop-0").job(1).result(0), RESULT)
        at_most(f"{name}, after a restart", (memory_bytes(self.node.pid) - at_start) / count, limit)

    def test_twenty_queues(self):
        self.check_size(1_200_000, 20, 140)

    def test_five_million_results_that_expire_together(self):
        end = time.monotonic() + 1_500
        self.check_size(5_000_000, 1, 80, lambda: end - time.monotonic())
        time.sleep(max(0, end - time.monotonic() - 1))
        with self.pauses("the expiry"):
            wait_until(lambda: keys_of(self.client) == 1, 2 * LIMIT_S, "the results have expired")


class Steady(unittest.TestCase):
    def test_twenty_minutes_at_a_thousand_tasks_per_second(self):
        """An enqueue that gets FULL raises an error, and a result that gets FULL is logged."""
        cluster = self.enterContext(LocalCluster(3, arguments=["--memory", "128M"])).start()
        app._task_set.attach(client := self.enterContext(Client(cluster.addresses, LIMIT_S)))
        pool = self.enterContext(
            subprocess.Popen(
                [
                    sys.executable,
                    "mqclient.py",
                    "work",
                    f"{__name__}:app",
                    "--prefetch",
                    "auto",
                    "--quiet",
                ],
                cwd=ROOT,
                stderr=subprocess.PIPE,
                text=True,
                env=os.environ | {"RAFTNET_SERVERS": ",".join(cluster.addresses)},
            )
        )
        self.addCleanup(pool.terminate)
        empty.enqueue().result(LIMIT_S)
        samples, began = {"nodes": [], "pool": [], "workers": []}, time.monotonic()
        for tick in range(12_000):
            time.sleep(max(0, began + tick / 10 - time.monotonic()))
            jobs = app.enqueue([empty.bind()] * 100)
            if tick >= 6_000 and not tick % 50:
                for found, pids in zip(
                    samples.values(),
                    ([node.pid for node in cluster.nodes], [pool.pid], descendants(pool.pid)),
                ):
                    found.append(max(map(memory_bytes, pids)) / 2**20)
        self.assertEqual({job.result(LIMIT_S) for job in jobs}, {RESULT})
        at_least("tasks per second", 1_200_000 / (time.monotonic() - began), 990)
        at_most("stored results", keys_of(client), 310_000)
        for name, found in samples.items():
            first, last = statistics.median(found[:24]), statistics.median(found[-24:])
            at_most(
                f"memory of the {name} in minutes 18 to 20 ({first:.1f} MiB in 10 to 12)",
                last,
                1.03 * first,
                "MiB",
            )
        pool.terminate()
        self.assertEqual([line for line in pool.stderr if "backlog" not in line], [])
