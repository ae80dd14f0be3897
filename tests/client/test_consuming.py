"""Loops over messages, and messages that know what to do with themselves."""

import dataclasses
import logging
import os
import pickle
import signal
import threading
import time
import unittest
import warnings
from unittest import mock

from raftnet.client import (
    Client,
    LeasedMessage,
    MalformedError,
    NoAnswerError,
    Outcome,
    consumer,
)
from raftnet.client.blocking import stopping
from raftnet.client.calls import consuming
from raftnet.client.values.endings import reason_of
from raftnet.errors import ErrorCode
from raftnet.wire.operations import Operation
from tests.client.clustertime import ClusterTime
from tests.support import fakenode
from tests.support.fakenode import FakeCluster, Refuse

_LIMIT_S = 20.0


class ConsumerCase(unittest.TestCase):
    """One node, one client, and a queue with the messages 0 to 4."""

    def setUp(self) -> None:
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()
        self.client = Client([self.node.address], timeout_s=10)
        self.addCleanup(self.client.close)
        self.queue = self.client.queue("jobs")
        self.queue.enqueue_batch(list("01234"))

    def until(self, condition) -> None:
        """Wait until something is so."""
        deadline = time.monotonic() + _LIMIT_S
        while not condition():
            self.assertLess(time.monotonic(), deadline, "it never came")
            time.sleep(0.002)

    def left(self) -> str:
        """What is ready now; nothing is under a lease."""
        self.assertEqual(self.queue.leases()[1], [])
        return "".join(message.text for message in self.queue.peek(10))

    def reasons(self) -> list[tuple[str, str]]:
        """(text, reason) of each event in the histories of what is ready."""
        return [
            (message.message.decode(), event.text.decode())
            for message in self.queue.inspect()[1]
            for event in message.history
        ]


class MessagesTest(ConsumerCase):
    """Without a loop."""

    def test_a_message_stands_for_its_receipt(self) -> None:
        first, second, third, fourth = self.queue.lease(60, 4)
        self.assertEqual(first.ack(), Outcome.DONE)
        self.assertEqual(first.ack(), Outcome.STALE)
        self.assertEqual(second.nack(delay_s=0), Outcome.DONE)
        self.assertEqual((third.extend(), third.settled), (Outcome.DONE, False))
        self.assertEqual(self.client.ack([third, second.receipt]), [Outcome.DONE, Outcome.STALE])
        self.assertEqual((third.settled, third.lost), (True, False))
        self.client.execute(
            [{"ack": fourth}, {"enqueue": "done", "messages": [fourth.data]}],
            when=[{"leased": fourth}],
        )
        self.assertEqual((fourth.settled, self.left()), (True, "14"))

    def test_it_is_as_plain_as_it_was(self) -> None:
        (message,) = self.queue.lease(60)
        again = pickle.loads(pickle.dumps(message))
        self.assertEqual((again, repr(again), again.lease_s), (message, repr(message), 60))
        self.assertEqual(
            list(dataclasses.asdict(message)), ["id", "data", "delivery", "deliveries", "sent"]
        )
        self.assertEqual(self.client.ack(again), [Outcome.DONE])

    def test_what_execute_leases_knows_its_client(self) -> None:
        ((message,),) = self.client.execute([{"lease": "jobs", "seconds": "1m"}])
        self.assertEqual((message.lease_s, message.ack()), (60.0, Outcome.DONE))

    def test_a_lease_that_ended(self) -> None:
        (message,) = self.queue.lease(60)
        self.client.nack(message.receipt, 0)
        self.assertEqual(message.extend(), Outcome.STALE)
        self.assertTrue(message.lost)

    def test_dequeue_for_a_time(self) -> None:
        message = self.queue.dequeue(lease_s=60)
        self.assertEqual((message.text, message.deliveries), ("0", 1))
        message.nack(0)
        self.assertEqual(self.left(), "01234")
        self.assertIsNone(self.client.queue("none").dequeue(lease_s=60))

    def test_with_a_message(self) -> None:
        now = ClusterTime(self.cluster)
        for message in self.queue.lease(60, 3):
            with self.subTest(message.text), self.assertRaises((ValueError, KeyboardInterrupt)):
                with message:
                    if message.text == "0":
                        raise ValueError("no\nroute")
                    if message.text == "2":
                        raise KeyboardInterrupt
                raise ValueError("done with")
        self.assertEqual(self.queue.describe().delayed, 1, "the queue's back-off")
        self.assertEqual(self.left(), "234")
        self.assertEqual(self.reasons(), [("2", "KeyboardInterrupt")])
        now.let_pass(1)
        self.until(lambda: self.queue.describe().delayed == 0)
        self.assertIn(("0", "ValueError: no route"), self.reasons())

    def test_what_is_no_receipt(self) -> None:
        with self.assertRaisesRegex(MalformedError, "dequeued without a lease"):
            self.client.ack(self.queue.dequeue())
        with self.assertRaisesRegex(MalformedError, "is not attached to a client"):
            LeasedMessage(5, b"", 7, 1).ack()

    def test_a_reason_of_any_exception(self) -> None:
        class WorseError(Exception):
            def __str__(self) -> str:
                raise self

        for error, text in (
            (ValueError(), "ValueError"),
            (KeyError("x"), "KeyError: 'x'"),
            (ValueError("\ud800"), "ValueError: ?"),
            (WorseError(), "WorseError: (message unavailable)"),
        ):
            self.assertEqual(reason_of(error), text)


