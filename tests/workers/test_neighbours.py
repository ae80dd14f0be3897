"""Plain functions in threads, and the jobs beside one that crashes its process."""

from unittest import mock

from raftnet.client import LeasedMessage
from raftnet.client.workers.core import polling
from raftnet.client.workers.core.actions import Order
from raftnet.client.workers.core.jobs import READY, Job
from raftnet.client.workers.core.suspects import DRAIN_S
from raftnet.client.workers.pool import polls
from tests.workers.pools import LIMIT_S
from tests.workers.test_cancelling import StopCase
from tests.workers.test_core import CoreCase


class Threads(StopCase):
    def test_plain_functions_run_at_once_and_a_failure_names_their_line(self):
        jobs = [self.queue.submit("meeting") for _ in range(3)]
        self.start(concurrency=3)
        for job in jobs:
            self.assertRegex(self.ended(job).data, rb"KeyError: False \(\S*runaways.py:\d+\)$")

    def test_a_crash_costs_the_neighbours_one_attempt(self):
        self.queue.configure(delivery_limit=2, backoff=0)
        self.enterContext(mock.patch.object(polling, "HOLD_S", LIMIT_S))
        self.start(concurrency=3)
        for few in (8, 0):      # histories are read by id, and with a search
            with mock.patch.object(polls, "_FEW", few):
                jobs = [self.queue.submit(name) for name in ("healthy", "crashing", "healthy")]
                self.assertEqual([self.ended(job).state for job in jobs],
                                 ["done", "failed", "done"])


class Suspects(CoreCase):
    def add(self, *crashes):
        for count in crashes:
            number = len(self.jobs) + 1
            self.jobs.append(job := Job(LeasedMessage(number, b"", number, 1), READY, True))
            job.message.queue, job.crashes = "a", count
            self.core.jobs.add(job)
        self.wait(0)

    def started(self):
        return [order.job.crashes for order in self.of(Order) if order.verb == "start"]

    def test_they_fill_a_sixteenth_of_a_worker_and_hold_up_no_other_job(self):
        self.begin("a", concurrency=32)
        self.add(1, 1, 1, 0)
        self.assertEqual(self.started(), [0, 1, 1, 0])

    def test_after_two_crashes_a_job_runs_alone(self):
        self.begin("a", concurrency=32)
        self.add(2, 0)
        for expected in ([0], [0, 2], [0, 2, 0]):
            self.assertEqual(self.started(), expected)
            self.finish()

    def test_it_does_not_wait_for_a_long_job(self):
        self.begin("a", concurrency=32)
        self.add(2)
        self.wait(DRAIN_S)
        self.assertEqual(self.started(), [0, 2])
