"""`--prefetch auto` with exact times, and the advice for a pool with a backlog."""

import asyncio
import itertools
import math
import unittest
from collections import Counter
from types import SimpleNamespace
from unittest import mock

from raftnet.client import LeasedMessage, MalformedError, Outcome
from raftnet.workers.channel import Usage
from raftnet.workers.core.actions import Describe, Lease, Order, Requeue, Settle
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import EARLY, Settings, Worker
from raftnet.workers.pool import advice
from tests.workers.brokers import BrokerCase
from tests.workers.seeded.network import Clock


class Pool:
    """Two workers and endless queues, whose jobs take these times. A request takes 2 ms."""

    def __init__(self, limited="", size=0, **durations_s):
        self.limited, self.durations_s, self._body = limited, durations_s, bytes(size)
        self.core = PoolCore(
            Settings(list(durations_s), 2, 1, 1, 30, None, False, 8, auto_prefetch=True),
            SimpleNamespace(is_sharded=False, shard_of=lambda _: 0),
        )
        self._clock, self._ids, self.done = Clock(), itertools.count(1), Counter()
        for _ in range(2):
            self.core.add_worker(Worker(math.inf))

    def run(self, seconds):
        """Return the most messages of each queue that the pool has held."""
        clock, most, end, wake_at = self._clock, Counter(), self._clock.now + seconds, 0
        while clock.now < end:
            for action in self.core.act(clock.now):
                delay_s = 0.002
                if isinstance(action, Order):
                    self.core.started(action.worker, action.job, False, None, clock.now)
                    delay_s = self.durations_s[action.job.message.queue]
                clock.after(delay_s, self._answer, action)
            if wake_at != self.core.wake_at:
                clock.at(wake_at := self.core.wake_at, lambda: None)
            most |= {queue: sum(each[EARLY + 1 :]) for queue, each in self.core.jobs.counts.items()}
            clock.step()
        return most

    def _leased(self, lease):
        found = [
            LeasedMessage(n, self._body, n, 1) for n in itertools.islice(self._ids, lease.count)
        ]
        for message in found:
            message.queue = lease.queue
        return found

    def _answer(self, action):
        core, now = self.core, self._clock.now
        if isinstance(action, Order):
            self.done[action.job.message.queue] += 1
            core.finished(action.worker, action.job, now)
        elif isinstance(action, Lease):
            core.leasing.leased(action, self._leased(action))
        elif isinstance(action, Describe):
            core.prefetching.described(action.queue, action.queue != self.limited)
        elif isinstance(action, Requeue):
            for job in action.jobs:
                job.message.note_end()
            core.requeued(action)
        elif isinstance(action, Settle):
            for lease in action.leases:
                core.leasing.replaced(action, lease, self._leased(lease))
            for job in action.jobs:
                job.outcome = Outcome.DONE
            core.settled(action, now)


class Auto(unittest.TestCase):
    def test_it_holds_30_ms_of_work_and_at_most_32_extras_for_each_process(self):
        for duration_s, extras in (0.0005, 32), (0.007, 4), (0.025, 1), (0.04, 0):
            self.assertEqual(Pool(a=duration_s).run(0.5), {"a": 2 + 2 * extras}, duration_s)

    def test_large_messages_count_as_work(self):
        self.assertEqual(Pool(a=0.001, size=1 << 20).run(0.2), {"a": 6})

    def test_a_slow_or_limited_queue_gets_no_extras_beside_a_quick_one(self):
        for pool in Pool(a=0.001, b=0.04), Pool(a=0.001, b=0.001, limited="b"):
            most = pool.run(1)
            self.assertLessEqual(most["b"], 2)
            self.assertGreater(most["a"], 10)
            self.assertGreater(pool.done["b"], 10)

    def test_extras_go_back_while_the_first_slow_jobs_still_run(self):
        pool = Pool(a=0.001)
        self.assertGreater(pool.run(0.2)["a"], 50)
        pool.durations_s["a"] = 60
        pool.run(0.45)
        self.assertEqual(pool.run(1), {"a": 2})

    def test_a_new_limit_ends_the_extras(self):
        pool = Pool(a=0.002)
        self.assertGreater(pool.run(0.2)["a"], 20)
        pool.limited = "a"
        pool.run(1.2)
        self.assertEqual(pool.run(0.2), {"a": 2})


class WithCluster(BrokerCase):
    def test_each_limit_is_recognised(self):
        self.fill(0)
        self.core.prefetching = mock.Mock()
        for settings in {}, {"rate": 9_999}, {"max_leased": 9_999}, {"paused": True}:
            self.queue.enqueue("")
            self.queue.configure(**{"rate": 0, "max_leased": 0} | settings)
            self.runner.run(self.broker.perform(Describe("jobs")))
            self.core.prefetching.described.assert_called_with("jobs", not settings)

    def test_the_option(self):
        self.burst(*["evaluate 1"] * 100, prefetch="auto")
        self.assertEqual([job["outcome"] for job in self.logged()], ["done"] * 100)
        self.assertRaisesRegex(MalformedError, '"auto", not', self.start_pool, prefetch="all")
        self.assertIn("or 'auto'", self.run_words("work", "a:b", "--prefetch", "all")[2])

    def test_advice_needs_a_minute_of_a_backlog_that_no_limit_causes(self):
        self.queue.enqueue_batch([""] * 9)
        self.fill(1)
        advisor, waits = advice.Advisor(self.core, self.broker._cluster), []

        async def sleep(seconds):
            waits.append(seconds)
            await asyncio.to_thread(self.queue.configure, max_leased=int(len(waits) == 5))
            self.core.ended, self.core.busy_s = self.core.ended + 10, self.core.busy_s + 10
            advisor.note(Usage(10 if len(waits) < 7 else 0.1, 10))

        with mock.patch.object(advice, "asyncio", SimpleNamespace(sleep=sleep)):
            self.assertIn("--concurrency 20", self.runner.run(advisor.wait()))
        self.assertEqual(sum(waits), 60 + 60)

    def test_advice_fits_the_jobs(self):
        for processes, threads, auto_prefetch, job_s, cpu_share, expected in (
            (4, 1, False, 0.001, 0.1, "--prefetch auto"),
            (4, 1, True, 0.001, 0.1, "machine"),
            (4, 20, False, 0.05, 0.1, "--concurrency 80"),
            (4, 1, True, 1, 1, "--processes 8"),
            (32, 1, False, 1, 0.25, "machine"),
        ):
            settings = Settings(
                [], processes, threads, 1, 30, None, False, 8, auto_prefetch=auto_prefetch
            )
            self.assertIn(expected, advice.advice(settings, job_s, cpu_share, 8))
