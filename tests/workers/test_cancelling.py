"""Stopping running jobs: by a cancel, a soft limit, a lost lease and the pool's shutdown."""

import os
import sys
import tempfile
import time
import unittest
from pathlib import Path
from unittest import mock

from raftnet.workers.core import polling
from raftnet.workers.core.core import PoolCore
from tests.support import timelimits
from tests.workers import runaways
from tests.workers.pools import LIMIT_S, PoolCase, is_running

CANCELLED = ("failed", b"cancelled")
needs_signals = unittest.skipIf(sys.platform == "win32", "a signal ends no system call on Windows")


class StopCase(PoolCase):
    def start(self, function="run", **options):
        return self.start_pool(f"tests.workers.runaways:{function}", **{"grace_s": 600} | options)

    def told(self):
        return self.until(self.client.queue("jobs/seen").dequeue, "a job reports").json()

    def running(self, text, **options):
        job = self.queue.submit(text, **options)
        job.told = self.told()
        return job

    def ended(self, job):
        self.until(lambda: job.state() != "pending", "the job ends")
        return job.outcome(0)

    def assert_cancelled(self, job):
        self.assertEqual(self.ended(job), CANCELLED)
        self.assertEqual(self.client.queue("jobs.dead").size().messages, 0)

    def assert_stops(self, job):
        began = time.monotonic()
        self.assertTrue(job.cancel(running=True))
        self.assertEqual(self.told(), "Cancelled")
        timelimits.at_most("from a cancel to its exception", time.monotonic() - began, 2, "s")
        self.assert_cancelled(job)


@needs_signals
class Functions(StopCase):
    def test_a_job_gets_its_exception_wherever_it_is(self):
        self.start()
        before = self.ended(self.queue.submit("pid"))
        for name in ("sleeping", "reading", "spinning"):
            with self.subTest(name):
                self.assertFalse((job := self.running(name)).cancel())
                self.assert_stops(job)
                self.assertFalse(job.cancel(running=True))
        self.assertEqual((after := self.ended(self.queue.submit("pid"))).state, "done")
        if is_running(os.getpid()):  # else the worker cannot tell that it has no children
            self.assertEqual(after, before)
        self.assertEqual(list(self.client.kv_list("jobs/stop/")), [])
        self.until(
            lambda: [each["outcome"] for each in self.logged()].count("cancelled") == 3,
            "they are logged",
        )

    def test_a_loop_of_requests_is_stopped_and_releases_its_lock(self):
        self.start()
        self.assert_stops(self.running("locking"))
        self.assertNotIn("jobs/lock", self.client.kv)

    def test_a_request_is_not_interrupted(self):
        polled = self.enterContext(
            mock.patch.object(PoolCore, "polled", autospec=True, side_effect=PoolCore.polled)
        )
        self.start()
        job, go = self.queue.submit("requesting"), self.client.queue("jobs/go")
        self.until(go.waiters, "the job waits")
        job.cancel(running=True)
        self.until(
            lambda: sum(bool(call.args[2]) for call in polled.call_args_list) > 1,
            "the job was told one poll ago",
        )
        self.assertEqual((len(go.waiters()), job.state()), (1, "pending"))
        go.enqueue("")
        self.assertEqual(self.told(), "Cancelled")

    def test_child_processes_end(self):
        for function, options in (
            ("run", {}),
            ("arun", {}),
            ("arun", {"concurrency": 2, "grace_s": 3}),
        ):
            with self.subTest(function, **options):
                pool = self.start(function, **options)
                self.assert_stops(job := self.running("forking"))
                self.until_gone([job.told])
                pool.stop()
                pool.ended.result(LIMIT_S)

    def test_c_code_is_killed_after_the_grace_time(self):
        path = Path(self.enterContext(tempfile.TemporaryDirectory()), "started")
        self.enterContext(mock.patch.dict(os.environ, STARTED=str(path)))
        self.start(grace_s=1)
        job = self.queue.submit("in_c")
        self.until(lambda: path.exists() and path.stat().st_size, "the job starts")
        began = time.monotonic()
        job.cancel(running=True)
        self.assert_cancelled(job)
        self.assertGreaterEqual(time.monotonic() - began, 1)
        self.assertEqual(self.ended(self.queue.submit("pid")).state, "done")

    def test_it_keeps_its_lease_while_it_cleans_up_and_may_still_return(self):
        self.start()
        for word, outcome in (("fail", CANCELLED), ("return", ("done", b'"partial"'))):
            job = self.running("cleaning", group="g")
            following = self.queue.submit("pid", group="g")
            job.cancel(running=True)
            self.assertEqual(self.told(), "cleaning")
            self.assertEqual(self.queue.inspect(id=following.id)[1][0].state, "behind")
            self.client.queue("jobs/go").enqueue(word)
            self.assertEqual((self.ended(job), self.ended(following).state), (outcome, "done"))
        self.until(lambda: not list(self.client.kv_list("jobs/stop/")), "the request is closed")

    def test_a_request_outlives_the_pool_that_had_the_job(self):
        self.enterContext(mock.patch.object(polling, "HOLD_S", LIMIT_S))
        self.queue.configure(delivery_limit=5)
        job = self.queue.submit("pid")
        (message,) = self.queue.lease(30)
        self.assertTrue(job.cancel(running=True))
        message.nack(0)
        self.start(burst=True).ended.result(LIMIT_S)
        self.assertEqual((job.outcome(0), self.logged()), (CANCELLED, []))

    def test_a_purged_job_is_stopped(self):
        self.start()
        job = self.running("sleeping")
        self.queue.purge(leased=True)
        self.assertTrue(job.cancel(running=True))
        self.assertEqual(self.told(), "Cancelled")

    def test_a_job_sees_that_its_lease_is_lost(self):
        self.start(lease_s=0.3)
        self.running("polling")
        self.queue.purge(leased=True)
        self.assertIs(self.told(), True)

    def test_a_thread_sees_the_flag_and_its_neighbour_does_not(self):
        self.start(concurrency=2)
        job, neighbour = self.running("polling"), self.running("polling")
        job.cancel(running=True)
        self.assert_cancelled(job)
        self.assertEqual((self.told(), neighbour.progress().running), (False, True))


