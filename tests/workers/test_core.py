"""The pool's core with exact times: when finished jobs are settled, and how jobs are stopped."""

import math
import unittest
from types import SimpleNamespace
from unittest import mock

from raftnet.client import LeasedMessage, Outcome
from raftnet.client.values.endings import Ending
from raftnet.client.values.results import JobResult
from raftnet.workers.attempts import Cause
from raftnet.workers.core import batching
from raftnet.workers.core.actions import Extend, Lease, Order, Settle
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import READY, Job, Settings, Worker

RETRY = Ending("nack", 60.0, "failed")


class CoreCase(unittest.TestCase):
    """One worker. `actions` has all actions so far, and requests stay in flight until `answer`."""

    def begin(self, queues, concurrency=1, time_limit_s=None):
        """Lease a message for each letter of `queues`. Each queue has its own shard."""
        self.core = PoolCore(
            Settings(sorted(set(queues)), 1, concurrency, len(queues), 30, time_limit_s, False, 8),
            SimpleNamespace(is_sharded=True, shard_of=ord),
        )
        self.core.completed = len(queues)
        self.worker, self.now, self.actions, self.jobs = Worker(math.inf), 100.0, [], []
        self.core.add_worker(self.worker)
        for number, queue in enumerate(queues, 1):
            self.jobs.append(job := Job(LeasedMessage(number, b"", number, 1), READY))
            job.message.queue = queue
            self.core.jobs.add(job)
        self.wait(0)

    def wait(self, seconds):
        """Let time pass. The core acts only at once, and when it has asked for it."""
        end = self.now + seconds
        while self.now <= end:
            self.actions += self.core.act(self.now)
            self.now = self.core.wake_at
        self.now = end

    def of(self, kind):
        return [action for action in self.actions if isinstance(action, kind)]

    def finish(self, count=1, duration_s=0.0, **how):
        """Finish jobs one after another."""
        for _ in range(count):
            job = next(iter(self.worker.jobs.values()))
            self.core.started(self.worker, job, False, None, self.now - duration_s)
            self.core.finished(self.worker, job, self.now, **how)
            self.wait(0)

    def answer(self):
        for settle in self.of(Settle):
            self.actions.remove(settle)
            for job in settle.jobs:
                job.outcome = Outcome.DONE
            self.core.settled(settle, self.now)
        self.wait(0)

    def sent(self):
        return [len(settle.jobs) for settle in self.of(Settle)]


class QuietQueue(CoreCase):
    def setUp(self):
        """Find the queue empty with one acknowledgement, and finish a second job."""
        self.begin("a")
        self.finish()
        (settle,) = self.of(Settle)
        self.core.leasing.replaced(settle, settle.leases[0], [])
        self.answer()
        self.deliver(2)
        self.finish()

    def deliver(self, number):
        (lease,) = self.of(Lease)
        self.actions.remove(lease)
        message = LeasedMessage(number, b"", number, 1)
        message.queue = "a"
        self.core.leasing.leased(lease, [message])
        self.wait(0)

    def test_the_next_waiting_lease_travels_with_the_acknowledgement(self):
        for number in range(3, 6):
            lease, settle = self.actions[-2:]
            self.assertEqual((lease.waits, lease.partner, settle.leases), (True, settle, []))
            self.answer()
            self.deliver(number)
            self.finish()

    def test_a_backlog_waits_for_the_acknowledgement_and_then_shares_its_request(self):
        self.deliver(3)
        self.assertEqual(self.worker.jobs, {})
        self.answer()
        self.finish()
        self.assertEqual((self.of(Lease), len(self.of(Settle)[0].leases)), ([], 1))


