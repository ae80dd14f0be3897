"""No key of a job that has succeeded outlives the job's keep time."""

import asyncio
import os
import signal
import threading
import unittest
from contextvars import copy_context
from unittest import mock

from raftnet.client import NoAnswerError
from raftnet.tasks import agather, current, gather, report, sleep, step
from raftnet.tasks.connection import Connection
from raftnet.workers.job import reporting
from raftnet.workers.job.reporting import Phase, Report
from raftnet.workers.pool.sweeping import Sweeping
from tests.tasks import test_app
from tests.workers.pools import PoolCase


class LeftoversCase(test_app.AppCase):
    def assert_nothing_outlives(self, job, keep="1h"):
        self.assertEqual(job.state(), "done")
        self.cluster.run(keep)
        self.assertEqual(list(self.client.kv), [])


class ProgressTest(LeftoversCase):
    def test_the_children_of_a_gather(self):
        page = self.app.task(name="page")(lambda number: report(number))

        async def awaiting():
            await agather("pages", [page.bind(3)])

        for function in (awaiting, lambda: gather("pages", [page.bind(1), page.bind(2)])):
            job = self.start(function)
            self.cluster.run()
            self.assertEqual((job.state(), self.leftovers()), ("done", []))

    def test_a_child_that_ends_after_the_timeout_of_its_gather(self):
        def parent():
            with self.assertRaises(TimeoutError):
                gather("pages", [child.bind()], timeout=10)

        child = self.app.task(name="child")(lambda: report(1) or self.cluster.run(11))
        job = self.start(parent)
        self.cluster.run()
        self.assert_nothing_outlives(job)

    def test_an_attempt_that_has_failed(self):
        def plain():
            if current().attempt == 1:
                report("failing")
                raise OSError

        async def awaiting():
            plain()

        for function in (plain, awaiting):
            job = self.start(function)
            self.cluster.run(raises=False)
            self.assertEqual(job.progress().value, "failing")
            self.cluster.run("1m")
            self.assert_nothing_outlives(job)

    def test_an_attempt_whose_worker_was_killed(self):
        job = self.start(lambda: None)
        (killed,) = self.client.queue("shop").lease(60)
        reporting.write([Report(killed, b"1")])
        self.cluster.run("2m")
        self.assert_nothing_outlives(job)

    def test_a_report_from_before_a_wait(self):
        def reads_its_steps():
            step("first", report, 1)
            sleep("nap", "20d")

        def returns_at_once():
            if not self.seen:
                self.seen.append("started")
                reads_its_steps()

        for function in (reads_its_steps, returns_at_once):
            job = self.start(function)
            self.cluster.run("19d")
            self.assertEqual(job.progress().value, 1)
            self.cluster.run("1d")
            self.assert_nothing_outlives(job)

    def test_a_report_from_before_a_wait_that_is_written_after_the_end(self):
        with mock.patch.object(self.cluster, "report") as late:
            job = self.start(lambda: step("first", report, 1) or sleep("nap", 1))
            self.cluster.run(1)
        reporting.write([late.call_args.args[0]])
        self.assert_nothing_outlives(job)

    def test_a_thread_that_reports_after_the_run_is_ignored(self):
        job = self.start(lambda: self.seen.append(copy_context()), keep=0)
        self.cluster.run()
        self.seen[0].run(report, 1)
        self.assertIsNone(job.progress().value)


class FailedStartsTest(LeftoversCase):
    def test_the_count_is_deleted_at_the_success(self):
        functions = {"plain": lambda: None, "workflow": lambda: sleep("nap", 1)}
        for name, function in functions.items():
            job = self.client.queue("shop").submit(json={"task": name}, keep_s=3600)
            self.cluster.run(raises=False)
            self.assertIn(f"shop/unstarted/{job.id}", self.leftovers())
            self.app.task(name=name)(function)
            self.cluster.run("1m")
            self.assertEqual((job.state(), self.leftovers()), ("done", []))


class RenewalTest(unittest.TestCase):
    """The background thread, with a stand-in for its requests."""

    def test_a_value_is_written_again_until_its_run_ends(self):
        message = mock.Mock(queue="shop", id=1, lost=False, _keep_ms=0)
        connection = Connection(mock.Mock())
        phases, threads = [], []
        has_written = threading.Event()

        def write(reports):
            threads.append(threading.current_thread())
            has_written.set()
            phases.extend(report.phase for report in reports)
            if len(phases) == 2:
                raise NoAnswerError("an outage", known=True)
            if len(phases) == 4:
                connection.report(Report(message, b"1", Phase.ENDED))

        with (
            mock.patch.multiple(reporting, write=write, _INTERVAL_S=0, _RUNNING_TTL_MIN_S=0.003),
            self.assertLogs("raftnet"),
        ):
            connection.report(Report(message, b"1"))
            self.assertTrue(has_written.wait(30))
            threads[0].join(30)
        self.assertEqual(phases, [*[Phase.RUNNING] * 4, Phase.ENDED])
        self.assertFalse(threads[0].is_alive())


class SweepingTest(unittest.IsolatedAsyncioTestCase):
    async def test_a_sweep_is_repeated_after_an_outage(self):
        swept = asyncio.Queue()

        async def try_once(call):
            swept.put_nowait(call.keywords["ids"])
            raise NoAnswerError("an outage", known=True)

        sweeping = Sweeping(mock.Mock(try_once=try_once))
        sweeping.add(mock.Mock(queue="shop", id=7))
        async with asyncio.timeout(30):
            self.assertEqual([await swept.get(), await swept.get()], [[7], [7]])
        await sweeping.finish()


class PoolTest(PoolCase):
    def test_the_report_of_a_killed_worker_expires_with_the_result(self):
        self.queue.configure(delivery_limit=2, backoff=0)
        self.start_pool("tests.tasks.reporters:app")
        job = self.queue.submit(json={"task": "killed_once"}, keep_s=60)
        pid = self.until(lambda: job.progress().value, "the report arrives")
        os.kill(pid, signal.SIGTERM if os.name == "nt" else signal.SIGKILL)
        self.until(lambda: job.state() == "done", "the next attempt succeeds")
        progress = self.client.kv_get(f"jobs/progress/{job.id}")
        result = self.client.kv_get(f"jobs/jobs/{job.id}")
        self.assertLessEqual(progress.expires_ms, result.expires_ms)
