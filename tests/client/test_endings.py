"""Reject, Retry and release: the rule that chooses among them, and their effect on a queue."""

import contextlib
import json
import os
import pickle
import unittest
from datetime import timedelta
from unittest import mock

from raftnet.client import (
    ErrorCode,
    MalformedError,
    Outcome,
    RefusedError,
    Reject,
    Retry,
)
from raftnet.client.values.endings import Ending, ending_after
from tests.client import test_consuming
from tests.client.clustertime import ClusterTime

FULL = RefusedError(ErrorCode.FULL, "no memory")


class RateLimited(Retry):
    def __init__(self, host, *, minutes):
        super().__init__(timedelta(minutes=minutes), f"{host} is busy")


def raised(source, path="tasks.py", **names):
    """Run the source as the file `path`, and return its exception without this frame."""
    try:
        exec(compile(source, path, "exec"), names)  # noqa: S102
    except Exception as error:  # noqa: BLE001
        return error.with_traceback(error.__traceback__.tb_next)
    raise AssertionError("nothing was raised")


class RuleTest(unittest.TestCase):
    def test_each_kind_of_exception(self):
        release = Ending("release", 2.0, "RefusedError: no memory")
        circle = ValueError("x")
        circle.__cause__ = circle
        for error, ending in (
            (None, Ending("ack")),
            (Reject(" two\nlines"), Ending("reject", 0.0, " two\nlines")),
            (Reject(ValueError("bad \ud800")), Ending("reject", 0.0, "bad ?")),
            (Retry(), Ending("nack", None, "retry requested")),
            (Retry(0), Ending("nack", 0.0, "retry requested")),
            (Retry("2m", "busy"), Ending("nack", 120.0, "busy")),
            (ExceptionGroup("", [ExceptionGroup("", [Reject()])]), Ending("reject")),
            (
                ExceptionGroup("both", [Reject(), Retry()]),
                Ending("nack", None, "ExceptionGroup: both (2 sub-exceptions)"),
            ),
            (FULL, release),
            (raised("raise KeyError from full", full=FULL), release),
            (raised("try: raise full\nfinally: 1 / 0", full=FULL), release),
            (ExceptionGroup("", [KeyError(), FULL]), release),
            (raised("raise Reject from full", Reject=Reject, full=FULL), Ending("reject")),
            (RefusedError(ErrorCode.TOO_LARGE, "x"), Ending("nack", None, "RefusedError: x")),
            (circle, Ending("nack", None, "ValueError: x")),
            (KeyboardInterrupt(), Ending("nack", 0.0, "KeyboardInterrupt")),
        ):
            with self.subTest(error=error):
                self.assertEqual(ending_after(error), ending)

    def test_a_bad_delay_is_refused_at_once(self):
        for delay in (-1, "soon", float("nan"), True, [1], 1e11):
            with self.subTest(delay), self.assertRaisesRegex(MalformedError, "^delay_s"):
                Retry(delay)

    def test_subclasses_can_be_pickled(self):
        for error in (Reject("why"), Retry(delay_s=5), RateLimited("mail", minutes=2)):
            copy = pickle.loads(pickle.dumps(error))
            self.assertEqual(
                (type(copy), str(copy), ending_after(copy)),
                (type(error), str(error), ending_after(error)),
            )

    def test_the_place(self):
        def reason(error):
            return ending_after(error, with_place=True).reason

        inside = os.path.abspath("app/jobs/mail.py")
        self.assertEqual(
            reason(raised("\n1 / 0", inside)),
            "ZeroDivisionError: division by zero (app/jobs/mail.py:2)",
        )
        nested = raised("def read():\n    json.loads('')\nread()", "/srv/app/tasks.py", json=json)
        self.assertRegex(reason(nested), r"\) \(json/decoder.py:\d+, from app/tasks.py:2\)$")
        self.assertEqual(reason(ExceptionGroup("", [nested])), reason(nested))
        self.assertEqual(reason(ValueError("never raised")), "ValueError: never raised")
        self.assertEqual(reason(raised("raise Retry", Retry=Retry)), "retry requested")
        for current in (FileNotFoundError, ["/"]):
            with mock.patch("os.getcwd", side_effect=current):
                self.assertEqual(
                    reason(raised("raise KeyError", "/srv/app/tasks.py")),
                    "KeyError (app/tasks.py:1)",
                )

    def test_the_place_survives_the_cut(self):
        for path in ("tasks.py", "\udcff" + "é" * 300 + "tasks.py"):
            error = raised("raise ValueError('é' * 1000)", path)
            reason = ending_after(error, with_place=True).reason
            self.assertRegex(reason, r"^ValueError: é+\.\.\. \(é*tasks.py:1\)$")
            self.assertIn(len(reason.encode()), (254, 255))