class LoopTest(ConsumerCase):
    """for message in queue.consume()"""

    consumer = consumer  # the module of its loops

    def test_with_auto_ack_the_next_turn_acknowledges(self) -> None:
        seen = []
        for message in self.queue.consume(prefetch=2, wait_s=0, auto_ack=True):
            seen.append((message.text, self.queue.describe().leased))
        self.assertEqual(seen, [("0", 1), ("1", 2), ("2", 1), ("3", 2), ("4", 1)])
        self.assertEqual(self.left(), "")

    def test_leaving_gives_back_without_a_reason(self) -> None:
        def leave_by_return() -> None:
            for _ in self.queue.consume():
                return

        for message in self.queue.consume(auto_ack=True):
            if message.text == "2":
                break
        self.assertEqual(self.left(), "234")
        leave_by_return()
        with self.assertRaises(ZeroDivisionError):
            for _ in self.queue.consume():
                _ = 1 / 0
        self.assertEqual(self.left(), "234")
        self.assertEqual(self.reasons(), [("2", "")] * 3, "3 and 4 were not taken along")

    def test_what_is_settled_in_the_loop_is_left_alone(self) -> None:
        for message in self.queue.consume(wait_s=0):
            if message.text in "13":
                self.client.execute(
                    [{"ack": message}, {"enqueue": "odd", "messages": [message.data]}]
                )
            elif message.text == "2":
                message.nack(delay_s=60)
            else:
                self.client.ack(message.receipt)
        self.assertEqual((self.left(), self.queue.describe().delayed), ("", 1))
        self.assertEqual(self.client.queue("odd").size().messages, 2)

    def test_stop_ends_a_wait_at_once(self) -> None:
        loop = self.client.queue("empty").consume()

        def stop() -> None:
            self.until(self.cluster.waits)
            loop.stop()

        thread = threading.Thread(target=stop)
        thread.start()
        self.assertEqual(list(loop), [])
        thread.join()
        self.until(lambda: not self.cluster.waits())  # the node knows, too
        self.assertEqual(list(loop), [])
        self.assertEqual(self.queue.size().messages, 5, "the client can be used")

    @unittest.skipUnless(hasattr(signal, "setitimer"), "this system has no timers")
    def test_stop_from_a_signal_handler(self) -> None:
        loop = self.client.queue("empty").consume()
        self.addCleanup(signal.signal, signal.SIGALRM, signal.getsignal(signal.SIGALRM))
        signal.signal(signal.SIGALRM, lambda *_: loop.stop())
        signal.setitimer(signal.ITIMER_REAL, 0.05)
        self.assertEqual(list(loop), [])

    def test_stop_lets_the_message_of_now_end(self) -> None:
        loop = self.queue.consume(auto_ack=True)
        for _ in loop:
            loop.stop()
        self.assertEqual(self.left(), "1234")

    def test_a_message_that_comes_with_the_end_goes_back(self) -> None:
        stop = stopping.Stop()
        self.node.script += [fakenode.LATE]
        stop.ask = lambda: setattr(stop, "asked", True)  # nobody wakes
        loop = consumer.Consumer(self.client, b"late", 60, 1, None, None, stop)
        thread = threading.Thread(target=lambda: self.assertEqual(list(loop), []))
        thread.start()
        self.until(self.cluster.waits)
        stop.ask()
        self.client.queue("late").enqueue("x")
        thread.join()
        self.assertEqual(self.client.queue("late").leases()[1], [])
        self.assertEqual(self.client.queue("late").size().messages, 1)

    @mock.patch.object(consuming, "EXTENDS", 1_000)
    def test_leases_are_extended_meanwhile(self) -> None:
        now = ClusterTime(self.cluster)
        for message in self.queue.consume(lease_s=10, prefetch=2, auto_ack=True):
            self.assertEqual(message.deliveries, 1)
            if message.text == "1":
                now.let_pass_with(Operation.EXTEND, 8)
                self.assertEqual([m.text for m in self.queue.peek(5)], ["3", "4"])
            if message.text == "2":
                break

    @mock.patch.object(consuming, "EXTENDS", 1_000)
    def test_a_lost_lease_is_told(self) -> None:
        with self.assertLogs("raftnet", logging.WARNING) as told:
            for message in self.queue.consume(lease_s=10, prefetch=2, auto_ack=True):
                if message.text == "0":
                    continue
                if message.deliveries == 1:
                    with Client([self.node.address]) as other:
                        other.nack([lease[:2] for lease in self.queue.leases()[1]], 0)
                    self.until(lambda message=message: message.lost)
                else:
                    self.assertEqual(
                        (message.text, message.deliveries),
                        ("1", 2),
                        "2 is not begun under a lease that has ended",
                    )
                    break
            self.until(lambda: told.output)
        self.assertIn("expired before the job finished", told.output[0])

    def test_no_answer_counts_at_the_beginning_only(self) -> None:
        self.client.timeout_s = 0.1
        refusals = [Refuse(ErrorCode.NOT_READY)] * 1_000
        self.node.script += refusals
        with self.assertRaises(NoAnswerError):
            next(iter(self.queue.consume()))
        self.node.script.clear()
        self.client.timeout_s = 10
        told = []

        def warn(text: str) -> None:
            told.append(text)
            self.node.script.clear()

        with mock.patch.object(self.consumer, "warn", warn):
            for message in self.queue.consume(wait_s=0, auto_ack=True):
                if message.text == "1":
                    self.node.script += refusals
                    self.client.timeout_s = 0.1
        self.assertRegex(told[0], r"^cluster unavailable \(.*: NOT_READY: .*\); retrying$")
        self.assertEqual(self.left(), "")

    @unittest.skipUnless(hasattr(os, "fork"), "this system has no fork")
    def test_a_child_leaves_the_parents_messages_alone(self) -> None:
        messages = iter(self.queue.consume())
        next(messages)
        with warnings.catch_warnings(action="ignore"):  # Python warns of a fork beside threads
            pid = os.fork()
        if not pid:
            try:
                messages.close()  # as a child that leaves the loop
            finally:
                os._exit(0)
        os.waitpid(pid, 0)
        self.assertEqual(self.queue.describe().leased, 1)
        messages.close()
        self.assertEqual(self.left(), "01234")

    def test_wrong_arguments_are_told_at_once(self) -> None:
        for wrong in (
            {"lease_s": 0},
            {"lease_s": 50_000},
            {"prefetch": 0},
            {"prefetch": 10_001},
            {"wait_s": -1},
            {"consumer": 5},
        ):
            with self.subTest(wrong), self.assertRaises(MalformedError):
                self.queue.consume(**wrong)


