"""The requests of a running task, while its cluster does not answer."""

import asyncio
import contextvars
import unittest
from unittest import mock

from raftnet import shards
from raftnet.client import Client, NoAnswerError
from raftnet.tasks import App, step, then
from raftnet.tasks.steps import running
from raftnet.workers.attempts import Cause
from raftnet.workers.job import outages
from tests.support.fakenode import SILENT_AFTER, SILENT_BEFORE
from tests.support.stores import WAIT_S, store_of
from tests.workers.pools import PoolCase


class Outages(PoolCase):
    """Each silent answer lasts longer than the worker's timeout."""

    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(outages, "PAUSE_S_MIN", 0))
        self.worker = self.enterContext(outages.WorkerClient([self.leader.address], 0.1))
        self.app = App("jobs")
        self.app._task_set.attach(self.worker)
        self.mail = self.app.task(name="mail", queue="jobs/mail")(lambda: None)

    def run_job(self, function):
        def run():
            outages.begin_job(message)
            value = self.app(message)
            return asyncio.run(value) if asyncio.iscoroutine(value) else value

        self.job = self.queue.submit(self.app.task(function).bind().body())
        (message,) = self.queue.lease(600)
        message.client = self.worker
        return contextvars.copy_context().run(run)

    def begin_outage(self):
        self.leader.script += [SILENT_AFTER, SILENT_BEFORE]

    def mails(self):
        return self.client.queue("jobs/mail").size().messages

    def test_steps_and_follow_ups_are_stored_once_even_after_the_soft_limit(self):
        def order():
            running().control.stop(Cause.SOFT_LIMIT)
            self.begin_outage()
            step("charge", self.begin_outage)
            then(self.mail.bind())
            self.begin_outage()

        self.run_job(order)
        self.assertEqual((self.job.state(), self.mails()), ("done", 1))

    def test_the_enqueues_of_a_task_happen_once(self):
        async def order():
            self.begin_outage()
            self.mail.enqueue()
            self.begin_outage()
            await self.mail.aenqueue()

        self.run_job(order)
        self.assertEqual(self.mails(), 2)

    def test_a_stopped_job_gives_up(self):
        def charge():
            running().control.stop(Cause.TIME_LIMIT)
            self.begin_outage()

        self.assertRaises(NoAnswerError, self.run_job, lambda: step("charge", charge))

    def test_requests_outside_of_jobs_time_out(self):
        self.begin_outage()
        self.assertRaises(NoAnswerError, self.mail.enqueue)

    def test_requests_of_a_thread_that_outlives_its_job_time_out(self):
        left = []
        self.run_job(lambda: left.extend([running().control, contextvars.copy_context()]))
        control, context = left
        control.has_ended = True  # as the worker notes it
        self.begin_outage()
        self.assertRaises(NoAnswerError, context.run, self.mail.enqueue)


class Shards(unittest.TestCase):
    def test_a_job_waits_only_for_its_own_shard(self):
        own, other = self.enterContext(store_of(2))
        client = self.enterContext(Client(own.addresses, WAIT_S))
        shards.move(client, [b"jobs"], 1)
        shards.move(client, [b"other"], 2)
        client.queue("jobs").enqueue("")
        (message,) = client.queue("jobs").lease(600)
        # The shard returns when a request has timed out.
        self.enterContext(
            mock.patch.object(outages.RetryRule, "report", lambda *_: own.start(WAIT_S))
        )
        worker = self.enterContext(
            outages.WorkerClient(client.store_endpoint, 1, nobody=lambda _: None)
        )
        self.enterContext(outages.retrying_until(message, lambda _: False))

        other.kill()
        self.assertRaises(NoAnswerError, worker.queue("other").enqueue, "")
        worker.queue("jobs/mail").enqueue("first")
        own.kill()
        worker.queue("jobs/mail").enqueue("second")
        self.assertEqual(
            [each.text for each in worker.queue("jobs/mail").dequeue_many(9)], ["first", "second"]
        )