class SettlingTest(test_consuming.ConsumerCase):
    def setUp(self):
        super().setUp()
        self.now = ClusterTime(self.cluster)
        self.queue.configure(dead_letter="failed", delivery_limit=2)

    def dead(self):
        return [
            (message.message.decode(), message.history[-1].text.decode())
            for message in self.client.queue("failed").inspect()[1]
        ]

    def test_a_nack_without_a_delay_waits_for_the_backoff(self):
        self.queue.configure(backoff="1m")
        first, second, third, fourth, fifth = self.queue.lease(600, 5)
        first.nack()
        self.client.nack(second.receipt)
        self.client.execute([{"nack": third}, {"nack": fourth, "delay": 0}])
        fifth.nack(0)
        self.now.let_pass(59)
        self.client.kv_put("tick", "")
        self.assertEqual(self.left(), "34")
        self.now.let_pass(2)
        self.client.kv_put("tick", "")
        self.assertEqual(self.left(), "34012")

    def test_reject(self):
        first, second, third = self.queue.lease(60, 3)
        self.assertEqual(first.reject("no address"), Outcome.DEAD_LETTERED)
        self.assertEqual(
            self.client.reject([first, second.receipt]), [Outcome.STALE, Outcome.DEAD_LETTERED]
        )
        self.assertEqual(
            self.client.execute([{"reject": third, "reason": "step"}]), [(Outcome.DEAD_LETTERED,)]
        )
        self.assertEqual((first.settled, third.settled), (True, True))
        self.assertEqual(self.dead(), [("0", "no address"), ("1", ""), ("2", "step")])

    def test_a_loop_continues_after_reject_and_retry(self):
        errors = {"0": Reject("bad"), "1": Retry("1m"), "2": ExceptionGroup("", [Reject("task")])}
        for message in self.queue.consume(wait_s=0):
            with message:
                if message.text in errors:
                    raise errors[message.text]
        self.assertEqual(self.dead(), [("0", "bad"), ("2", "task")])
        self.now.let_pass(59)
        self.assertEqual(self.queue.lease(60), [])
        self.now.let_pass(1)
        self.until(lambda: self.queue.describe().delayed == 0)
        self.assertEqual(self.reasons(), [("1", "retry requested")])

    def test_full_memory_uses_no_attempt(self):
        with self.assertRaises(RefusedError), self.queue.dequeue(lease_s=60):
            raise FULL
        self.assertEqual(self.left(), "1234")
        self.now.let_pass(2)
        self.assertEqual(
            {message.text: message.deliveries for message in self.queue.lease(60, 5)},
            dict.fromkeys("01234", 1),
        )

    def test_release_in_a_transaction(self):
        first, second = self.queue.lease(60, 2)
        self.assertEqual(self.client.execute([{"release": first, "delay": 5}]), [(Outcome.DONE,)])
        with self.assertRaisesRegex(RefusedError, "operation 2 failed"):
            self.client.execute([{"release": second}, {"release": first}])
        self.assertEqual((first.settled, second.settled), (True, False))
        self.now.let_pass(5)
        self.assertEqual(
            {message.text: message.deliveries for message in self.queue.lease(60, 5)},
            dict.fromkeys("0234", 1),
        )

    def test_a_loop_never_acknowledges_a_refused_reject(self):
        self.cluster.machine.state_version = 3
        for message in self.queue.consume(wait_s=0, prefetch=1, auto_ack=True):
            if message.text == "4":
                with contextlib.suppress(RefusedError):
                    message.reject()
        self.assertEqual(self.left(), "4")

    def leave_a_loop(self):
        """Leave a loop at the message 1, while it has prefetched 2."""
        self.queue.configure(delivery_limit=1)
        for message in self.queue.consume(auto_ack=True):
            if message.text == "1":
                break

    def test_leaving_a_loop_counts_only_the_current_message(self):
        self.leave_a_loop()
        self.assertEqual((self.left(), self.reasons(), self.dead()), ("234", [], [("1", "")]))

    def test_stopping_a_loop_makes_no_dead_letters(self):
        self.queue.configure(delivery_limit=1)
        consumer = self.queue.consume(auto_ack=True)
        for message in consumer:
            if message.text == "1":
                consumer.stop()
        self.assertEqual((self.left(), self.dead()), ("234", []))

    def test_a_message_knows_its_queue(self):
        ((step,),) = self.client.execute([{"lease": "jobs", "seconds": 60}])
        messages = [
            step,
            *self.queue.lease(60),
            self.queue.dequeue(lease_s=60),
            *self.queue.consume(wait_s=0, auto_ack=True),
        ]
        self.assertEqual([message.queue for message in messages], ["jobs"] * 5)
        self.assertEqual(pickle.loads(pickle.dumps(getattr(step, "target", step))).queue, "jobs")

    def test_a_pool_learns_how_the_program_settled(self):
        messages, seen = self.queue.lease(60, 5), []
        for message in messages:
            message._in_pool = True
            message._on_settled = lambda its: seen.append((its._ending, its._outcome))
        with self.assertRaises(KeyboardInterrupt), messages[0]:
            raise KeyboardInterrupt
        self.assertEqual(seen, [])
        messages[0].ack()
        messages[0].nack(0)
        messages[1].nack("1m", "later")
        messages[2].reject("bad")
        self.client.execute([{"nack": messages[3]}])
        with self.assertRaises(KeyError), messages[4]:
            raise KeyError
        self.assertRegex(seen.pop()[0].reason, r"^KeyError \(.*test_endings.py:\d+\)$")
        self.assertEqual(
            seen,
            [
                (Ending("ack"), Outcome.DONE),
                (Ending("nack", 60.0, "later"), Outcome.DONE),
                (Ending("reject", 0.0, "bad"), Outcome.DEAD_LETTERED),
                (Ending("nack", None), Outcome.DONE),
            ],
        )
        self.assertEqual(messages[0]._ending, Ending("ack"))


if __name__ == "__main__":
    unittest.main()
