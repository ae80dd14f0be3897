"""How a task's Retry counts towards `retries`, `attempts` and the backoff, in the test mode."""

import asyncio
import itertools
from unittest import mock

from raftnet.client import ErrorCode, RefusedError
from raftnet.tasks import Reject, Retry, sleep, step
from tests.tasks.test_app import AppCase

POLL = Retry(30)
FAILURE = OSError("flaky")


class RetryCase(AppCase):
    def declare(self, errors, **options):
        """Return a task that raises one of the errors in each attempt, and then succeeds."""
        self.errors = list(errors)
        self.starts = []
        return self.app.task(name=f"at {self.cluster.now()}", **options)(self.attempt)

    def attempt(self):
        self.starts.append(self.cluster.now())
        if self.errors:
            raise self.errors.pop(0)

    def finish(self, errors, **options):
        """Run one job of such a task to its end, and return its state."""
        job = self.declare(errors, keep="30d", **options).enqueue()
        self.cluster.run("9d", raises=False)
        return job.state()

    def assert_delays(self, expected_s):
        """Compare the delays between the attempts. A task's backoff adds up to a quarter."""
        delays_s = [round(later - earlier, 3) for earlier, later in itertools.pairwise(self.starts)]
        self.assertEqual(len(delays_s), len(expected_s), delays_s)
        for delay_s, least_s in zip(delays_s, expected_s, strict=True):
            self.assertTrue(least_s <= delay_s <= 1.25 * least_s, (delays_s, expected_s))


class CountsTest(RetryCase):
    def test_a_retry_uses_none_of_retries(self):
        caused = Retry(30)
        caused.__cause__ = FAILURE
        for request in (POLL, Retry(), caused, ExceptionGroup("of a TaskGroup", [POLL])):
            with self.subTest(request=request):
                errors = [request] * 5 + [FAILURE, request, FAILURE]
                self.assertEqual(self.finish(errors, retries=2), "done")
                self.assertEqual(self.finish([*errors, FAILURE], retries=2), "failed")
                self.assertEqual(len(self.starts), 9)
                self.assertEqual(self.leftovers(), [])

    def test_in_an_async_task(self):
        async def poll():
            await asyncio.sleep(0)
            self.attempt()

        self.declare([POLL] * 3 + [FAILURE] * 9)
        self.app.task(retries=2)(poll).enqueue()
        self.cluster.run("1d", raises=False)
        self.assertEqual(len(self.starts), 6)

    def test_attempts_and_the_delivery_limit_count_it(self):
        self.assertEqual(self.finish([POLL] * 9, retries=1, attempts=4), "failed")
        self.assertEqual((len(self.starts), self.leftovers()), (4, []))
        self.client.queue("shop").configure(delivery_limit=6)
        self.assertEqual(self.finish([POLL] * 9, retries=1), "failed")
        self.assertEqual(len(self.starts), 6)

    def test_a_lost_lease_uses_a_retry(self):
        job = self.declare([POLL, FAILURE], retries=1).enqueue()
        self.cluster.run()
        self.client.queue("shop").promote(job.id)
        self.assertTrue(self.client.queue("shop").lease(1))
        self.cluster.run("10m", raises=False)
        self.assertEqual(job.state(), "failed")

    def test_a_redrive_starts_the_count_again(self):
        self.client.queue("shop").configure(delivery_limit=5)
        for first_life in ([POLL, FAILURE, FAILURE], [POLL, Reject()], [POLL] * 5):
            with self.subTest(first_life):
                self.assertEqual(self.finish(first_life, retries=1), "failed")
                self.errors = [FAILURE] * 9
                self.client.queue("shop.dead").redrive()
                self.cluster.run("1d", raises=False)
                self.assertEqual(len(self.starts), len(first_life) + 2)
                self.client.queue("shop.dead").purge()

    def test_a_redrive_resets_the_count_for_all_later_attempts(self):
        self.client.queue("shop").configure(delivery_limit=3)
        self.finish([POLL] * 3, retries=5)
        self.client.queue("shop").configure(delivery_limit=20)
        self.errors = [FAILURE] * 9
        self.client.queue("shop.dead").redrive()
        self.cluster.run("1d", raises=False)
        self.assertEqual(len(self.starts), 3 + 6)

    def test_with_full_memory_the_job_is_still_retried(self):
        job = self.declare([POLL], retries=1).enqueue()
        execute = self.client.execute

        def refuse_puts(operations, when=None):
            if any("put" in operation for operation in operations):
                raise RefusedError(ErrorCode.FULL, "no memory")
            return execute(operations, when)

        with mock.patch.object(self.client, "execute", refuse_puts):
            self.cluster.run("1m")
        self.assertEqual(job.state(), "done")
        self.assert_delays([30])


