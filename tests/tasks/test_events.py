"""`receive`, `send` and the timeout of `gather`, in the test mode."""

import contextlib
import itertools
import sys
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from unittest import mock
from uuid import uuid4

from raftnet.client import MalformedError, RefusedError
from raftnet.tasks import Retry, TaskError, current, gather, receive, sleep, step
from tests.tasks.test_checkpoints import FaultCase, Killed
from tests.tasks.workflows import Bill


def received(name="paid", **options):
    try:
        return receive(name, **options)
    except TimeoutError:
        return "late"


class ReceiveTest(FaultCase):
    def test_values_arrive_with_their_types(self):
        bill = Bill(uuid4(), Decimal("1.10"))
        for value, annotation in (
            (None, None),
            ({3: [bill]}, dict[int, list[Bill]]),
            ((Path("a"), b"\xff"), tuple[Path, bytes]),
            ("", str),
            ({datetime.now(UTC)}, set[datetime]),
            ("x" * 1_048_000, str),
        ):
            job = self.start(lambda kind=annotation: self.seen.append(receive("it", kind)))
            self.assertTrue(job.send("it", value))
            self.cluster.run()
            self.assertEqual(self.seen.pop(), value)

    def fail_and_redrive(self, job, wrong):
        job.send("amount", wrong)
        self.assertRaises(TaskError, self.cluster.run)
        self.cluster.run("30m")
        self.client.queue("shop.dead").redrive()

    def test_a_wrong_value_can_be_corrected_after_a_redrive(self):
        def order():
            step("bill", self.seen.append, "billed")
            return receive("amount", int, timeout="10m")

        job = self.start(order)
        self.fail_and_redrive(job, "ten")
        self.fail_and_redrive(job, "10 euros")  # sent before the job has run again
        self.cluster.run("9m")
        self.assertTrue(job.send("amount", 10))
        self.cluster.run()
        self.assertEqual((job.result(), self.seen, self.leftovers()), (10, ["billed"], []))

    def test_a_corrected_type_gets_the_first_value(self):
        annotation = int
        job = self.start(lambda: receive("amount", annotation))
        self.fail_and_redrive(job, "ten")
        annotation = str
        self.cluster.run()
        self.assertEqual((job.result(), self.leftovers()), ("ten", []))

    def test_a_wrong_value_that_the_task_handles_stays(self):
        def order():
            with contextlib.suppress(TaskError):
                return receive("amount", int)
            return 1 / (current().attempt - 1)

        job = self.start(order)
        job.send("amount", "ten")
        self.cluster.run("1m", raises=False)
        self.assertEqual(job.result(), 1)

    def test_a_bad_event_is_refused_and_stores_nothing(self):
        job, cycle = self.start(received), []
        cycle.append(cycle)
        for name, value, error in (
            ("", 1, MalformedError),
            (5, 1, MalformedError),
            ("a" * 250, 1, MalformedError),
            ("\ud800a", 1, MalformedError),
            ("a", object(), TypeError),
            ("a", float("nan"), TypeError),
            ("a", cycle, TypeError),
            ("a", {1: 1, "1": 2}, TypeError),
            ("a", "x" * (1 << 20), RefusedError),
        ):
            with self.assertRaisesRegex(error, "event"):
                job.send(name, value)
        self.assertEqual(self.leftovers(), [])

    def test_mistakes_make_a_dead_letter_at_once(self):
        for text, body in (
            ("the event 'paid': 'yes' is not", lambda: receive("paid", int)),
            ("timeout=", lambda: receive("paid", "3d")),
            ("timeout needs", lambda: receive("a", timeout="soon")),
            ("event's name", lambda: receive("")),
            ("used twice", lambda: [received("a", timeout=0) for _ in "12"]),
        ):
            job = self.start(body)
            job.send("paid", "yes")
            with self.subTest(text), self.assertRaisesRegex(TaskError, text):
                self.cluster.run()
            self.assertEqual(job.state(), "failed")

    def test_an_uncaught_timeout_makes_a_dead_letter_which_takes_no_event(self):
        job = self.start(lambda: receive("paid", timeout="1h"))
        self.cluster.run("1h")
        self.assertEqual(
            (
                job.state(),
                job.send("other"),
                self.client.queue("shop.dead").job(job.id).send("other"),
            ),
            ("failed", False, False),
        )
        self.client.queue("shop.dead").redrive()
        self.assertEqual((job.send("other"), job.send("paid")), (True, False))

    def test_outcomes_and_unread_events_outlast_a_sleep_of_a_year(self):
        job = self.start(
            lambda: [
                received("a"),
                received("b", timeout=5),
                sleep("year", "365d"),
                received("c", timeout=0),
            ]
        )
        self.assertEqual([job.send("a", 1), job.send("c", 3)], [True, True])
        self.cluster.run("364d")
        self.assertEqual([job.send(name, 0) for name in "abc"], [False] * 3)
        self.cluster.run("1d1m")
        self.assertEqual((job.result(), self.leftovers()), ([1, "late", None, 3], []))

    def test_more_events_than_a_transaction_can_delete(self):
        job = self.start(lambda: received("7"))
        for number in range(1100):
            job.send(str(number), number)
        self.cluster.run()
        self.assertEqual((job.result(), self.leftovers()), (7, []))

    def test_an_event_ends_no_delay_sleep_or_backoff(self):
        def body():
            self.seen.append(round(self.cluster.now() - began))
            if len(self.seen) == 3:
                raise Retry(100)
            return [sleep("nap", 100), received("a"), received("b"), received("c")]

        began, job = self.cluster.now(), self.start(body, delay=100)
        for name, seconds in (("a", 150), ("b", 100), ("other", 10)):
            self.assertTrue(job.send(name, name))
            self.cluster.run(seconds)
        self.client.queue("shop").promote(job.id)
        self.cluster.run(10)
        self.assertTrue(job.send("c", "c"))
        self.cluster.run(200)
        self.assertEqual((self.seen, job.result()), ([100, 200, 260, 360], [None, *"abc"]))


