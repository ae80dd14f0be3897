"""Jobs that use `multiprocessing`: their children end with them, and only with them."""

import json
import os
import sys
import unittest
from unittest import mock

from raftnet.workers.core import stopping
from raftnet.workers.core.jobs import RUNNING
from tests.workers import renderers
from tests.workers.pools import is_running
from tests.workers.test_cancelling import StopCase

linux = unittest.skipUnless(sys.platform == "linux", "no /proc")


class RenderCase(StopCase):
    def start(self, function="arun", **options):
        options = {"grace_s": 600, "time_limit_s": "1h"} | options
        pool = self.start_pool(f"tests.workers.renderers:{function}", **options)
        self.pool = pool
        return pool

    def expire(self, job):
        """End the job's time limit now."""

        def find_started():
            started = list(driver.core.jobs.by_state[RUNNING])
            return [each for each in started if each.message.id == job.id]

        def expire():
            running.limit_at = driver.core.stopping.wake_at = 0
            driver.turn()

        loop, supervisor = self.pool._running
        driver = supervisor._driver
        (running,) = self.until(find_started, "the pool knows of the start")
        loop.call_soon_threadsafe(expire)

    def cancel(self, job):
        job.cancel(running=True)

    def assert_children_end(self, text, stop):
        job = self.running(text)
        stop(job)
        self.assertEqual(self.ended(job).state, "failed")
        self.until_gone(job.told)

    def worker_pid(self):
        return json.loads(self.ended(self.queue.submit("pid")).data)


@linux
class StoppedJobs(RenderCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 0.1))

    def test_the_child_of_an_async_job_ends_although_an_earlier_job_started_the_fork_server(self):
        self.start()
        self.assert_children_end("tidy", self.cancel)
        self.assert_children_end("process", self.expire)

    def test_a_call_in_an_executor_that_jobs_share(self):
        self.start(setup=renderers.share)
        self.assert_children_end("shared", self.expire)

    def test_a_killed_worker_leaves_no_semaphore_and_no_folder(self):
        self.start("run")
        job = self.running("leftovers")
        self.assertTrue(all(map(os.path.exists, job.told)))
        self.expire(job)
        self.until(lambda: not any(map(os.path.exists, job.told)), "they are removed")

    def test_preloaded_workers_have_their_own_fork_server_and_executor(self):
        self.start("run", setup=renderers.share, preload=True)
        worker, session_of_child = json.loads(self.ended(self.queue.submit("sessions")).data)
        self.assertEqual(session_of_child, worker)
        self.assert_children_end("process", self.expire)


@linux
class Neighbours(RenderCase):
    def test_a_job_that_ends_its_child_costs_neither_the_worker_nor_the_child_of_another(self):
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 600))
        self.start(concurrency=3)
        worker = self.worker_pid()
        healthy = self.running("process")
        self.assert_children_end("tidy", self.expire)
        self.assertEqual(self.worker_pid(), worker)
        self.assertTrue(all(map(is_running, healthy.told)))
