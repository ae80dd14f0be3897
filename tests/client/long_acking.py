"""The unconfirmed acknowledgements of consume() on real nodes: killed consumers and leaders, every
way out of a loop, stale receipts, tokens, full memory and the nodes of releases.

    python3 -m unittest tests.client.long_acking
"""

import asyncio
import contextlib
import os
import random
import signal
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import AsyncClient, Client, RefusedError
from raftnet.client.calls import consuming
from raftnet.errors import ErrorCode
from tests.client import asyncface
from tests.client.test_pipelined_acks import auto_ack_for, in_block, plain
from tests.support.secretfiles import secret_file
from tools.processes import LocalCluster, wait_until

tearDownModule = asyncface.end_loop
LIMIT_S = 20
JOBS = 40  # leased in batches: 0, 1-2, 3-6, 7-14, 15-24, 25-34, 35-39
ROUNDS = 20
CLIENTS = Client, asyncface.faced_client


class Case(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch.object(consuming, "QUICK_S", LIMIT_S))
        self.count = 0

    def forms(self, servers=None):
        """Yield a full queue and a job for each client and each way to acknowledge."""
        for make in CLIENTS:
            for job in plain, in_block:
                with make(servers or self.cluster.endpoint, 60) as client:
                    yield self.filled(client), job

    def filled(self, client, jobs=JOBS):
        self.count += 1
        queue = client.queue(f"jobs/{self._testMethodName}/{self.count}")
        queue.enqueue_batch([str(number) for number in range(jobs)])
        return queue

    def assert_left(self, queue, first):
        self.assertEqual(queue.describe().leased, 0)
        self.assertEqual([int(each.text) for each in queue.peek(JOBS)], list(range(first, JOBS)))

    def assert_drains(self, queue, job, jobs=JOBS, **options):
        seen = []
        with self.assertNoLogs("raftnet"):
            for message in queue.consume(**{"wait_s": 0, "auto_ack": auto_ack_for(job)} | options):
                seen.append(int(message.text))
                job(message)
        self.assertEqual(seen, list(range(jobs)))
        self.assert_left(queue, JOBS)


class OneNodeTest(Case):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1, secret=secret_file())).start()
        cls.other = cls.enterClassContext(Client(cls.cluster.endpoint, LIMIT_S))

    def test_a_stale_receipt(self):
        for queue, job in self.forms():
            lost = []
            with self.assertLogs("raftnet") as told:
                for message in queue.consume(wait_s=0, auto_ack=True):
                    if message.text in ("4", "6"):
                        self.other.nack(message.receipt, 600)
                        lost.append(message)
                    job(message)
            self.assertEqual(([each.lost for each in lost], len(told.output)), ([True, True], 2))
            self.assert_left(queue, JOBS)

    def test_break_and_stop(self):
        for queue, job in self.forms():
            for message in queue.consume(auto_ack=True):
                if message.text == "12":
                    break
                job(message)
            self.assert_left(queue, 12)
            loop = queue.consume(auto_ack=True)
            for message in loop:
                job(message)
                if message.text == "24":
                    loop.stop()
            self.assert_left(queue, 25)

    def test_a_prefetch_above_the_requests_in_flight(self):
        for queue, job in self.forms():
            queue.enqueue_many(map(str, range(JOBS, 600)))
            self.assert_drains(queue, job, 600, prefetch=300)

    def test_a_token_with_a_prefix(self):
        for queue, job in self.forms(self.other.create_token("jobs", prefix="jobs/")):
            self.assert_drains(queue, job)

    def test_limits(self):
        for queue, job in self.forms():
            queue.configure(max_leased=3, rate=500)
            self.assert_drains(queue, job, wait_s=0.2)

    def test_results_and_groups(self):
        for queue, job in self.forms():
            queue.purge()
            jobs = [queue.submit(str(number), group="g") for number in range(5)]
            self.assert_drains(queue, job, 5)
            self.assertEqual([each.result(LIMIT_S) for each in jobs], [None] * 5)

    def test_the_largest_messages(self):
        queue = self.other.queue("large")
        queue.enqueue_many([bytes(1 << 20)] * 12)
        self.assertEqual(sum(1 for _ in queue.consume(wait_s=0, auto_ack=True)), 12)

    def test_ctrl_c_at_any_time(self):
        self.addCleanup(signal.signal, signal.SIGALRM, signal.getsignal(signal.SIGALRM))
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        chance = random.Random(1)
        for _ in range(ROUNDS):
            queue, done = self.filled(self.other), []
            with self.assertNoLogs("raftnet"), contextlib.suppress(KeyboardInterrupt):
                for message in queue.consume(wait_s=LIMIT_S, auto_ack=True):
                    done.append(message.id)
                    if len(done) == 2:
                        signal.setitimer(signal.ITIMER_REAL, chance.uniform(0.0001, 0.005))
            left = {each.id for each in queue.peek(JOBS)}
            self.assertTrue(left.isdisjoint(done[:-1]))
            self.assertEqual(len(left | set(done)) + queue.describe().leased, JOBS)

    def test_a_task_that_is_cancelled_during_the_combined_request(self):
        async def work(queue):
            async for message in queue.consume(auto_ack=True):
                if message.text == "6":
                    self.cluster.nodes[0].suspend()
                    asyncio.get_running_loop().call_later(0.02, asyncio.current_task().cancel)

        async def cancel(name):
            async with AsyncClient(self.cluster.endpoint) as client:
                await asyncio.wait([asyncio.create_task(work(client.queue(name)))])
                self.cluster.nodes[0].resume()

        queue = self.filled(self.other)
        asyncio.run(cancel(queue.name))
        self.assert_left(queue, 7)
        self.assertEqual({each.deliveries for each in queue.lease(60, JOBS)}, {1})