class Batches(CoreCase):
    def begin_prefetching(self, request_s=0.0):
        """Hold 12 messages, after a request that took so long."""
        self.begin("a" * 13)
        self.finish(duration_s=1.0)
        self.wait(request_s)
        self.answer()

    def check_sent_after(self, seconds, expected):
        self.wait(seconds - 0.0001)
        self.assertEqual(self.sent(), expected[:-1])
        self.wait(0.0002)
        self.assertEqual(self.sent(), expected)

    def test_quick_jobs_wait_for_the_others_up_to_eight_or_half_of_them(self):
        for running, enough in ((1, 1), (3, 3), (12, 8), (40, 20)):
            self.begin("a" * running, running)
            self.finish(enough)
            self.assertEqual(self.sent(), [enough])
            self.assertEqual([lease.count for lease in self.of(Settle)[0].leases], [enough])

    def test_after_a_wait_in_vain_no_job_waits_for_a_while(self):
        self.begin("aaaaa", 5)
        self.finish()
        self.check_sent_after(0.003, [1])
        self.finish()
        self.assertEqual(self.sent(), [1, 1])
        self.wait(0.1)
        self.finish()
        self.check_sent_after(0.003, [1, 1, 1])

    def test_a_prefetching_pool_waits_longer_for_half_of_its_jobs(self):
        self.begin_prefetching()
        self.finish(7)
        self.check_sent_after(0.02, [6, 1])

    def test_on_a_slow_network_it_does_not(self):
        self.begin_prefetching(request_s=0.011)
        self.finish()
        self.check_sent_after(0.003, [1])

    def test_a_slow_or_failed_job_takes_the_quick_ones_along(self):
        self.begin_prefetching()
        self.finish(2)
        self.finish(duration_s=0.004)
        self.finish(2)
        self.finish(ending=RETRY)
        self.assertEqual(self.sent(), [3, 2, 1])

    def test_nothing_waits_during_a_shutdown(self):
        self.begin("aaa", 3)
        self.core.shut_down(math.inf)
        self.finish()
        self.assertEqual(self.sent(), [1])

    def test_results_and_shards_have_their_own_requests(self):
        self.begin("aaabb", 5)
        self.finish(2, result=JobResult(b"1"))
        self.finish(3)
        self.assertEqual(self.sent(), [2, 1, 2])

    def test_the_size_and_number_of_requests_are_limited_for_each_shard(self):
        self.enterContext(mock.patch.multiple(batching, _RECEIPTS_MAX=2, _REQUESTS_MAX=2))
        self.begin("aaaaaab", 7)
        self.finish(7)
        self.assertEqual(self.sent(), [2, 2, 1])
        self.answer()
        self.assertEqual(self.sent(), [2])


class Stops(CoreCase):
    def start(self, *limits_s, is_async=True):
        for job, limit_s in zip(self.jobs, limits_s, strict=False):
            self.core.started(self.worker, job, is_async, limit_s, self.now)

    def orders_after(self, seconds):
        self.actions.clear()
        self.wait(seconds)
        return [order.cause or order.verb for order in self.of(Order)]

    def endings(self):
        self.core.exited(self.worker, Exception("crashed"), self.now)
        return [job.ending and (job.ending.verb, job.ending.reason[:10]) for job in self.jobs]

    def test_only_an_async_job_gets_time_after_its_limit(self):
        for is_async, expected in (
            (True, [[Cause.TIME_LIMIT], ["kill"]]),
            (False, [[Cause.TIME_LIMIT, "kill"], []]),
        ):
            self.begin("a")
            self.start(5, is_async=is_async)
            self.assertEqual(list(map(self.orders_after, (4.9, 1, 0.2))), [[], *expected])
            self.assertEqual(self.endings(), [("nack", "time limit")])

    def test_which_jobs_of_a_killed_worker_use_an_attempt(self):
        blamed, spared = ("nack", "time limit"), ("release", "its proces")
        for blocker, expected in (
            ("none", [blamed, spared]),
            ("second", [spared, blamed]),
            ("no answer", [blamed, blamed]),
        ):
            self.begin("aaa", 3)
            self.start(5, None)
            self.assertEqual(self.orders_after(7.9), [Cause.TIME_LIMIT, "probe"])
            if blocker != "no answer":
                self.core.stopping.probed(self.worker, None if blocker == "none" else self.jobs[1])
            self.assertEqual(
                (self.orders_after(0.2), self.endings()), (["kill"], [*expected, None])
            )

    def test_a_worker_that_never_starts_its_job_is_killed(self):
        self.begin("a", time_limit_s=5)
        self.assertEqual(list(map(self.orders_after, (5.9, 0.2))), [[], ["kill"]])
        self.assertEqual((self.endings(), self.jobs[0].state), ([None], READY))

    def test_the_earlier_of_shutdown_and_time_limit_counts(self):
        for grace_s, reason in ((5.5, "the pool s"), (8, "time limit")):
            self.begin("a")
            self.core.shut_down(self.now + grace_s)
            self.start(5)
            self.assertEqual(self.orders_after(9), [Cause.SHUTDOWN, Cause.TIME_LIMIT, "kill"])
            self.assertEqual(self.endings(), [("nack", reason)])

    def test_a_crash_during_the_grace_time_is_a_crash(self):
        self.begin("a")
        self.start(None)
        self.core.shut_down(self.now + 8)
        self.assertEqual(self.endings(), [("nack", "crashed")])

    def test_a_message_with_a_lost_lease_is_not_started(self):
        self.begin("aaa")
        for lost in ([], self.jobs[1:2]):
            self.assertEqual(self.core.extended(self.of(Extend)[-1], self.jobs[1:2]), lost)
            self.wait(30)
        self.finish()
        self.assertEqual([order.job for order in self.of(Order)], self.jobs[::2])
