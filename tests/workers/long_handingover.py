"""10,000 jobs go from consume(auto_ack=False) to a thread pool, and to asyncio tasks. One in ten
fails once, and the leader is killed.

    python3 -m unittest tests.workers.long_handingover

The last step of a job's work is a transaction that the cluster refuses unless the job is still
leased. So a job that was acknowledged too early cannot be completed.
"""

import asyncio
import collections
import contextlib
import unittest
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import AsyncClient, Client
from tools.processes import LocalCluster

JOBS, PREFETCH, THREADS = 10_000, 64, 16
IDLE_S = 60  # ends a run in which jobs are missing


class JobError(Exception):
    pass


class HandingOverTest(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(3)).start()
        self.client = self.enterContext(Client(self.cluster.addresses, timeout_s=60))
        self.client.queue("jobs").configure(backoff=0.05)
        self.client.queue("jobs").enqueue_many(map(str, range(JOBS)))
        self.failed, self.completed, self.killed = set(), [], []
        self.enterContext(self.assertNoLogs("raftnet", "WARNING"))

    def work(self, message):
        """Return the arguments of the transaction that ends the work, or fail."""
        number = int(message.text)
        if number % 10 == 3 and number not in self.failed:
            self.failed.add(number)
            raise JobError
        if number == JOBS // 2:
            self.killed.append(self.cluster.leader())
            self.killed[0].kill()
        return [{"enqueue": "done", "messages": [message.data]}], [{"leased": message}]

    def note_completed(self, message, loop):
        self.completed.append(message.text)
        if len(self.completed) == JOBS:
            loop.stop()

    def check(self):
        done = self.client.queue("done").dequeue_pieces()
        self.assertEqual(
            collections.Counter(message.text for piece in done for message in piece),
            collections.Counter(map(str, range(JOBS))),
        )
        self.assertEqual((len(self.failed), len(self.killed)), (JOBS // 10, 1))
        self.assertEqual(self.client.queues(), [("jobs", 0)], "no dead letters")
        self.assertEqual(self.client.queue("jobs").describe().held_bytes, 0)

    def test_a_thread_pool(self):
        def handle(message):
            with contextlib.suppress(JobError):
                with message:
                    self.client.execute(*self.work(message))
                self.note_completed(message, loop)

        loop = self.client.queue("jobs").consume(60, PREFETCH, IDLE_S, auto_ack=False)
        with ThreadPoolExecutor(THREADS) as threads:
            list(threads.map(handle, loop))
        self.check()

    def test_asyncio_tasks(self):
        async def handle(message, loop):
            await asyncio.sleep(0.001)  # the loop takes its next turn meanwhile
            with contextlib.suppress(JobError):
                async with message:
                    await message.client.execute(*self.work(message))
                self.note_completed(message, loop)

        async def run():
            async with (
                AsyncClient(self.cluster.addresses, timeout_s=60) as client,
                asyncio.TaskGroup() as tasks,
            ):
                loop = client.queue("jobs").consume(60, PREFETCH, IDLE_S, auto_ack=False)
                async for message in loop:
                    tasks.create_task(handle(message, loop))

        asyncio.run(run())
        self.check()
