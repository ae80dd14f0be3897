"""Cancels on real nodes: races with the end of a job, a prefixed token, shards and full memory.

python3 -m unittest tests.workers.long_cancelling
"""

import random
import time
import unittest
from collections import Counter
from unittest import mock

from raftnet import shards
from raftnet.client import Client, ErrorCode, RefusedError
from raftnet.workers.core import polling
from raftnet.workers.pool import cluster as connection
from tests.support import timelimits
from tests.support.secretfiles import secret_file
from tests.support.steadyleader import STEADY_LEADER
from tests.support.stores import clusters_of, store_of
from tests.thorough import runs
from tests.workers import runaways
from tests.workers.pools import LIMIT_S
from tests.workers.test_cancelling import CANCELLED, StopCase


class RealNodes(StopCase):
    def use(self, endpoint):
        self.client = self.enterContext(Client(endpoint))
        self.queue = self.client.queue("jobs")

    def race(self, count, function, longest_s, **sizes):
        self.enterContext(mock.patch.object(polling, "POLL_S", 0.01))
        self.use(self.enterContext(clusters_of(1))[0].endpoint)
        self.queue.configure(delivery_limit=1)
        chance = random.Random(1)
        pairs = [
            (
                self.queue.submit(json=[True, chance.uniform(0, longest_s)]),
                self.queue.submit(json=[False, 0.02]),
            )
            for _ in range(count)
        ]
        self.start(function, burst=True, **sizes).ended.result(10 * LIMIT_S)
        self.assertEqual({other.outcome(0) for _, other in pairs}, {("done", b"")})
        outcomes = Counter(victim.outcome(0) for victim, _ in pairs)
        self.assertEqual(outcomes.keys(), {("done", b""), CANCELLED})
        self.assertEqual(len(self.logged()), 2 * count)
        print(f"{function}: {outcomes[CANCELLED]} of {count} cancels came first")

    def test_races_of_plain_jobs_hit_no_other_job(self):
        self.race(1000, "racing", 0.08, processes=4, prefetch=2)

    def test_races_of_async_jobs_hit_no_other_job(self):
        self.race(runs(200, 1000), "aracing", 0.04, concurrency=4)

    def test_a_prefixed_token_on_the_second_shard(self):
        first, _ = self.enterContext(store_of(2, secret=secret_file()))
        with Client(first.endpoint) as owner:
            shards.move(owner, [b"jobs"], 2)
            self.use(owner.create_token("jobs", prefix="jobs"))
        self.start("app")
        job = self.running(runaways.family.bind(0).body())
        (lease,) = self.queue.leases()[1]
        child = self.queue.job(lease.id)
        self.until(lambda: child.progress().value == {"rows": 1}, "the report arrives")
        self.assertTrue(job.cancel(running=True))
        self.assert_cancelled(child)
        self.assertEqual(list(self.queue.inspect(state="all")[1]), [])

    def test_full_memory(self):
        self.use(
            self.enterContext(clusters_of(1, arguments=[*STEADY_LEADER, "--memory", "64M"]))[
                0
            ].endpoint
        )
        self.start()
        job = self.running("sleeping")
        with self.assertRaises(RefusedError) as caught:
            for number in range(10_000):
                self.client.kv_put(f"ballast{number}", bytes(100_000))
        self.assertEqual(caught.exception.code, ErrorCode.FULL)
        self.assert_stops(job)

    def test_an_idle_pool_without_a_cluster_exits_at_once(self):
        self.enterContext(mock.patch.object(connection.Cluster.close, "__defaults__", (600,)))
        (cluster,) = self.enterContext(clusters_of(1))
        self.client = self.enterContext(Client(cluster.endpoint, 600))
        pool = self.start()
        self.until(self.client.queue("jobs").waiters, "the pool is idle")
        cluster.nodes[0].kill()
        began = time.monotonic()
        pool.stop()
        pool.ended.result(LIMIT_S / 2)
        timelimits.at_most("exit of an idle pool", time.monotonic() - began, 1, "s")


if __name__ == "__main__":
    unittest.main()
