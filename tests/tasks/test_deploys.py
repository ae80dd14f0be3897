"""Jobs that meet older code or a stopping pool, and the counts of their attempts."""

import contextlib
import functools
import itertools
from unittest import mock

from raftnet.client import ErrorCode, RefusedError
from raftnet.client.internal.running import perform
from raftnet.report.jobtexts import status_text
from raftnet.tasks import astep, current, gather, step
from raftnet.tasks.steps import running
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.activity import jobdetails
from raftnet.workers.attempts import Cause
from tests.tasks.test_app import AppCase


class OlderCodeTest(AppCase):
    def setUp(self):
        super().setUp()
        self.queue, self.deliveries = self.client.queue("shop"), []
        self.app.around.append(
            lambda _: contextlib.nullcontext(self.deliveries.append(self.cluster.now()))
        )

    def call(self, **options):
        return self.queue.submit(json={"task": "new", "args": [1]}, keep_s="9d", **options)

    def deploy(self, function, **options):
        self.app._task_set._definitions.pop("new", None)
        if function:
            self.app.task(function, name="new", **options)

    def test_neither_attempts_nor_retries_are_used(self):
        def without_parameters():
            pass

        def fails_once(_):
            self.seen.append(current().attempt)
            return 1 / (current().attempt - 1)

        decorated = functools.wraps(without_parameters)(lambda *args: without_parameters(*args))
        for older in None, without_parameters, decorated:
            self.seen.clear()
            self.deploy(older, attempts=1)
            job = self.call()
            self.cluster.run("90m", raises=False)  # more deliveries than a history holds
            self.deploy(fails_once, attempts=2, retries=1)
            self.cluster.run("2d", raises=False)
            self.assertEqual((job.state(), self.seen, self.leftovers()), ("done", [1, 2], []))

    def test_a_wrong_call_inside_a_decorated_task_uses_its_attempt(self):
        def recursive(value):
            self.seen.append(value)
            recursive()

        self.deploy(functools.wraps(recursive)(lambda value: recursive(value)), attempts=1)
        job = self.call()
        self.cluster.run("1h", raises=False)
        self.assertEqual((job.state(), self.seen), ("failed", [1]))

    def test_the_time_until_the_dead_letter_starts_with_the_first_delivery(self):
        job = self.call(delay_s="1d")
        for _ in "enqueued", "redriven":
            self.deliveries.clear()
            self.cluster.run("26h", raises=False)
            minutes = (self.deliveries[-1] - self.deliveries[0]) // 60
            self.assertEqual((len(self.deliveries), minutes, self.leftovers()), (20, 107, []))
            self.assertIn(b"has no task 'new'", job.outcome().data)
            self.client.queue("shop.dead").redrive()

    def test_the_reason_is_shown_meanwhile(self):
        job = self.call()
        self.cluster.run("1h", raises=False)
        now_ms, (message,) = self.queue.inspect(id=job.id)
        details = perform(
            self.client,
            lambda _: jobdetails.details(JobKeys("shop", job.id), message, self.cluster.now()),
        )
        for text in job.progress().text, status_text(message, now_ms, details, 0):
            self.assertRegex(text, "waits for a worker .* has no task 'new'")

    def test_full_memory_uses_no_attempt(self):
        job = self.call()
        full = RefusedError(ErrorCode.FULL, "memory is full")
        with mock.patch.object(self.client, "execute", side_effect=full):
            self.cluster.run("1m", raises=False)
        self.deploy(lambda value: str(value), attempts=1)
        self.cluster.run("1m")
        self.assertEqual(job.result(), "1")


class ShutdownTest(AppCase):
    def charge(self):
        running().control.stop(Cause.SHUTDOWN)
        self.client.set_time(self.client.time_ms + 10_000)

    def test_a_workflow_that_can_expire_uses_the_grace_time(self):
        def plain():
            step("charge", self.charge)
            return step("ship", str, "shipped")

        async def awaiting():
            await astep("charge", self.charge)
            return await astep("ship", str, "shipped")

        for queue_ttl, own_ttl in (0, 5), (5, 0):
            self.client.queue("shop").configure(ttl=queue_ttl)
            for function in plain, awaiting:
                job = self.start(function, ttl=own_ttl)
                self.cluster.run("1m")
                self.assertEqual(job.result(), "shipped")

    def test_a_cancel_that_a_step_raises_counts_as_an_interrupt(self):
        def order():
            self.control = running().control
            self.control.interrupt = None  # no signal gets there first
            self.control.stop(Cause.CANCELLED)
            step("ship", self.seen.append, "shipped")

        self.start(order)
        self.cluster.run()
        self.assertEqual((self.seen, self.control.was_interrupted), ([], True))

    def test_leaving_uses_an_attempt_but_no_retry(self):
        @self.app.task(attempts=5, retries=1)
        def order():
            step("charge", self.charge)
            step("ship", lambda: 1 / (current().attempt - 2))
            return current().attempt

        job = order.enqueue()
        self.cluster.run("1h", raises=False)
        self.assertEqual(job.result(), 3)


class ReplayTest(AppCase):
    def test_the_backoff_starts_again_with_each_stored_step(self):
        def fetch():
            self.seen.append(self.cluster.now())
            if len(self.seen) % 3:
                raise OSError

        def sync():
            for page in "abc":
                step(page, fetch)

        self.client.queue("shop").configure(backoff="1m")
        for options in {}, {"backoff": "1m"}, {"backoff": "1m", "retries": 2}:
            self.seen.clear()
            self.app.task(sync, name=str(options), **options).enqueue()
            self.cluster.run("1d", raises=False)
            minutes = [round(end - start) // 60 for start, end in itertools.pairwise(self.seen)]
            self.assertEqual(minutes, [1, 2, 0, 1, 2, 0, 1, 2])

    def test_equal_calls_of_a_reordered_gather_keep_the_order_of_their_results(self):
        numbers, orders = itertools.count(), iter(["aab", "baa"])
        draw = self.app.task(name="draw")(lambda letter: f"{letter}{next(numbers)}")
        job = self.start(lambda: gather("all", map(draw.bind, next(orders))))
        self.cluster.run("1m")
        self.assertEqual(job.result(), ["b2", "a0", "a1"])
