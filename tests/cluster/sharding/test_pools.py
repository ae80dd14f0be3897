"""Worker pools and consumers on a store of two shards, while one of them is away."""

import asyncio
import contextlib
import math
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import AsyncClient, Client, ErrorCode, RefusedError
from raftnet.client.calls import consuming, leases
from raftnet.wire.queuecommands import Setting
from raftnet.workers.core import batching, core, leasing, stalls
from raftnet.workers.core.jobs import READY
from raftnet.workers.pool.cluster import Cluster
from raftnet.workers.pool.combined import Combined
from tests.support import forks
from tests.support.stores import WAIT_S, StoreCase, store_of
from tests.workers.pools import LIMIT_S, PoolCase
from tools.processes import LocalCluster

HOUR_S = 3_600.0  # so a request that waits for the wrong shard never ends
GATED = "tests.cluster.sharding.outagejobs:gated"


def setUpModule():
    forks.instead_of_starts()
    OutageCase.clusters = unittest.enterModuleContext(store_of(2))


class OutageCase(StoreCase):
    """`here` is a queue of shard 1, which `client` was given, and `there` is one of shard 2."""

    start_pool, until, logged = PoolCase.start_pool, PoolCase.until, PoolCase.logged

    def setUp(self):
        super().setUp()
        self.client, self.pools = self.new_client(1, HOUR_S), []
        self.put(1, "here")
        self.put(2, "there")
        self.here, self.there = (
            self.operator.queue(f"{root}/{self._testMethodName}") for root in ("here", "there")
        )
        self.gate = Path(self.enterContext(tempfile.TemporaryDirectory()), "gate")
        self.enterContext(mock.patch.object(stalls, "CHECK_S", 0.02))

    @contextlib.contextmanager
    def away(self, number=2):
        node = self.clusters[number - 1].nodes[0]
        node.suspend()
        try:
            yield
        finally:
            node.resume()

    def until_drained(self, *queues):
        self.until(
            lambda: (
                not any(
                    queue.describe().held_bytes or queue.size().messages or queue.describe().leased
                    for queue in queues
                )
            ),
            "all jobs are acknowledged",
        )


class PoolTest(OutageCase):
    def setUp(self):
        super().setUp()
        self.records = self.enterContext(self.assertLogs("raftnet")).records

    def start(self, *queues, **options):
        return self.start_pool(
            GATED,
            [queue.name for queue in queues or (self.there, self.here)],
            **{"lease_s": 600} | options,
        )

    def hold_job(self, queue):
        """Let a job run until the gate opens."""
        started = Path(f"{self.gate}.started.{queue.enqueue(str(self.gate))}")
        self.until(started.exists, "the job runs")

    def check_ran_once(self, count):
        self.until(lambda: len(self.logged()) >= count, "the jobs are logged")
        self.assertEqual(
            [(job["attempt"], job["outcome"]) for job in self.logged()], [(1, "done")] * count
        )

    def test_leases_of_the_other_shard_are_extended(self):
        def expiry():
            return self.here.leases()[1][0].deadline_ms

        self.enterContext(mock.patch.object(core, "EXTENDS", 600 / 0.02))
        self.start(concurrency=2)
        self.hold_job(self.there)
        self.hold_job(self.here)
        with self.away():
            for _ in range(3):
                before = expiry()
                self.until(lambda: expiry() != before, "the lease is extended")  # noqa: B023
        self.gate.touch()
        self.check_ran_once(2)

    def test_a_single_worker_is_not_kept_by_unanswered_acknowledgements(self):
        self.enterContext(mock.patch.object(batching, "_REQUESTS_MAX", 1))
        self.start()
        self.hold_job(self.there)
        self.there.enqueue_batch([""] * 5)
        with self.away():
            self.gate.touch()
            self.here.enqueue_batch([""] * 10)
            self.until_drained(self.here)
        self.until_drained(self.there)
        self.check_ran_once(16)

    def test_a_burst_starts_during_the_outage_and_ends_after_it(self):
        """Waiting for each queue of the missing shard in turn would exceed the test's limit."""
        self.enterContext(mock.patch.object(stalls, "CHECK_S", 0.3))
        empty = [self.operator.queue(f"there/{number}") for number in range(int(LIMIT_S / 0.5))]
        self.there.enqueue_batch([""] * 3)
        with self.away():
            pool = self.start(self.there, *empty, self.here, burst=True)
            for _ in range(2):
                self.here.enqueue("")
                self.until_drained(self.here)
            self.assertFalse(pool.ended.done())
        pool.ended.result(LIMIT_S)
        self.check_ran_once(5)

    def test_an_app_starts_during_the_outage_and_is_deployed_after_it(self):
        self.client, queue = self.new_client(1, 1.0), self.operator.queue("here/shop")
        with self.away():
            queue.enqueue(json={"task": "nap", "args": [0]})
            self.start_pool("tests.workers.shop:app", ["here/shop"])
            self.until_drained(queue)
        self.until(
            lambda: (
                self.operator.queue("there/shop").describe().settings[Setting.DELIVERY_LIMIT] == 7
            ),
            "the settings are applied",
        )

    def test_a_queue_moves_to_the_shard_that_then_fails(self):
        self.enterContext(mock.patch.object(batching, "_REQUESTS_MAX", 1))
        self.put(1, "there")
        first = [queue.enqueue(str(self.gate)) for queue in (self.there, self.here)]
        self.start(concurrency=2, burst=True)  # which has no request in flight when it is full
        for number in first:
            self.until(Path(f"{self.gate}.started.{number}").exists, "the job runs")
        self.put(2, "there")
        self.here.enqueue_batch([""] * 5)
        with self.away():
            self.gate.touch()
            self.until_drained(self.here)
        self.check_ran_once(7)

    def test_a_stop_returns_the_messages_of_the_other_shard(self):
        self.here.enqueue_batch([""] * 4)  # prefetching grows with the jobs that are done
        pool = self.start(prefetch=5, grace_s=HOUR_S)
        self.until_drained(self.here)
        self.hold_job(self.there)
        self.enterContext(mock.patch.object(leasing, "SURPLUS_S", HOUR_S))
        for queue in (self.there, self.here):
            queue.enqueue("")
            self.until(lambda: not queue.size().messages, "it is prefetched")  # noqa: B023
        with self.away():
            pool.stop()
            self.until(lambda: self.here.size().messages, "the message is returned")
            self.gate.touch()
        pool.ended.result(LIMIT_S)
        self.assertEqual(
            [queue.dequeue(lease_s=600).deliveries for queue in (self.here, self.there)], [1, 1]
        )
        self.check_ran_once(5)

    def test_a_new_worker_needs_only_the_shard_that_it_calls(self):
        self.start_pool("tests.cluster.sharding.outagejobs:put_key", [self.there.name], max_jobs=1)
        self.there.enqueue("there/0")
        self.check_ran_once(1)
        with self.away(1):
            self.there.enqueue_batch(["there/1", "there/2"])
            self.check_ran_once(3)
            self.assertEqual(
                len({self.operator.kv_get(f"there/{number}").text for number in range(3)}), 3
            )

    def replace_shard(self, number):
        """Run another cluster at the shard's address, as after a restore, until the test ends."""
        cluster = self.clusters[number - 1]
        cluster.kill()
        self.addCleanup(cluster.start, WAIT_S)
        other = self.enterContext(LocalCluster(1, founders=False))
        other.add(cluster.addresses[0], cluster.addresses).start()
        with Client(cluster.addresses, WAIT_S) as client:
            client.queue("founded").size()

    def test_only_the_replacement_of_all_shards_ends_the_pool(self):
        self.client.queue(self.here.name).enqueue("")  # so it knows the original shards
        self.replace_shard(2)
        pool = self.start()
        self.until(
            lambda: any("belongs to cluster" in record.getMessage() for record in self.records),
            "the pool meets the other cluster",
        )
        self.here.enqueue("")
        self.check_ran_once(2)
        pool.stop()
        pool.ended.result(LIMIT_S)
        self.replace_shard(1)
        with self.assertRaises(RefusedError) as raised:
            self.start().ended.result(LIMIT_S)
        self.assertEqual(raised.exception.code, ErrorCode.WRONG_CLUSTER)

    def test_a_shard_that_answers_late_gets_its_turn(self):
        self.enterContext(mock.patch.object(leasing, "SURPLUS_S", 0.0))
        self.there.enqueue("")
        with self.away():
            pool = self.start()
            self.hold_job(self.here)
        found = pool._running[1]._driver.core
        self.until(lambda: found.jobs.by_state[READY], "the late message stays in the pool")
        self.assertEqual(found.leasing._requeue_at, math.inf)
        self.gate.touch()
        self.check_ran_once(2)


