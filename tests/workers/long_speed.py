"""The throughput of async jobs, and the CPU and latency of an idle pool, on three real nodes.

.ci/measure workers
"""

import json
import statistics
import time
import unittest
from datetime import datetime
from pathlib import Path

from raftnet.client import Client
from tests.cluster.endurance.measures import cpu_seconds
from tests.support import launch, timelimits
from tools.processes import LocalCluster, die_with_parent, wait_until

JOBS = 1_000
QUEUES = [f"idle{number}" for number in range(10)]
IDLE_S = 20
SAMPLES = 100
PAUSE_S = 0.05  # between samples, so that the pool is idle again
WAIT_S = 120


class SpeedTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(3)).start()
        self.client = self.enterContext(Client(self.cluster.addresses))
        self.log = Path(self.cluster.directory, "pool.log")

    def start_pool(self, function, *options):
        with self.log.open("w") as log:
            return launch.start(
                self,
                self.cluster.addresses,
                "work",
                f"tests.workers.speedjobs:{function}",
                "--log-format",
                "json",
                *options,
                stderr=log,
                text=True,
                preexec_fn=die_with_parent,
            )

    def test_async_jobs_in_one_process(self):
        options = "wait", "--processes", "1", "--concurrency", "100", "--burst"
        self.assertEqual(self.start_pool(*options).wait(WAIT_S), 0)  # compiles the modules
        self.client.queue("default").enqueue_many(map(str, range(JOBS)))
        began = time.monotonic()
        pool = self.start_pool(*options)
        starts = list(map(float, pool.communicate(timeout=WAIT_S)[0].split()))
        whole_s = time.monotonic() - began
        acknowledged = [
            datetime.fromisoformat(line["time"]).timestamp()
            for line in map(json.loads, self.log.read_text().splitlines())
            if line.get("outcome") == "done"
        ]
        self.assertEqual((pool.returncode, len(starts), len(acknowledged)), (0, JOBS, JOBS))
        self.assertEqual(self.client.queue("default").describe().held_bytes, 0)
        name = f"{JOBS:,} jobs of 100 ms with --concurrency 100"
        timelimits.at_most(f"{name}, the whole command", whole_s, 2, "s")
        timelimits.at_most(
            f"{name}, first start to last acknowledgement", max(acknowledged) - min(starts), 2, "s"
        )

    def test_an_idle_pool(self):
        pool = self.start_pool("note", *(f"--queue={name}" for name in QUEUES))
        wait_until(
            lambda: (
                "started 4 workers" in self.log.read_text()
                and all(self.client.queue(name).describe().waiting for name in QUEUES)
            ),
            WAIT_S,
            "the pool waits on every queue",
        )
        pids = [pool.pid] + [
            int(pid)
            for path in Path(f"/proc/{pool.pid}/task").glob("*/children")
            for pid in path.read_text().split()
        ]
        self.assertEqual(len(pids), 5)
        before_s = sum(map(cpu_seconds, pids))
        time.sleep(IDLE_S)
        timelimits.at_most(
            f"CPU of an idle pool on {len(QUEUES)} queues, all its processes",
            100 * (sum(map(cpu_seconds, pids)) - before_s) / IDLE_S,
            1,
            "%",
        )

        delays_ms = []
        for number in range(SAMPLES):
            time.sleep(PAUSE_S)
            sent = time.time()
            self.client.queue(QUEUES[number % len(QUEUES)]).enqueue("job")
            delays_ms.append(1000 * (float(pool.stdout.readline()) - sent))
        timelimits.at_most(
            "from the call of enqueue to the job's start in that pool, median",
            statistics.median(delays_ms),
            20,
            "ms",
        )
        pool.terminate()
        self.assertEqual(pool.wait(WAIT_S), 0)
