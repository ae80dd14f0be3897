"""Ctrl-C at every point of a consumer loop, a lock and the start of threads.

python3 -m unittest tests.client.long_interrupts
"""

import sys
import threading
import time
import unittest
import uuid
import warnings
from unittest import mock

from raftnet.client import Client
from raftnet.client.blocking.threads import for_each
from raftnet.client.calls import consuming
from tests.support.interrupts import Interrupts
from tools.processes import LocalCluster

LIMIT_S = 20
JOBS = 7


class Case(unittest.TestCase):
    def at_every_point(self, attempt, at_least):
        """Call `attempt` with each interrupting block. It must log nothing and leave no thread."""
        interrupts, before = Interrupts(), set(sys._current_frames())
        while interrupts.remain:
            try:
                with self.assertNoLogs("raftnet"):
                    attempt(interrupts.next())
                deadline = time.monotonic() + LIMIT_S
                while set(sys._current_frames()) - before:
                    self.assertLess(time.monotonic(), deadline, threading.enumerate())
                    time.sleep(0.001)
            except Exception as error:
                error.add_note(interrupts.where)
                raise
        self.assertGreaterEqual(len(interrupts.points), at_least)


class ShardThreadsTest(Case):
    def test_the_interrupt_is_raised_and_no_item_runs_twice(self):
        rounds = []

        def attempt(interrupted):
            rounds.append([])
            with interrupted:
                for_each(rounds[-1].append, [1, 2, 3])

        self.at_every_point(attempt, 10)
        self.assertEqual([ran for ran in rounds if len(ran) != len(set(ran))], [])
        self.assertCountEqual(rounds[-1], [1, 2, 3])

    def test_without_threads_the_caller_runs_all_items(self):
        for name in "_thread.start_new_thread", "threading.Thread.start":
            with mock.patch(name, side_effect=RuntimeError("can't start new thread")):
                self.assertEqual(
                    for_each(lambda _: threading.get_ident(), [1, 2, 3]),
                    [threading.get_ident()] * 3,
                )


class ClientTest(Case):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start()
        cls.enterClassContext(mock.patch.object(consuming, "QUICK_S", LIMIT_S))

    def setUp(self):
        # The garbage collector closes a socket that an interrupt has left without an owner.
        self.enterContext(warnings.catch_warnings(action="ignore", category=ResourceWarning))
        self.client = self.enterContext(Client(self.cluster.endpoint, LIMIT_S))

    def check_loop(self, job, auto_ack=None):
        def attempt(interrupted):
            queue, done = self.client.queue(uuid.uuid4().hex), []
            ids = queue.enqueue_batch(["job"] * JOBS)
            with interrupted:
                for message in queue.consume(lease_s=600, wait_s=0, auto_ack=auto_ack):
                    job(message, done)
            self.assertEqual(self.client._caller.unsettled, [])
            # One command, because the node may still be executing an interrupted request.
            acked = [id for id, outcome in queue.cancel(ids).items() if outcome == "unknown"]
            self.assertIn(acked, (done, done[:-1]))

        self.at_every_point(attempt, 200)

    def test_a_loop(self):
        self.check_loop(lambda message, done: done.append(message.id), auto_ack=True)

    def test_a_loop_with_blocks(self):
        def job(message, done):
            with message:
                done.append(message.id)

        self.check_loop(job)

    def test_a_lock_is_no_longer_renewed(self):
        def attempt(interrupted):
            lock = self.client.lock(uuid.uuid4().hex, ttl_s=600)
            with interrupted, lock:
                pass
            self.assertFalse(lock.held)

        self.at_every_point(attempt, 100)