class UnknownOutcomeTest(OutageCase):
    def test_an_acknowledgement_leaves_a_silent_shard_that_its_queue_has_left(self):
        async def run():
            connection = Cluster(self.client, mock.Mock())
            try:
                found = await connection.perform(
                    lambda caller: leases.lease(caller, self.there.name.encode(), 600, 1, 0, None)
                )
                self.put(1, "there")
                with self.away():
                    sent = asyncio.create_task(
                        connection.perform(Combined([leases.ack(found).command]))
                    )
                    await asyncio.sleep(0)
                    connection._routes.learn(
                        self.operator._perform(self.operator._router().view(self.operator._nodes))
                    )
                    await asyncio.wait_for(sent, LIMIT_S)
            finally:
                await connection.close(0.0)

        self.there.enqueue("")
        self.client.timeout_s = 0.3
        asyncio.run(run())
        self.assertEqual(self.there.describe().leased, 0)


class ConsumeTest(OutageCase):
    """A call for shard 1 follows an acknowledgement that shard 2 has not confirmed."""

    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(consuming, "QUICK_S", HOUR_S))
        self.there.enqueue("")

    def test_blocking(self):
        self.client.timeout_s = LIMIT_S
        lock = self.client.lock(self.here.name, 600)
        lock.acquire()
        for message in self.client.queue(self.there.name).consume(600, wait_s=0):
            with self.away():
                with message:
                    pass
                self.client.queue(self.here.name).enqueue("")
                self.assertEqual(self.client.queue(self.here.name).size().messages, 1)
                lock.release()
                self.assertIsNone(self.operator.kv_get(self.here.name))
        self.until_drained(self.there)

    def test_async(self):
        async def run():
            async with (
                asyncio.timeout(LIMIT_S),
                AsyncClient(self.client.endpoint, HOUR_S) as client,
            ):
                lock = client.lock(self.here.name, 600)
                await lock.acquire()
                async for message in client.queue(self.there.name).consume(600, wait_s=0):
                    with self.away():
                        async with message:
                            pass
                        await client.queue(self.here.name).enqueue("")
                        self.assertEqual((await client.queue(self.here.name).size()).messages, 1)
                        await lock.release()
                        self.assertIsNone(self.operator.kv_get(self.here.name))

        asyncio.run(run())
        self.until_drained(self.there)


if __name__ == "__main__":
    unittest.main()