class RaceTest(FaultCase):
    """One side is interrupted before each of its requests, and the other side then runs."""

    @contextlib.contextmanager
    def interrupted(self, at, action):
        numbers = itertools.count()

        def hooked(method):
            return lambda *arguments: [next(numbers) == at and action(), method(*arguments)][1]

        with mock.patch.multiple(
            self.client, _send=hooked(self.client._send), _ask=hooked(self.client._ask)
        ):
            yield
        if next(numbers) <= at:
            action()

    def race(self, at, keep, timeout, sender_is_interrupted, has_begun):
        sent = []
        job = self.start(lambda: self.seen.append(received(timeout=timeout)), keep=keep)
        if has_begun:
            self.cluster.run()
        sides = [lambda: self.cluster.run(2), lambda: sent.append(job.send("paid", "yes"))]
        with self.interrupted(at, sides[not sender_is_interrupted]):
            sides[sender_is_interrupted]()
        self.cluster.run()
        self.assertEqual(
            (self.seen.pop(), self.cluster.queued()), ("yes" if sent[0] else "late", [])
        )
        self.cluster.run("10m")
        self.assertEqual(self.leftovers(), [])
        return sent[0]

    def test_a_job_gets_an_event_at_once_if_and_only_if_it_was_accepted(self):
        for *case, is_sender, has_begun in itertools.product((0, 60), (None, 1), (0, 1), (0, 1)):
            with self.subTest(case, is_sender=is_sender, has_begun=has_begun):
                found = {
                    self.race(at, *case, is_sender, has_begun)
                    for at in range(8 if is_sender else 30)
                }
                self.assertEqual(found, {True, False} if case[1] else {True})


class GatherTimeoutTest(FaultCase):
    def test_it_is_stored_and_cancels_the_children_that_are_not_running(self):
        @self.app.task
        def child(seconds):
            try:
                sleep("nap", seconds)
            finally:
                if not isinstance(sys.exception(), Killed):
                    step("last", self.seen.append, seconds)

        def parent():
            try:
                gather("all", [child.bind(1), child.bind(5000)], timeout=20)
            except TimeoutError:
                sleep("after", 10)
                return "late"

        for at in itertools.count(1):
            job = self.start(parent, keep="1d")
            was_killed = self.run_until_killed(at)
            self.client.nack(
                [(each.id, each.delivery) for each in self.messages() if each.state == "leased"]
                or ["1:0"],
                delay_s=0,
            )  # or it counts as running
            self.cluster.run("2h")
            self.assertEqual(
                (job.result(), set(self.seen), self.cluster.queued()), ("late", {1}, []), at
            )
            if not was_killed:
                break

    def test_a_running_child_finishes_and_leaves_no_result(self):
        job = self.start(lambda: gather("all", [child.bind()], timeout=5))
        child = self.app.task(name="child")(
            lambda: self.cluster.run(10) or self.seen.append((job.state(), current().attempt))
        )
        self.cluster.run()
        self.assertEqual(self.seen, [("failed", 1)])
        self.assertEqual(
            [key for key in self.client.kv if "/jobs/" in key], [f"shop/jobs/{job.id}"]
        )
