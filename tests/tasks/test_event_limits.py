"""An event that a workflow could not read is refused when it is sent."""

import asyncio
import json
import unittest
from decimal import Decimal

from raftnet.client import AsyncClient, MalformedError
from raftnet.client.calls.workflows import send_event
from raftnet.tasks import App, TaskError, receive
from raftnet.wire.reservedkeys import JobKeys
from tests.support.fakenode import FakeCluster

TOO_DEEP = "the event is nested more than 100 levels deep: flatten it"


def nested(levels, value=1):
    for level in range(levels):
        value = [value] if level % 2 else {"a": value}
    return value


def text(value):
    return json.dumps(value).encode()


class Bytes(bytes):
    pass


UNREADABLE = (
    (nested(101), TOO_DEEP),
    (text(nested(101)), TOO_DEEP),
    (Bytes(text(nested(101))), TOO_DEEP),
    (json.dumps(nested(101)).encode("utf-16"), TOO_DEEP),
    (b"[" * 500_000 + b"]" * 500_000, TOO_DEEP),
    ({"value": nested(101), "raftnet_notes": {}}, TOO_DEEP),
    ({"value": 1, "raftnet_notes": nested(101)}, TOO_DEEP),
    ({"value": nested(100), "other": 1}, TOO_DEEP),
    ("\ud800", r"lone surrogate '\\ud800'"),
    (b'{"\\udcff": 1}', r"lone surrogate '\\udcff'"),
    (b"[NaN]", "a float that JSON cannot hold"),
    (b"1e999", "a float that JSON cannot hold"),
    (b"{", "the event is not valid JSON"),
)


class EventLimitsTest(unittest.TestCase):
    def start(self, typed=True):
        """Return the job of a workflow that waits for an event, and adds it to `self.seen`."""
        app = App("shop", typed=typed)
        self.seen = []

        @app.task
        def order() -> None:
            self.seen.append(receive("paid"))

        self.cluster = self.enterContext(app.testing())
        self.client = self.cluster.client
        job = order.enqueue()
        self.cluster.run()
        return job

    def assert_arrives(self, value):
        self.cluster.run()
        self.assertEqual(self.seen, [value])

    def test_the_workflow_still_gets_a_good_event(self):
        job_id = self.start().id
        job = self.client.queue("shop").job(job_id)
        for number, (value, reason) in enumerate(UNREADABLE):
            with self.subTest(number), self.assertRaisesRegex(MalformedError, reason):
                job.send("paid", value)
        self.assertTrue(job.send("paid", nested(100, "[😀")))
        self.assert_arrives(nested(100, "[😀"))

    def test_the_asyncio_client_sends_nothing(self):
        cluster = FakeCluster()
        self.addCleanup(cluster.close)

        async def send_all():
            async with AsyncClient([cluster.node().address]) as client:
                for value, reason in UNREADABLE:
                    with self.assertRaisesRegex(MalformedError, reason):
                        await client.queue("shop").job(1).send("paid", value)

        asyncio.run(send_all())
        self.assertEqual(cluster.bodies, [])

    def test_an_envelope_is_no_level(self):
        value = {"value": nested(99), "raftnet_notes": 1}  # an app wraps it in a real envelope
        self.assertTrue(self.start().send("paid", value))
        self.assert_arrives(value)

    def test_a_tag_is_a_level(self):
        job = self.start(typed=False)
        with self.assertRaisesRegex(MalformedError, TOO_DEEP):
            job.send("paid", nested(100, Decimal(1)))
        self.assertTrue(job.send("paid", nested(99, Decimal(1))))
        self.assert_arrives(nested(99, Decimal(1)))

    def test_a_stored_unreadable_event_can_be_replaced_after_a_redrive(self):
        job = self.start()
        for data in (text(nested(150)), b"[" * 100_000 + b"]" * 100_000, b'"\\ud800"'):
            unchecked = send_event(self.client._caller, JobKeys("shop", job.id), "paid", data, "n")
            self.assertTrue(self.client._perform(unchecked))
            with self.assertRaisesRegex(TaskError, "the event 'paid'"):
                self.cluster.run()
            self.client.queue("shop.dead").redrive()
        self.assertTrue(job.send("paid", True))
        self.assert_arrives(True)