@needs_signals
class Tasks(StopCase):
    def test_the_descendants_of_a_workflow_are_cancelled(self):
        self.start("app")
        job = self.running(runaways.family.bind(1).body())
        ids = [each.id for each in self.queue.inspect(9, state="all")[1]]
        self.assertTrue(job.cancel(running=True))
        self.assertEqual([self.ended(self.queue.job(id)) for id in ids], [CANCELLED] * 5)

    def test_a_task_can_catch_its_soft_limit(self):
        self.start("app")
        self.assertEqual(self.ended(self.queue.submit('{"task": "soft"}')), ("done", b'"partial"'))

    def test_a_call_can_shorten_its_time_limit_but_not_lengthen_it(self):
        self.start("app", time_limit_s=0.1)
        for task, limit in (
            (runaways.hang, 0.1),
            (runaways.brief, "1h"),
            (runaways.counting, "1h"),
        ):
            job = self.queue.submit(task.using(time_limit=limit).bind().body())
            self.assertIn(b"time limit", self.ended(job).data)

    def test_a_workflow_leaves_before_its_next_step_at_a_shutdown(self):
        self.queue.configure(delivery_limit=5)
        pool = self.start("app", concurrency=4)
        jobs = [
            self.running(f'{{"task": "{name}"}}')
            for name in ("two_steps", "two_async_steps", "2 attempts", "1 attempts")
        ]
        pool.stop()
        pool.ended.result(LIMIT_S)
        self.assertEqual(
            [(job.state(), job.progress().attempt) for job in jobs],
            [("pending", 0), ("pending", 0), ("pending", 1), ("done", 0)],
        )
        self.time.let_pass(1)
        self.start("app")
        self.assertEqual({self.ended(job).state for job in jobs}, {"done"})
        self.assertEqual(
            [each.json() for each in self.client.queue("jobs/seen").dequeue_many(9)], ["second"] * 4
        )

    def test_reports_are_written_at_most_once_a_second(self):
        self.start("app")
        began, job = time.monotonic(), self.queue.submit('{"task": "counting"}')
        self.until(lambda: job.progress().value == 9999, "the newest value arrives")
        self.assertLessEqual(
            sum(b'"delivery"' in body for body in set(self.cluster.bodies)),
            1 + time.monotonic() - began,
        )
        self.assertEqual(
            (job.progress(), job.progress().running), ((1, "", "attempt 1 is running"), True)
        )
