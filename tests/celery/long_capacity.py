"""Celery with many countdowns, with full memory, and with shards.

python -m unittest tests.celery.long_capacity
"""

import unittest

from celery import chord
from kombu.exceptions import OperationalError

from raftnet.client import Client, RefusedError
from tests.celery.project import LIMIT_S, Project, url_of, wait_until_empty
from tests.celery.shop import add, echo
from tests.support import timelimits
from tools.benchmarks.loads.benchusage import memory_bytes
from tools.processes import LocalCluster, wait_until

COUNTDOWNS = 100_000


class Countdowns(unittest.TestCase):
    @timelimits.only_measured
    def test_they_do_not_grow_a_worker(self):
        cluster = self.enterContext(LocalCluster(1)).start()
        project = self.enterContext(Project(url_of(cluster), task_ignore_result=True))
        queue = self.enterContext(Client(cluster.endpoint)).queue("celery")
        worker = project.start_worker()
        for _ in range(1000):
            add.apply_async((1, 2), countdown=0.01)
        wait_until_empty(queue)
        before = memory_bytes(worker.pid)

        for _ in range(COUNTDOWNS):
            add.apply_async((1, 2), countdown=3600)
        found = queue.describe()
        self.assertEqual((found.delayed, found.leased), (COUNTDOWNS, 0))
        growth_mb = (memory_bytes(worker.pid) - before) / 1e6
        timelimits.at_most(f"a worker's growth by {COUNTDOWNS:,} countdowns", growth_mb, 1, "MB")


class FullMemory(unittest.TestCase):
    def test_producers_get_an_error_and_a_new_worker_loses_nothing(self):
        cluster = self.enterContext(LocalCluster(1, arguments=["--memory", "64M"])).start()
        project = self.enterContext(Project(url_of(cluster)))
        client = self.enterContext(Client(cluster.endpoint))
        small = add.delay(1, 2)
        large = echo.delay("x" * 100_000)
        keys = []
        with self.assertRaises(RefusedError):
            while True:
                keys.append(f"ballast/{len(keys)}")
                client.kv_put(keys[-1], bytes(50_000))
        with self.assertRaisesRegex(OperationalError, "cannot publish: .*memory"):
            echo.delay("x" * 100_000)

        project.start_worker("--task-events", mingle=True)
        self.assertEqual(small.get(LIMIT_S), 3)
        wait_until(lambda: "cannot store a result" in project.log(), LIMIT_S, "a worker warns")
        for key in keys:
            client.kv_delete(key)
        self.assertEqual(len(large.get(LIMIT_S)), 100_000)


class Shards(unittest.TestCase):
    def test_queues_and_results_on_different_shards_and_a_move(self):
        first, second = (self.enterContext(LocalCluster(1)).start() for _ in range(2))
        project = self.enterContext(Project(url_of(first), task_acks_late=True))
        project.run_raftnet(first, "shards", "add", second.addresses[0])
        project.run_raftnet(first, "shards", "move", "other", "--to", "2")
        project.start_worker(queues="celery,other")

        def start_chord():
            members = [add.s(number, 0).set(queue="other") for number in range(50)]
            return chord(members, echo.s()).delay()

        self.assertEqual(start_chord().get(LIMIT_S), list(range(50)))
        result = start_chord()
        project.run_raftnet(first, "shards", "move", "celery", "--to", "2")
        self.assertEqual(result.get(LIMIT_S), list(range(50)))
        self.assertEqual(len(project.app.control.ping(timeout=LIMIT_S, limit=1)), 1)


if __name__ == "__main__":
    unittest.main()
