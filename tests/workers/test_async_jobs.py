"""Async jobs in a pool, and the time limit."""

import sys
import unittest
from unittest import mock

from raftnet.workers.attempts import Cause
from raftnet.workers.core import stopping
from tests.thorough import only_thorough
from tests.workers.pools import LIMIT_S, PoolCase


class OneLoop(PoolCase):
    def test_jobs_share_a_loop_that_also_runs_between_them(self):
        self.queue.enqueue_batch(["loop_id", "loop_id", "count_ticks"])
        self.start_pool("run_async")
        self.until(lambda: len(self.logged()) == 3, "the jobs are done")
        self.client.queue("go").enqueue("")
        self.assertEqual([self.next_seen() for _ in range(3)], [True, True, "tick"])

    def test_a_plain_function_that_returns_coroutines(self):
        self.burst("loop_id", "loop_id")
        self.assertEqual(self.seen(), [True, True])

    def test_unusual_exceptions_fail_only_their_job(self):
        self.burst(
            "async_pid",
            "exit_in_task",
            "raise_frozen",
            "bad_retry",
            "async_pid",
            function="run_async",
        )
        first, last = self.seen()
        self.assertEqual(first, last)
        self.assertEqual(
            [reason.partition(" (")[0] for (reason,) in self.reasons().values()],
            ["SystemExit: 5", "FrozenError", "retry requested"],
        )

    def test_jobs_use_the_loop_that_was_created_before_them(self):
        self.burst("loop_id", function="run_async", setup="tests.workers.jobs:create_loop")
        self.assertEqual(self.seen(), [True])

    def test_concurrency(self):
        self.burst(*["meet 4"] * 12, function="wrapped", concurrency=4, prefetch=12)
        self.assertEqual(self.seen(), [4] * 12)


class TimeLimit(PoolCase):
    def expire(self, pool):
        """End the time limit and the grace time of the pool's oldest job now."""

        def expire():
            (worker,) = driver.core.workers
            driver.core.stopping.stop(worker, next(iter(worker.jobs.values())), Cause.TIME_LIMIT, 0)
            driver.turn()

        loop, supervisor = pool._running
        driver = supervisor._driver
        loop.call_soon_threadsafe(expire)

    @unittest.skipUnless(sys.platform == "linux", "no /proc")
    def test_a_plain_job_is_killed_with_its_helpers(self):
        self.queue.enqueue("helpers hang")
        pool = self.start_pool(time_limit_s="1h", burst=True)
        helpers = self.next_seen()
        self.expire(pool)
        pool.ended.result(LIMIT_S)
        self.until_gone(helpers)
        self.assertEqual(self.reasons(), {"helpers hang": ["time limit"]})

    def test_a_plain_job_gets_no_time_to_clean_up(self):
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 600))
        self.burst("hang", time_limit_s=0.05)
        self.assertEqual(self.reasons(), {"hang": ["time limit"]})

    @unittest.skipUnless(sys.platform == "linux", "no /proc")
    def test_an_async_job_is_cancelled_and_its_process_lives_on(self):
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 600))
        hanging = ["await_forever", "await_in_block", "clean_up_helper"]
        self.burst("async_pid", *hanging, "async_pid", function="run_async", time_limit_s=0.05)
        first, last = self.seen()
        self.assertEqual(first, last)
        self.assertEqual(self.reasons(), {name: ["time limit"] for name in hanging})

    def check_cancelled(self, function):
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 600))
        self.burst("async_pid", "await_forever", "async_pid", function=function, time_limit_s=1)
        first, last = self.seen()
        self.assertEqual((first, self.reasons()), (last, {"await_forever": ["time limit"]}))

    def test_the_coroutine_of_a_plain_function_is_cancelled_too(self):
        self.check_cancelled("run")

    def see_replaced(self, name):
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 600))
        self.queue.enqueue("async_pid")
        self.start_pool("run_async", time_limit_s=0.05)
        first = self.next_seen()
        self.until(self.logged, "the first job is done")
        with mock.patch.object(stopping, "CANCEL_S", 0.2):
            self.queue.enqueue(name)
            self.assertEqual(self.until(self.reasons, "it is stopped"), {name: ["time limit"]})
        self.queue.enqueue("async_pid")
        self.assertNotEqual(self.next_seen(), first)

    def test_a_job_that_ignores_its_cancellation(self):
        self.see_replaced("ignore_cancel")

    def test_a_job_that_leaves_a_process(self):
        self.see_replaced("leave_process")

    @only_thorough
    def test_a_job_that_leaves_a_task(self):
        self.see_replaced("leave_task")

    @only_thorough
    def test_a_job_that_leaves_an_executor_call(self):
        self.see_replaced("leave_call")

    @only_thorough
    def test_a_job_that_leaves_a_thread(self):
        self.see_replaced("leave_thread")

    def test_only_the_job_that_blocks_the_loop_uses_an_attempt(self):
        self.enterContext(mock.patch.object(stopping, "_PROBE_S", 600))
        self.queue.enqueue_batch(["bystander a", "block_loop", "loop_id"])
        pool = self.start_pool("run_async", time_limit_s="1h", concurrency=3, burst=True)
        self.next_seen()
        self.expire(pool)
        pool.ended.result(LIMIT_S)
        self.assertEqual(self.reasons(), {"block_loop": ["time limit"]})
        self.assertCountEqual(map(repr, self.seen()), ["1", "True"])


if __name__ == "__main__":
    unittest.main()
