"""The steps of an AsyncClient's dequeue, and what a cancellation leaves of its messages."""

import asyncio
import contextlib
import random
import unittest
from unittest import mock

from raftnet.client import AsyncClient, Message, NoAnswerError
from raftnet.client.aio import cancelled, dequeuing
from raftnet.client.calls.operation import OPERATION_AT
from raftnet.errors import ErrorCode
from raftnet.wire import requests
from raftnet.wire.operations import Operation
from tests.client.test_async_client import LIMIT_S, AsyncCase
from tests.support import fakenode
from tests.support.fakenode import Refuse
from tests.thorough import runs


async def one(queue, wait_s):
    message = await queue.dequeue(wait_s)
    return [message] if message else []


async def many(queue, wait_s):
    return await queue.dequeue_many(3, wait_s)


async def first_piece(queue, wait_s):
    return await anext(queue.dequeue_pieces(3, wait_s), [])


FORMS = (one, many, first_piece)


class DequeueCase(AsyncCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.other = self.new_client().queue()

    def arrive(self, text, **options):
        """Enqueue a message without running the event loop."""
        command = self.queue.enqueue_command([text], **options)
        self.cluster.apply(requests.encode_request(requests.NO_SESSION, 1, 0, [command]))

    def operations(self):
        """Return the operations that clients have sent since the last call."""
        at = requests.REQUEST_HEAD_BYTES + OPERATION_AT
        found = [Operation(body[at]) for body in self.cluster.bodies]
        self.cluster.bodies.clear()
        return found

    async def assert_untouched(self, message_id):
        """The job of group "ada" returns to the queue, as if nobody had asked for it."""
        (message,) = await self.other.lease(60, wait_s=LIMIT_S)
        self.assertEqual((message.id, message.group, message.deliveries), (message_id, "ada", 1))
        self.assertEqual(await self.other.job(message_id).state(), "pending")
        await message.ack()


class StepsTest(DequeueCase):
    async def test_one_that_finds_a_message_is_one_write(self):
        for take in FORMS:
            for wait_s in (0, 20):
                message_id = await self.other.enqueue("a")
                self.operations()
                self.assertEqual(await take(self.queue, wait_s), [Message(message_id, b"a")])
                self.assertEqual(self.operations(), [Operation.DEQUEUE])
                self.assertIsNotNone(self.client.resume_token)

    async def test_one_that_waits_has_removed_its_message_when_it_returns(self):
        for message_id, take in enumerate(FORMS, 1):
            self.operations()
            task = await self.waiting(take(self.queue, 120))
            self.arrive("a")
            self.assertEqual(await task, [Message(message_id, b"a")])
            self.assertEqual(
                self.operations(),
                [Operation.DEQUEUE, Operation.LEASE_WITH, Operation.ACK],
            )
            self.assertEqual(self.cluster.machine.executor.leases.by_delivery.size, 0)

    async def test_a_message_whose_lease_has_ended_is_not_returned_twice(self):
        self.enterContext(mock.patch.object(dequeuing, "LEASE_S", 0.01))
        task = await self.waiting(self.queue.dequeue(20))
        self.leader.script.append(fakenode.LATE)  # the ACK
        self.arrive("a")
        self.enterContext(mock.patch.object(dequeuing, "LEASE_S", 60))
        self.assertEqual((await task).text, "a")
        self.assertIn(Operation.DEQUEUE, self.operations()[3:], "the stale ACK has removed nothing")
        self.assertIsNone(await self.other.dequeue())

    async def test_a_wait_without_an_answer_has_dequeued_nothing(self):
        async with AsyncClient([self.leader.address], 0.1) as client:
            self.leader.script += [None, *[fakenode.SILENT_BEFORE] * 100]
            with self.assertRaisesRegex(NoAnswerError, "no message was dequeued") as caught:
                await client.queue().dequeue(0.2)
            self.leader.script.clear()
            error = caught.exception
            self.assertEqual((error.known, error.resume, client.resume_token), (True, None, None))

    async def test_an_ack_without_an_answer_loses_no_message(self):
        async with AsyncClient([self.leader.address], 0.1) as client:
            task = await self.waiting(client.queue().dequeue(20))
            self.leader.script += [fakenode.SILENT_AFTER] * 100
            self.arrive("a")
            with self.assertLogs("raftnet") as logged:
                self.assertEqual((await task).text, "a")
            self.leader.script.clear()
        self.assertIn("may be delivered again", logged.output[0])


class CancelledTest(DequeueCase):
    async def test_a_message_that_arrives_at_the_cancellation_stays_as_it_was(self):
        for message_id, take in enumerate(FORMS, 1):
            task = await self.waiting(take(self.queue, 20))
            self.arrive("a", group="ada", keep_s=60)
            await self.cancel(task)
            await self.assert_untouched(message_id)

    async def test_a_message_stays_as_it_was_if_the_client_is_closed(self):
        task = await self.waiting(self.queue.dequeue(20))
        answered = cancelled.AsyncLink._answered
        has_reply = asyncio.Event()

        async def close():  # after the lease's reply, and before the ACK
            await has_reply.wait()
            await self.client.close()

        def and_close(link, slot):
            has_reply.set()
            answered(link, slot)

        closing = asyncio.create_task(close())
        await asyncio.sleep(0)
        with mock.patch.object(cancelled.AsyncLink, "_answered", and_close):
            self.arrive("a", group="ada", keep_s=60)
            with self.assertRaisesRegex(NoAnswerError, "the client was closed"):
                await task
        await closing
        self.assertIsNone(self.client._links)
        await self.assert_untouched(1)

    async def test_a_message_stays_as_it_was_until_its_ack_is_executed(self):
        task = await self.waiting(self.queue.dequeue(20))
        self.leader.script.append(Refuse(ErrorCode.BUSY))  # the ACK
        retry_later = cancelled.AsyncLink._retry_later

        def and_cancel(link, *arguments):  # before the retry, which would be executed
            retry_later(link, *arguments)
            task.cancel()

        with mock.patch.object(cancelled.AsyncLink, "_retry_later", and_cancel):
            self.arrive("a", group="ada", keep_s=60)
            with self.assertRaises(asyncio.CancelledError):
                await task
        await self.assert_untouched(1)

    async def cancel_during_the_ack(self):
        task = await self.waiting(self.queue.dequeue(20))
        execute = self.cluster.execute
        loop = asyncio.get_running_loop()

        def cancel_and_execute(*arguments):
            loop.call_soon_threadsafe(task.cancel)
            return execute(*arguments)

        with mock.patch.object(self.cluster, "execute", cancel_and_execute):
            self.arrive("a")
            await asyncio.wait([task])
        self.assertTrue(task.cancelled())

    async def test_the_next_dequeue_gets_the_message_of_a_cancelled_ack(self):
        self.enterContext(mock.patch.object(cancelled, "PARK_S", LIMIT_S))
        await self.cancel_during_the_ack()
        self.assertEqual(await self.queue.dequeue(20), Message(1, b"a"))
        await self.client.close()
        self.assertEqual(self.left(), [])

    async def test_the_message_of_a_cancelled_ack_is_not_lost(self):
        await self.cancel_during_the_ack()
        await self.client.close()
        self.assertEqual((self.left(), self.told), (["a"], []))


class SeededTest(DequeueCase):
    """Consumers are cancelled at random points. Each message is received or queued, once."""

    async def consume(self, chance, queue, received):
        """Dequeue in one of the ways in which programs limit a wait."""
        take = chance.choice(FORMS)
        wait_s = chance.choice((0, 0.002, 20))

        async def receive():
            received.extend(message.text for message in await take(queue, wait_s))

        if chance.random() < 0.3:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(receive(), chance.choice((0.0002, 0.001, 0.01)))
            return
        task = asyncio.create_task(receive())
        for _ in range(chance.randrange(12)):
            await asyncio.sleep(chance.choice((0, 0, 0, 0.001)))
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task

    async def consume_all(self, chance, queue, received):
        for _ in range(20):
            await self.consume(chance, queue, received)
            await asyncio.sleep(chance.choice((0, 0, 0.003)))  # the last outlasts the parking

    async def produce(self, chance, texts):
        for text in texts:
            self.arrive(text, group=chance.choice((None, "ada", "bob")))
            await asyncio.sleep(chance.choice((0, 0.001, 0.005)))

    async def test_no_message_is_lost_or_repeated(self):
        self.enterContext(mock.patch.object(cancelled, "PARK_S", 0.002))
        texts = [str(number) for number in range(40)]
        for seed in range(runs(2, 10, longest=300)):
            with self.subTest(seed=seed):
                received = []
                chances = [random.Random(f"{seed} {number}") for number in range(4)]
                async with self.new_client() as client:
                    await asyncio.gather(
                        self.produce(chances.pop(), texts),
                        *[self.consume_all(chance, client.queue(), received) for chance in chances],
                    )
                left = [message.text for message in await self.other.dequeue_many(100)]
                self.assertEqual((sorted(received + left, key=int), self.told), (texts, []))


if __name__ == "__main__":
    unittest.main()
