"""Waiting for the results of jobs, in both clients, with real nodes."""

import asyncio
import pickle
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import raftnet.client
from raftnet.client import AsyncClient, Client, JobError, NoAnswerError, RefusedError
from raftnet.client.aio import link
from raftnet.client.blocking import link as blocking_link
from raftnet.client.calls import jobs, leases
from raftnet.client.values.results import RESULT_BYTES_MAX
from raftnet.wire.reservedkeys import OwnKey
from raftnet.wire.watches import encode_watch
from tests.client import asyncface
from tests.support import forks
from tests.thorough import only_thorough
from tools.processes import LocalCluster, wait_until

LIMIT_S = 20.0


def setUpModule():
    forks.instead_of_starts()
    ResultsTest.cluster = unittest.enterModuleContext(LocalCluster(1).start())
    unittest.addModuleCleanup(asyncface.end_loop)


def until_watches(client, count):
    wait_until(
        lambda: (
            count
            == next(
                limit.used for limit in client.statistics().limits if limit.name == "watches_max"
            )
        ),
        LIMIT_S,
        f"{count} watches",
    )


class ResultsTest(unittest.TestCase):
    def setUp(self):
        self.threads = self.enterContext(ThreadPoolExecutor(8))
        self.client = self.enterContext(Client(self.cluster.addresses))
        self.queue = self.client.queue(self.id())

    def waiting(self, job):
        future = self.threads.submit(job.result, LIMIT_S)
        until_watches(self.client, 1)
        return future

    def test_values(self):
        for sent, read in (
            ({"a": [1.5]},) * 2,
            ("7", "7"),
            (0, 0),
            (None, None),
            (b"7", 7),
            (b"", None),
            (b"a\n\xff", "a\n\udcff"),
            (b"NaN", "NaN"),
        ):
            with self.subTest(sent):
                job = self.queue.submit(json=1)
                self.queue.lease(60)[0].ack(result=sent)
                self.assertEqual((job.state(), self.queue.job(job.id).result()), ("done", read))

    def test_many_results_of_jobs_that_end_in_any_order(self):
        jobs = [self.queue.submit(json=number) for number in range(40)]
        messages = self.queue.lease(60, 40)
        future = self.threads.submit(self.queue.results, jobs, LIMIT_S)
        until_watches(self.client, 1)
        for message in messages[::2] + messages[::-2]:
            message.ack(result=message.json())
        self.assertEqual(future.result(), list(range(40)))

    def test_many_results_share_one_timeout(self):
        ids = self.queue.enqueue_batch([""] * 40, keep_s=60)
        last_receipt = self.queue.lease(60, 40)[-1].receipt
        wait = jobs.JobBase._outcome_by

        def finish_the_last_job_and_wait(job, deadline):
            yield leases.ack([last_receipt])
            return (yield from wait(job, deadline))

        with mock.patch.object(
            jobs.JobBase, "_outcome_by", autospec=True, side_effect=finish_the_last_job_and_wait
        ) as waits:
            found = self.queue.results(ids, 0.2, errors=True)
        self.assertEqual([error.state for error in found[:-1]], ["pending"] * 39)
        self.assertLessEqual(waits.call_count, 1)  # none if the first read was too slow
        if waits.called:
            self.assertIsNone(found[-1])

    def test_the_largest_result_in_a_transaction(self):
        job = self.queue.submit("a")
        (message,) = self.queue.lease(60)
        with self.assertRaisesRegex(RefusedError, "the result is too large"):
            message.ack(bytes(RESULT_BYTES_MAX + 1))
        self.client.execute([{"ack": message, "result": bytes(RESULT_BYTES_MAX)}])
        self.assertTrue(message.settled)
        self.assertEqual(job.outcome(), ("done", bytes(RESULT_BYTES_MAX)))

    def test_errors(self):
        failed, pending = self.queue.submit("a"), self.queue.submit("b")
        self.queue.lease(60)[0].reject("no\nroute")
        for job, timeout_s, state, reason in (
            (failed, None, "failed", "no\nroute"),
            (pending, 0, "pending", ""),
            (pending, 0.02, "pending", ""),
            (self.queue.job(2**60), None, "unknown", ""),
        ):
            with self.subTest(state), self.assertRaises(JobError) as raised:
                job.result(timeout_s)
            copy = pickle.loads(pickle.dumps(raised.exception))
            self.assertEqual((copy.state, copy.reason), (state, reason))
            self.assertRegex(str(copy), f"^job {job.id} .*{state}.*$")
        until_watches(self.client, 0)

    def test_a_pending_job_names_its_attempt_and_last_failure(self):
        def check(job, attempt, reason, text):
            with self.assertRaisesRegex(JobError, f"is still pending: {text}$") as raised:
                job.result(0)
            self.assertEqual(
                (raised.exception.reason, *job.progress()[:2]), (reason, attempt, reason)
            )

        job, behind = (self.queue.submit(text, group="ada") for text in "ab")
        check(
            job,
            0,
            "",
            "no worker has taken it; check that its queue has workers, and is not paused",
        )
        check(behind, 0, "", "it waits for earlier messages of its group")
        for number in range(1, 18):  # more than a history keeps
            self.queue.lease(60)[0].nack(0, reason=f"{number:200}")
        check(job, 17, f"{17:200}", "attempt 17 failed with ' +17', and attempt 18 is ready")
        (message,) = self.queue.lease(60)
        check(job, 18, f"{17:200}", "attempt 17 failed .*, and attempt 18 is running")
        message.nack("2h30m30s", "KeyError:\nto")
        check(job, 18, "KeyError:\nto", r".* 'KeyError:\\nto', and attempt 19 is due in 2h30m.*")

    def test_a_pending_job_stays_pending_if_its_progress_is_unavailable(self):
        job = self.queue.submit("a")
        with (
            mock.patch.object(jobs.listings, "decode_page", side_effect=NoAnswerError("", True)),
            self.assertRaisesRegex(JobError, "is still pending: wait longer$"),
        ):
            job.result(0)

    def test_cancel(self):
        running, waiting = self.queue.submit("a"), self.queue.submit("b")
        self.queue.lease(60)
        self.assertEqual(
            [job.cancel() for job in (running, waiting, waiting)], [False, True, False]
        )
        self.assertEqual(
            (running.state(), waiting.outcome()), ("pending", ("failed", b"cancelled"))
        )

    def test_many_wait_at_once_and_leave_no_watch(self):
        futures = [
            self.threads.submit(self.queue.submit(json=number).result, LIMIT_S)
            for number in range(8)
        ]
        until_watches(self.client, 8)
        for message in reversed(self.queue.lease(60, 8)):
            message.ack(result=message.json())
        self.assertEqual([future.result() for future in futures], list(range(8)))
        until_watches(self.client, 0)

    def test_a_key_that_is_deleted_or_expires(self):
        for remove in (
            self.client.kv_delete,
            lambda key: self.client.kv_put(OwnKey(key), "pending", 0.02),
        ):
            job = self.queue.submit("a")
            future = self.waiting(job)
            remove(f"{self.queue.name}/jobs/{job.id}")
            self.assertEqual(future.exception().state, "unknown")
            until_watches(self.client, 0)

    def test_a_short_a_finished_and_an_unknown_job_need_no_read(self):
        self.enterContext(mock.patch.object(jobs, "_FIRST_WATCH_S", LIMIT_S))
        self.enterContext(mock.patch.object(jobs, "_read", None))
        job = self.queue.submit("a")
        future = self.waiting(job)
        self.queue.lease(60)[0].ack(result=5)
        self.assertEqual((future.result(), job.result()), (5, 5))
        self.assertEqual(self.queue.job(job.id + 1).outcome().state, "unknown")
        until_watches(self.client, 0)

    def test_a_result_between_two_watches_is_not_missed(self):
        job = self.queue.submit("a")
        other = self.enterContext(raftnet.client.Client(self.cluster.addresses))
        (message,) = other.queue(self.queue.name).lease(60)

        def finish_before_the_second(local, what, index, key):
            if index:
                other.execute([{"ack": message, "result": 5}, {"delete": key}])
            return encode_watch(local, what, index, key)

        self.enterContext(mock.patch.object(jobs, "_FIRST_WATCH_S", 0.1))
        self.enterContext(mock.patch.object(jobs, "encode_watch", finish_before_the_second))
        self.assertEqual(job.result(LIMIT_S), 5)

    def test_a_result_between_the_read_and_the_watch_needs_no_new_connection(self):
        """The result is even deleted again, so only the watch can have seen it."""
        job = self.queue.submit("a")
        other = self.enterContext(raftnet.client.Client(self.cluster.addresses))
        (message,) = other.queue(self.queue.name).lease(60)

        def finish(*arguments):
            other.execute([{"ack": message, "result": 5}, {"delete": arguments[-1]}])
            return encode_watch(*arguments)

        with (
            mock.patch.object(jobs, "encode_watch", finish),
            mock.patch.object(jobs, "_FIRST_WATCH_S", 0),
            mock.patch.object(link, "dial", None),
            mock.patch.object(blocking_link, "Connection", None),
        ):
            self.assertEqual(job.result(LIMIT_S), 5)
            self.assertEqual(job.state(), "unknown")

    def test_the_key_is_read_again_if_the_changes_are_gone(self):
        indexes = [2**60] * 2

        def too_new_twice(local, what, index, key):
            return encode_watch(local, what, indexes.pop() if indexes else index, key)

        with mock.patch.object(jobs, "encode_watch", too_new_twice):
            future = self.waiting(self.queue.submit("a"))
        self.queue.lease(60)[0].ack(result=1)
        self.assertEqual(future.result(), 1)

    @only_thorough
    def test_a_wait_outlasts_its_leader_and_an_outage(self):
        cluster = self.enterContext(LocalCluster(3).start())
        self.client = self.enterContext(Client(cluster.addresses))
        queue = self.client.queue("q")
        job = queue.submit("a")
        future = self.waiting(job)
        cluster.leader().kill()
        until_watches(self.client, 1)
        second = cluster.leader()
        second.kill()
        second.start()
        queue.lease(60)[0].ack(result=1)
        self.assertEqual(future.result(), 1)


@only_thorough
class AsyncResultsTest(asyncface.OnAsyncClient, ResultsTest):
    module = sys.modules[__name__]


class TasksTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.enterContext(mock.patch.object(link, "JOB_WATCHES_MAX", 3))
        self.client = await self.enterAsyncContext(AsyncClient(ResultsTest.cluster.addresses))
        self.other = self.enterContext(self.client.blocking())
        self.queue = self.client.queue(self.id())

    async def wait_for(self, count):
        ids = await self.queue.enqueue_batch(json=list(range(count)), keep_s=60)
        tasks = [asyncio.create_task(self.queue.job(each).result(LIMIT_S)) for each in ids]
        await asyncio.to_thread(until_watches, self.other, min(count, 3))
        return tasks

    async def test_more_waits_than_watches(self):
        tasks = await self.wait_for(20)
        for message in reversed(await self.queue.lease(60, 20)):
            await message.ack(result=message.json())
        self.assertEqual(await asyncio.gather(*tasks), list(range(20)))

    async def test_cancelling_and_closing(self):
        first, second = await self.wait_for(2)
        first.cancel()
        await asyncio.to_thread(until_watches, self.other, 1)
        await self.client.close()
        with self.assertRaisesRegex(NoAnswerError, "closed"):
            await second
