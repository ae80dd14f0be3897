"""A thread or an asyncio task that outlives a run keeps its context, but not its job."""

import asyncio
import contextvars
import json
import os
import threading
import unittest
from unittest import mock

from raftnet.tasks import App, current, report, sleep, step, then
from raftnet.tasks.workflows.checkpoints import Leaving
from tests.tasks import tenanttasks
from tests.tasks.test_app import TRACE, AppCase
from tests.workers.pools import PoolCase


def succeed():
    pass


def fail():
    raise OSError("busy")


class EndedRunTest(AppCase):
    def leave_context(self, ending=succeed):
        """Run a job with a header and a trace. Return it, and the context inside its step."""
        contexts = []

        def export():
            step("copy", lambda: contexts.append(contextvars.copy_context()))
            ending()

        task = self.app.task(name=ending.__name__, retries=0)(export)
        body = task.using(headers={"tenant": "acme"}).bind().body(traceparent=TRACE)
        job = self.client.queue("shop").submit(body)
        self.cluster.run(raises=False)
        return job, contexts[0]

    def test_its_calls_get_neither_the_headers_nor_the_trace(self):
        for ending in (succeed, fail):
            _, context = self.leave_context(ending)
            context.run(self.note.enqueue)
            context.run(self.app.enqueue, [self.note.bind()])
            bodies = [json.loads(each.data) for each in self.client.queue("shop").dequeue_many(9)]
            self.assertEqual(bodies, [{"task": "note"}] * 2)

    def test_it_has_no_current_job(self):
        job, context = self.leave_context()
        self.assertRaisesRegex(RuntimeError, "no task is running", context.run, current)
        context.run(report, 7)
        self.assertIsNone(job.progress().value)

    def test_a_later_job_cannot_use_its_workflow(self):
        _, context = self.leave_context(fail)
        for call in (lambda: step("late", self.seen.append, 1), lambda: then(self.note.bind())):
            self.start(lambda call=call: context.run(call))
            self.assertRaisesRegex(RuntimeError, "of a run that has ended", self.cluster.run)
        self.assertEqual(self.seen, [])

    def test_the_thread_of_a_suspended_workflow_leaves_at_its_next_step(self):
        def wait():
            sleep("pause", 60)

        _, context = self.leave_context(wait)
        self.assertRaises(Leaving, context.run, step, "late", int)

    def test_a_job_that_it_runs_is_not_inside_the_old_step(self):
        _, context = self.leave_context()
        self.start(lambda: then(self.note.bind("follow-up")))
        context.run(self.cluster.run)
        self.assertEqual(self.seen, ["follow-up"])

    def test_an_asyncio_task_that_serves_later_jobs(self):
        requests, servers = asyncio.Queue(), []
        notify = self.app.task(name="notify")(lambda: self.seen.append(current().headers))

        async def serve():
            while await requests.get():
                await notify.aenqueue()
                requests.task_done()

        async def export():
            if not servers:
                servers.append(asyncio.create_task(serve()))
            requests.put_nowait(True)
            await requests.join()

        for tenant in ("acme", "globex"):
            self.start(export, headers={"tenant": tenant})
            self.cluster.run()
        self.assertEqual(self.seen, [{"tenant": "acme"}, {}])

    def test_the_thread_of_a_cancelled_job_still_learns_that_it_should_stop(self):
        has_run_ended, has_thread_ended = threading.Event(), threading.Event()

        def work():
            job.cancel(running=True)
            has_run_ended.wait(60)
            try:
                self.seen.append(current().cancelled)
            finally:
                has_thread_ended.set()

        async def export():
            await asyncio.to_thread(work)

        job = self.start(export)
        self.cluster.run()
        has_run_ended.set()
        self.assertTrue(has_thread_ended.wait(60))
        self.assertEqual(self.seen, [True])


class EndedTestTest(unittest.TestCase):
    def test_no_app_uses_its_cluster(self):
        app, contexts = App("shop"), []
        with app.testing(eager=True) as cluster:
            app.task(name="copy")(lambda: contexts.append(contextvars.copy_context())).enqueue()
        self.assertIsNot(contexts[0].run(lambda: app._task_set.connection), cluster)


class InheritingThreadsTest(PoolCase):
    """A real pool whose threads inherit their creator's context, as on free-threaded Python."""

    def tenants_of_notices(self, task, *options):
        for tenant in ("acme", "globex"):
            self.queue.enqueue(task.using(headers={"tenant": tenant}).bind(tenant).body())
        words = ("work", "tests.tasks.tenanttasks:app", "--burst", "--processes=1", *options)
        with mock.patch.dict(os.environ, PYTHON_THREAD_INHERIT_CONTEXT="1"):
            self.run_words(*words)
        return dict(self.seen())

    def test_a_shared_thread_lends_nothing_of_the_job_that_has_started_it(self):
        tenants = self.tenants_of_notices(tenanttasks.export)
        self.assertEqual(tenants, {"acme": "acme", "globex": None})

    def test_the_threads_of_the_worker_belong_to_no_running_job(self):
        tenants = self.tenants_of_notices(tenanttasks.export_beside_another, "--concurrency=2")
        self.assertEqual(tenants, {"acme": None, "globex": None})