class BackoffTest(RetryCase):
    def test_a_retry_does_not_lengthen_the_backoff_after_an_exception(self):
        errors = [POLL] * 12 + [FAILURE, POLL, FAILURE]
        self.client.queue("shop").configure(backoff="7s")
        self.finish(errors, backoff="10s")
        self.assert_delays([30] * 12 + [10, 30, 20])
        self.finish(errors, retries=2)
        self.assert_delays([30] * 12 + [7, 30, 14])

    def test_a_retry_without_a_delay_backs_off_with_every_attempt(self):
        errors = [Retry(), POLL, FAILURE, Retry(), Retry()]
        self.client.queue("shop").configure(backoff="7s")
        self.finish(errors, backoff="10s")
        self.assert_delays([10, 30, 10, 80, 160])
        self.finish(errors, retries=2)
        self.assert_delays([7, 30, 7, 56, 112])

    def test_a_stored_step_starts_both_backoffs_again(self):
        def workflow():
            step("first", self.attempt)
            self.errors = later_errors
            step("second", self.attempt)

        self.declare([Retry(), Retry(), FAILURE])
        later_errors = [Retry(), Retry(), FAILURE]
        job = self.app.task(retries=1, backoff="10s")(workflow).enqueue()
        self.cluster.run("30m", raises=False)
        self.assertEqual((job.state(), self.leftovers()), ("done", []))
        self.assert_delays([10, 20, 10, 0, 10, 20, 10])

    def test_a_dead_workflow_keeps_its_steps(self):
        def workflow():
            step("charge", self.seen.append, "charged")
            sleep("nap", 1)
            self.attempt()

        self.declare([POLL, FAILURE, FAILURE])
        job = self.app.task(retries=1)(workflow).enqueue()
        self.cluster.run("10m", raises=False)
        self.assertEqual(self.client.queue("shop.dead").redrive(), 1)
        self.cluster.run("10m")
        self.assertEqual((job.state(), self.seen), ("done", ["charged"]))


class CostTest(RetryCase):
    def writes_of(self, errors, **options):
        """Return the number of transactions that the attempts of one job send."""
        with mock.patch.object(self.client, "execute", wraps=self.client.execute) as execute:
            self.finish(errors, **options)
        return execute.call_count

    def test_a_task_without_retries_or_backoff_sends_no_transaction(self):
        for options in ({}, {"attempts": 9}, {"retries": 0}):
            self.assertEqual(self.writes_of([POLL, Retry(), FAILURE], **options), 0, options)

    def test_exceptions_alone_send_no_transaction(self):
        self.assertEqual(self.writes_of([FAILURE] * 9, retries=3, backoff="1s"), 0)

    def test_a_workflow_without_retries_or_backoff_stores_no_count(self):
        @self.app.task
        def workflow():
            step("charge", int)
            raise POLL

        job = workflow.enqueue()
        self.cluster.run("5m", raises=False)
        self.assertEqual(job.state(), "pending")
        stored = b"".join(value for _, _, value in self.client.kv_list(f"shop/steps/{job.id}"))
        self.assertIn(b"charge", stored)
        self.assertNotIn(b"retry requests", stored)
