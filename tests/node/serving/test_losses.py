"""The note about a queue that keeps losing messages, whatever the cause."""

import unittest

from raftnet.report import why
from raftnet.wire import commands, queuecommands
from tests.machine.driver import A
from tests.node.serving.test_queuenotes import DAY, HOUR, MINUTE, NotesCase

SECOND = 1_000
EVENTS = b"celeryev.0b0e8a52-7a5c-4f0e-9d53-5f0c9a1e77aa"


class LossesCase(NotesCase):
    def lose(self, count, apart_ms=20 * SECOND, queue=b"q", **how):
        """Let messages expire one after the other. The queue is empty in between."""
        for _ in range(count):
            self.put(b"tick", queue=queue, ttl_ms=SECOND, **how)
            self.wait(SECOND)
            self.wait(apart_ms - SECOND)

    def headline(self):
        first = self.shown()[0]
        return first["level"], first["headline"]

    def assert_green(self):
        self.assertEqual(self.headline(), ("well", "All is well."))

    def assert_losing(self, advice):
        self.assertEqual(self.headline(), ("soon", "Queue q is losing messages."))
        self.assertIn(advice, self.shown()[0]["steps"][1][0])


class LosingTest(LossesCase):
    def test_a_queue_without_a_consumer(self):
        self.wait(HOUR)
        self.lose(3)
        self.assert_green()
        self.lose(1)
        self.assert_losing("It has no consumer.")
        note, well = why.explain(self.look())
        self.assertEqual(
            note.line,
            (
                "the queue q is losing messages: 4 messages expired in the last 1 min 19 s, and "
                "none was acknowledged. It has no consumer. Start one, or stop sending to this "
                "queue"
            ),
        )
        self.assertTrue(well.line.startswith("the cluster itself is healthy"))
        self.assertFalse(note.wrong or well.wrong, "the exit status of `why` stays 0")

    def test_a_paused_queue(self):
        self.configure(paused=1)
        self.ask(A, 1, commands.encode_dequeue(b"q", 1, HOUR))
        self.assert_green()
        self.lose(4)
        self.assert_losing("It is paused.")
        self.configure(paused=0)
        self.assert_green()

    def test_a_consumer_that_hangs(self):
        self.put(b"job")
        self.lease(lease_ms=HOUR)
        self.lose(10, MINUTE)
        self.assert_green()
        self.lose(1, MINUTE)
        self.assert_losing("jobs hang or fail")

    def test_a_consumer_that_always_fails(self):
        self.configure(expired=queuecommands.Expired.DROP)
        for _ in range(12):
            self.put(b"job", ttl_ms=30 * SECOND)
            self.nack(self.lease()[0], delay_ms=40 * SECOND)
            self.wait(MINUTE)
        self.assert_losing("jobs hang or fail")

    def test_a_daily_message(self):
        self.wait(HOUR)
        self.lose(3, DAY)
        self.assert_losing("It has no consumer.")
        self.wait(2 * HOUR)
        self.assert_green()

    def test_several_queues_share_one_finding(self):
        self.wait(HOUR)
        for _ in range(4):
            self.put(b"1", b"2", queue=b"worse", ttl_ms=SECOND)
            self.lose(1)
        first = self.shown()[0]
        self.assertEqual(first["headline"], "Queue worse and 1 other are losing messages.")
        self.assertEqual([each["fact"] for each in first["queues"]], ["8 expired", "4 expired"])


class EndTest(LossesCase):
    def setUp(self):
        super().setUp()
        self.wait(HOUR)
        self.lose(4)
        self.assert_losing("")

    def test_an_acknowledgement(self):
        self.put(b"job")
        self.ack(*self.lease())
        self.wait(2 * MINUTE)
        self.lose(1)
        self.assert_green()

    def test_a_consumer_that_starts(self):
        self.ask(A, 1, commands.encode_dequeue(b"q", 1, HOUR))
        self.assert_green()

    def test_no_more_expiries(self):
        self.wait(4 * MINUTE)
        self.assert_losing("")
        self.wait(MINUTE)
        self.assert_green()

    def test_deleting_the_queue(self):
        self.one(queuecommands.encode_delete_queue(b"q"))
        self.assert_green()


class NormalExpiryTest(LossesCase):
    def setUp(self):
        super().setUp()
        self.wait(HOUR)

    def test_stale_messages_beside_a_working_consumer(self):
        for _ in range(5):
            self.put(b"job")
            (running,) = self.lease(lease_ms=HOUR)
            self.lose(9, MINUTE)
            self.assert_green()
            self.ack(running)

    def test_one_batch_that_expires(self):
        self.put(*[b"x"] * 100, ttl_ms=SECOND)
        self.wait(2 * MINUTE)
        self.assert_green()

    def test_the_events_of_celery(self):
        self.lose(20, queue=EVENTS)
        self.assert_green()

    def test_dead_letters_with_a_retention_period(self):
        self.configure(b"q.dead", ttl_ms=SECOND)
        for _ in range(20):
            self.bury()
            self.wait(MINUTE)
        self.assertEqual(self.described(b"q.dead").ready, 0)
        self.assert_green()


if __name__ == "__main__":
    unittest.main()