class ThreeNodesTest(Case):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(3)).start()
        cls.other = cls.enterClassContext(Client(cls.cluster.endpoint, LIMIT_S))

    def test_a_killed_consumer_repeats_only_its_current_job(self):
        chance = random.Random(1)
        for turn in range(ROUNDS):
            queue, fatal = self.filled(self.other), chance.randrange(8, JOBS)
            pid = os.fork()
            if not pid:
                try:
                    die_at(
                        CLIENTS[turn % 2](self.cluster.endpoint).queue(queue.name),
                        (plain, in_block)[turn // 2 % 2],
                        fatal,
                    )
                finally:
                    os._exit(1)
            self.assertEqual(os.waitpid(pid, 0)[1], signal.SIGKILL)
            wait_until(
                lambda queue=queue, fatal=fatal: held(queue) == JOBS - fatal,
                LIMIT_S,
                "the acknowledgements of the killed consumer",
            )

    def test_a_killed_leader_has_unread_acks(self):
        for queue, job in self.forms():
            seen = []
            with self.assertNoLogs("raftnet"):
                for message in queue.consume(lease_s=600, auto_ack=True):
                    seen.append(int(message.text))
                    if message.text == "15":
                        leader = self.cluster.leader()
                        leader.suspend()
                    elif message.text == "20":
                        leader.kill()
                        leader.start()
                        if job is in_block:
                            break
                        watched = self.other.queue(queue.name)  # as during a long job
                        with ThreadPoolExecutor(1) as thread:
                            thread.submit(
                                wait_until,
                                lambda watched=watched: held(watched) == 20,
                                LIMIT_S,
                                "the repeated acknowledgements",
                            ).result()
                        break
                    job(message)
                self.assertEqual(seen, list(range(21)))
                queue.size()
            self.assertEqual(held(queue), 20)
            self.cluster.wait_settled()


class FullMemoryTest(Case):
    def test_consumers_drain_a_full_node(self):
        self.cluster = self.enterContext(LocalCluster(1, arguments=["--memory", "64M"])).start()
        client = self.enterContext(Client(self.cluster.endpoint, LIMIT_S))
        queues = [self.filled(client), self.filled(client)]
        with self.assertRaises(RefusedError) as caught:
            for number in range(10_000):
                client.kv_put(str(number), bytes(100_000))
        self.assertEqual(caught.exception.code, ErrorCode.FULL)
        self.assert_drains(queues[0], plain)
        self.assert_drains(queues[1], in_block)


def held(queue):
    found = queue.describe()
    return found.ready + found.leased


def die_at(queue, job, fatal):
    for message in queue.consume(lease_s=600, auto_ack=True):
        if int(message.text) == fatal:
            os.kill(os.getpid(), signal.SIGKILL)
        job(message)


if __name__ == "__main__":
    unittest.main()
