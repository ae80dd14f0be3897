"""Retries of ReceiveMessage, and answers that do not arrive."""

import asyncio
import json
from unittest import mock

from raftnet.client.aio import cancelled
from raftnet.client.core.clocks import clock
from raftnet.errors import ErrorCode
from raftnet.web.sqs import receiving, repeats
from tests.support.fakenode import Refuse
from tests.web.sqs.asking import Refusal, url_of
from tests.web.sqs.messaging import FIFO, MessageCase


class RepeatsTest(MessageCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(cancelled, "PARK_S", 0.0))

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.repeats = self.dispatcher._repeats

    async def asyncTearDown(self):
        """Check that every attempt has ended, and that a timer will forget every kept answer."""
        self.assertEqual(self.repeats._running, {})
        if self.repeats._kept:
            self.assertFalse(self.repeats._sweep_timer.cancelled())
        with self.later(receiving.ATTEMPT_S):
            self.repeats._sweep()
        self.assertEqual((self.repeats._kept, self.repeats._bytes), ({}, 0))

    def later(self, seconds):
        """Return a context in which the kept answers are so much older."""
        return mock.patch.object(repeats, "clock", return_value=clock() + seconds)

    async def fill(self, *bodies):
        await self.client.queue("q").enqueue_batch(list(bodies))

    async def unconfirmed(self):
        """Return the Response to an attempt, of which it is not yet known whether it arrives."""
        body = json.dumps({"QueueUrl": url_of("q")}).encode()
        return await self.respond("ReceiveMessage", body, "i")

    async def two_waiting_attempts(self):
        tasks = [
            asyncio.create_task(
                self.receive("q", invocation="i", WaitTimeSeconds=20, arrives=arrives)
            )
            for arrives in (False, True)
        ]
        await self.until(
            lambda: (
                self.cluster.waits()
                and [receive.attempts for receive in self.repeats._running.values()] == [2]
            )
        )
        self.assertEqual(len(self.cluster.waits()), 1)
        return tasks

    async def test_a_retry_gets_the_same_messages_and_restarts_their_timeout(self):
        await self.fill("a", "b", "c")
        first = await self.receive("q", invocation="i", MaxNumberOfMessages=2)
        for _ in range(2):
            self.let_pass(29)
            self.assertEqual(await self.receive("q", invocation="i", MaxNumberOfMessages=2), first)
        self.assertEqual(await self.counts(), (1, 2, 0))

    async def test_other_calls_and_queues_share_nothing(self):
        await self.fill(*"abcdef")
        await self.client.queue("r").enqueue("r")
        for queue, fields, body in (
            ("q", {"invocation": "i"}, "a"),
            ("r", {"invocation": "i"}, "r"),
            ("q", {"invocation": "j"}, "b"),
            ("q", {}, "c"),
            ("q", {}, "d"),
            ("q", {"ReceiveRequestAttemptId": "k"}, "e"),  # only for FIFO queues
            ("q", {"ReceiveRequestAttemptId": "k"}, "f"),
        ):
            self.assertEqual((await self.receive(queue, **fields))[0]["Body"], body)

    async def test_a_retry_gets_only_messages_that_are_still_in_flight(self):
        self.assertEqual(await self.bodies(invocation="i"), [])
        self.assertEqual(self.repeats._kept, {})
        await self.fill("a", "b")
        first, second = await self.receive("q", invocation="i", MaxNumberOfMessages=10)
        await self.delete(first)
        self.assertEqual(await self.receive("q", invocation="i", MaxNumberOfMessages=10), [second])
        self.let_pass(30)
        self.assertEqual(await self.bodies(), ["b"])
        await self.fill("c")
        self.assertEqual(await self.bodies(invocation="i"), ["c"])

    async def test_an_attempt_id_replaces_the_invocation_id(self):
        await self.create(FIFO)
        for body in "abc":
            await self.send_fifo(body, body)
        fields = {"ReceiveRequestAttemptId": "k", "AttributeNames": ["All"]}
        first = await self.receive(FIFO, invocation="i", MaxNumberOfMessages=2, **fields)
        with mock.patch.object(receiving, "time", mock.Mock(time=lambda: 2e9)):
            self.assertEqual(
                await self.receive(FIFO, invocation="j", MaxNumberOfMessages=2, **fields), first
            )
        self.assertEqual(await self.receive(FIFO, **fields), first[:1])
        self.assertEqual(
            await self.bodies(FIFO, invocation="i", ReceiveRequestAttemptId="l"), ["c"]
        )
        await self.refused(
            "InvalidParameterValue", "ReceiveMessage", FIFO, ReceiveRequestAttemptId="a b"
        )

    async def test_an_answer_that_does_not_arrive_uses_no_delivery(self):
        await self.fill("a", "b")
        for invocation in ("", "i", "i"):
            self.assertEqual(await self.bodies(invocation=invocation, arrives=False), ["a", "b"])
            self.assertEqual((await self.counts(), self.repeats._kept), ((2, 0, 0), {}))
        (message,) = await self.receive("q", AttributeNames=["ApproximateReceiveCount"])
        self.assertEqual(
            (message["Body"], message["Attributes"]), ("a", {"ApproximateReceiveCount": "1"})
        )

    async def test_messages_return_only_if_no_attempts_answer_arrives(self):
        await self.fill("a")
        for arrivals, counts in (
            ((False, False), (1, 0, 0)),
            ((True, False), (0, 1, 0)),
            ((False, True), (0, 1, 0)),
        ):
            first, second = await self.unconfirmed(), await self.unconfirmed()
            self.assertEqual(first.body, second.body)
            await first.told(arrivals[0])
            self.assertEqual(await self.counts(), (0, 1, 0))
            await second.told(arrivals[1])
            self.assertEqual(await self.counts(), counts)
            self.let_pass(30)

    async def test_an_earlier_answer_does_not_confirm_a_new_lease(self):
        await self.fill("a")
        for is_confirmed_late in (False, True):
            first = await self.unconfirmed()
            if not is_confirmed_late:
                await first.told(True)
            self.let_pass(30)
            second = await self.unconfirmed()
            if is_confirmed_late:
                await first.told(True)
            await second.told(False)
            self.assertEqual(await self.counts(), (1, 0, 0))

    async def test_a_retry_joins_an_attempt_that_still_waits(self):
        first, second = await self.two_waiting_attempts()
        await self.fill("a", "b")
        self.assertEqual(await first, await second)
        self.assertEqual(await self.counts(), (1, 1, 0))

    async def test_either_of_two_waiting_attempts_can_be_cancelled(self):
        for order in (list, reversed):
            gone, remaining = order(await self.two_waiting_attempts())
            gone.cancel()
            await asyncio.wait([gone])
            await self.fill("a")
            self.assertEqual([message["Body"] for message in await remaining], ["a"])
            await self.until(lambda: not self.cluster.waits())
            await self.client.queue("q").purge(leased=True)

    async def test_a_failed_attempt_keeps_the_earlier_answer(self):
        await self.fill("a", "b")
        first = await self.receive("q", invocation="i")
        for invocation in "ij":
            self.node.script.append(Refuse(ErrorCode.BAD_REQUEST))
            with self.assertRaises(Refusal):
                await self.receive("q", invocation=invocation)
        self.assertEqual(await self.receive("q", invocation="i"), first)

    async def test_a_fault_after_the_lease_returns_the_messages(self):
        await self.fill("a")
        with (
            mock.patch.object(receiving, "unwrap", side_effect=KeyError),
            self.assertRaises(KeyError),
        ):
            await self.receive("q", invocation="i")
        self.assertEqual(await self.counts(), (1, 0, 0))

    async def test_answers_are_kept_for_a_minute_or_for_five(self):
        await self.create(FIFO)
        for body in "abcd":
            await self.send_fifo(body, body)
        calls = {60: {"invocation": "i"}, 300: {"ReceiveRequestAttemptId": "k"}}
        for keep_s, fields in calls.items():
            with self.later(0):
                (first,) = await self.receive(FIFO, **fields)
            with self.later(keep_s - 10):
                self.assertEqual(await self.receive(FIFO, **fields), [first])
            with self.later(2 * keep_s):  # the retry has renewed the time
                (second,) = await self.receive(FIFO, **fields)
            self.assertNotEqual(first["Body"], second["Body"])
            self.repeats._forget(next(iter(self.repeats._kept)))

    async def test_a_timer_frees_only_expired_answers_and_then_stops(self):
        await self.create(FIFO)
        for body in "ab":
            await self.send_fifo(body, body)
        self.enterContext(mock.patch.object(repeats, "_SWEEP_S", 0.001))
        await self.receive(FIFO, ReceiveRequestAttemptId="k")
        await self.receive(FIFO, invocation="i")
        with self.later(60):
            await self.until(lambda: len(self.repeats._kept) < 2)
        self.assertEqual([key[2] for key in self.repeats._kept], ["k"])
        with self.later(300):
            await self.until(lambda: not self.repeats._kept)
        self.assertIsNone(self.repeats._sweep_timer)

    async def test_the_oldest_answers_are_forgotten_above_the_limit_of_bytes(self):
        self.enterContext(mock.patch.object(repeats, "BYTES_MAX", 25_000))
        await self.fill(*[letter * 10_000 for letter in "abcd"], "e" * 25_000, "f")
        for invocation, letter in zip("ijkkjill", "abccbdef", strict=True):
            (message,) = await self.receive("q", invocation=invocation)
            self.assertEqual(message["Body"][0], letter)
            self.assertLessEqual(self.repeats._bytes, 25_000)