class PayloadsTest(ConsumerCase):
    """Text, bytes, JSON; keys; where the servers are known from."""

    def test_json_there_and_back(self) -> None:
        value = {"to": "ada ß", "n": [1, 2.5, None, True]}
        queue = self.client.queue("json")
        queue.enqueue(json=value)
        queue.enqueue_batch(json=[value, None])
        self.client.execute([{"enqueue": "json", "json": [value]}, {"put": "a", "json": [1]}])
        self.client.kv_put("b", json=value)
        self.assertEqual(
            [message.json() for message in queue.dequeue_many(9)], [value, value, None, value]
        )
        self.assertEqual(
            (self.client.kv_get("a").json(), self.client.kv_get("b").json()), ([1], value)
        )

    def test_what_is_no_json(self) -> None:
        self.client.queue("bad").enqueue("{")
        with self.assertRaisesRegex(MalformedError, r"message \d+ is not valid JSON"):
            self.client.queue("bad").dequeue().json()
        for wrong in ({"json": {1, 2}}, {"json": float("nan")}, {"message": "x", "json": 1}, {}):
            with self.subTest(wrong), self.assertRaises(MalformedError):
                self.queue.enqueue(**wrong)
        with self.assertRaisesRegex(MalformedError, "json= for lists, dicts"):
            self.queue.enqueue({"a": 1})

    def test_conditions_are_dicts(self) -> None:
        version = self.client.kv_put("k", "1", condition={"absent": True})
        self.client.kv_put("k", "2", condition={"kv": "k", "version": version})
        self.assertGreater(self.client.kv_cas("k", "2", "3"), version)
        self.client.kv_cas("new", None, "1")
        with self.assertRaises(MalformedError):
            self.client.kv_put("k", "2", condition={"kv": "other", "absent": True})
        self.assertIsNotNone(self.client.kv_delete("k", {"equals": "3"}))

    def test_servers_of_the_environment(self) -> None:
        with (
            mock.patch.dict(os.environ, RAFTNET_SERVERS=f'"{self.node.address}"'),
            Client() as client,
        ):
            self.assertEqual(client.queue("jobs").size().messages, 5)
        with (
            mock.patch.dict(os.environ, RAFTNET_SERVERS="nonsense"),
            self.assertRaisesRegex(MalformedError, "^RAFTNET_SERVERS: "),
        ):
            Client()


if __name__ == "__main__":
    unittest.main()
