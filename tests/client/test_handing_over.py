"""Loops that hand their messages to other threads or tasks: open blocks, and auto_ack=False."""

import asyncio
import contextlib
import gc
import pickle
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import Client, MalformedError, NoAnswerError
from raftnet.client.calls import consuming
from raftnet.errors import ErrorCode
from raftnet.wire.operations import Operation
from tests.client import asyncface, test_consuming
from tests.client.clustertime import ClusterTime
from tests.client.test_async_client import LIMIT_S, AsyncCase
from tests.support.fakenode import Refuse

tearDownModule = asyncface.end_loop
FIX = r"after its consume\(\) loop had acknowledged it.*use consume\(auto_ack=False\)"
extending_often = mock.patch.object(consuming, "EXTENDS", 1_000)


def fail(message):
    with contextlib.suppress(ValueError), message:
        raise ValueError("no route")


class HandingOverCase(test_consuming.ConsumerCase):
    def setUp(self):
        super().setUp()
        self.now = ClusterTime(self.cluster)
        self.queue.configure(delivery_limit=1)  # a failed message is a dead letter at once

    def dead(self):
        return "".join(sorted(message.text for message in self.client.queue("jobs.dead").peek(10)))

    def leased(self):
        return self.queue.describe().leased

    def without_an_answer(self, call):
        self.client.timeout_s = 0.05
        self.node.script += [Refuse(ErrorCode.NOT_READY)] * 100_000
        with contextlib.suppress(NoAnswerError):
            call()
        self.node.script.clear()
        self.client.timeout_s = 10

    def assert_extended_no_more(self):
        """Step the cluster's time by less than a lease, so that any extension would keep it."""

        def has_ended():
            self.now.let_pass(0.05)
            self.client.kv_put("tick", "")
            return not self.leased()

        self.until(has_ended)


class DefaultTest(HandingOverCase):
    def test_an_open_block_alone_settles_its_message(self):
        with self.assertNoLogs("raftnet"):
            messages = [message.__enter__() for message in self.queue.consume(wait_s=0)]
            self.assertEqual(self.leased(), 5)
            for message in messages:
                error = ValueError() if message.text in "13" else None
                message.__exit__(type(error), error, None)
        self.assertEqual((self.left(), self.dead()), ("", "13"))

    @extending_often
    def test_an_open_block_keeps_its_lease_after_the_loop_is_left(self):
        for message in self.queue.consume(lease_s=10):
            if message.text == "1":
                message.__enter__()
                break
            message.ack()
        self.assertEqual((self.leased(), self.dead()), (1, ""), "2 was prefetched, and released")
        self.now.let_pass_with(Operation.EXTEND, 8)
        message.__exit__(None, None, None)
        self.assertEqual((message.lost, self.left(), self.dead()), (False, "234", ""))

    def skip(self, text, **options):
        """Move on from this message without settling it, and return it."""
        ways_out = "`with message:`.*auto_ack=False.*auto_ack=True"
        with self.assertRaisesRegex(MalformedError, f"stays in the queue 'jobs'.*{ways_out}"):
            for message in self.queue.consume(wait_s=0, **options):
                if message.text != text:
                    with message:
                        pass
        self.assertEqual(message.text, text)
        return message

    def test_moving_on_from_an_unsettled_message_is_an_error(self):
        message = self.skip("1")
        self.assertEqual((self.leased(), self.dead()), (1, ""), "2 was prefetched, and released")
        with self.assertNoLogs("raftnet"):
            fail(message)
        self.assertEqual((self.left(), self.dead()), ("234", "1"))

    def test_the_last_message_is_not_acknowledged_by_the_end_of_the_loop(self):
        self.assertEqual(self.skip("4").ack().name, "DONE")

    def test_stop_does_not_acknowledge(self):
        loop = self.queue.consume()
        with self.assertRaises(MalformedError):
            for _ in loop:
                loop.stop()
        self.assertEqual((self.leased(), self.queue.size().messages), (1, 4))

    @extending_often
    def test_a_skipped_message_comes_back_although_the_program_refers_to_it(self):
        message = self.skip("0", lease_s=2)
        self.assert_extended_no_more()
        self.assertEqual(self.dead(), message.text)

    @extending_often
    def test_a_block_that_is_entered_after_the_error_keeps_the_lease(self):
        with mock.patch.object(consuming.HeldLeases, "extensions", lambda _: []):
            message = self.skip("0", lease_s=10)
            message.__enter__()
        self.now.let_pass_with(Operation.EXTEND, 1, times=24)
        message.__exit__(None, None, None)
        self.assertEqual((message.lost, self.left(), self.dead()), (False, "1234", ""))

    def test_a_receipt_settles_its_message_in_any_thread(self):
        settles = iter(
            (
                self.client.ack,
                self.client.nack,
                self.client.reject,
                lambda receipt: self.client.execute([{"ack": receipt}]),
                lambda receipt: self.client.release(receipt, "1h"),
            )
        )
        with self.assertNoLogs("raftnet"), ThreadPoolExecutor(1) as thread:
            for message in self.queue.consume(wait_s=0):
                thread.submit(next(settles), message.receipt).result()
        self.assertEqual((self.left(), self.dead(), self.queue.describe().delayed), ("", "12", 1))

    def test_the_receipt_of_another_message_does_not_count(self):
        (other,) = self.queue.lease(60)
        with self.assertRaises(MalformedError):
            for _ in self.queue.consume(wait_s=0):
                self.client.ack(other.receipt)
        self.assertEqual((self.leased(), self.queue.size().messages), (1, 3))

    def test_an_unanswered_ack_is_repeated_unless_that_would_drop_its_result(self):
        for message in self.queue.consume(wait_s=0):
            if message.text == "0":
                self.without_an_answer(message.ack)
            elif message.text == "1":
                self.without_an_answer(lambda message=message: message.ack("the result"))
            else:
                message.ack()
        self.assertEqual((self.left(), self.dead()), ("", "1"))

    def test_a_message_that_the_loop_has_acknowledged_warns(self):
        entered, failed, nacked, acked, listed = self.queue.consume(wait_s=0, auto_ack=True)
        calls = {
            "1 entered its `with` block": entered.__enter__,
            "2 failed with 'ValueError: no route'": lambda: fail(failed),
            "3 was passed to `nack`": nacked.nack,
            "4 was passed to `ack`": acked.ack,
            "5 was passed to `nack`": lambda: self.client.nack([listed]),
        }
        for event, call in calls.items():
            with self.subTest(event), self.assertLogs("raftnet", "WARNING") as told:
                call()
                self.assertRegex(told.output[-1], f"message {event} {FIX}")

    def test_a_copy_for_another_process_warns_too(self):
        first, *_ = self.queue.consume(wait_s=0, auto_ack=True)
        with self.assertLogs("raftnet", "WARNING") as told:
            fail(pickle.loads(pickle.dumps(first)))
        self.assertRegex(told.output[-1], f"message 1 failed .* {FIX}")

    def test_a_message_that_the_program_has_settled_does_not_warn(self):
        with self.assertNoLogs("raftnet"):
            for message in self.queue.consume(wait_s=0):
                with message:
                    message.ack()
                fail(message)

    def test_a_failed_message_is_not_acknowledged_if_its_nack_got_no_answer(self):
        for message in self.queue.consume(lease_s=30, wait_s=0, auto_ack=True):
            if message.text == "0":
                self.without_an_answer(lambda message=message: fail(message))
            elif message.text == "1":
                self.without_an_answer(message.nack)
        self.assertEqual((self.left(), self.dead()), ("", "01"))


class WithoutAutoAckTest(HandingOverCase):
    def consume(self, **options):
        return self.queue.consume(auto_ack=False, **{"lease_s": 10, "wait_s": 0} | options)

    def test_the_program_settles_each_message(self):
        with self.assertNoLogs("raftnet"):
            messages = list(self.consume())
            self.assertEqual(self.leased(), 5)
            with ThreadPoolExecutor(2) as threads:
                list(threads.map(lambda m: fail(m) if m.text in "13" else m.ack(), messages))
        self.assertEqual((self.left(), self.dead()), ("", "13"))

    def test_the_loop_waits_while_prefetch_messages_are_unsettled(self):
        settles = (
            lambda message: message.ack(),
            lambda message: self.client.nack(message.receipt),
            lambda message: self.client.execute([{"ack": [message.receipt]}]),
        )
        loop, taken = self.consume(prefetch=2), []
        thread = threading.Thread(target=lambda: [taken.append(message) for message in loop])
        full = mock.patch.object(consuming, "Items", wraps=consuming.Items)
        with self.assertNoLogs("raftnet"), full as items:
            thread.start()
            self.addCleanup(thread.join)
            self.addCleanup(loop.stop)
            for place, settle in enumerate(settles):
                self.until(
                    lambda place=place: (
                        len(taken) >= place + 2 and items.call_args == mock.call([None])
                    )
                )
                self.assertEqual((len(taken), self.leased()), (place + 2, 2))
                settle(taken[place])
            self.until(lambda: len(taken) == 5)
            loop.stop()
            thread.join()
        self.assertEqual((self.leased(), self.dead()), (2, "1"))

    @extending_often
    @mock.patch("raftnet.client.calls.heldleases._RECEIPTS_MAX", 2)
    def test_leases_are_extended_until_they_are_settled(self):
        messages = list(self.consume())
        self.now.let_pass_with(Operation.EXTEND, 1, times=24)
        self.assertEqual({outcome.name for outcome in self.client.ack(messages)}, {"DONE"})

    def test_leaving_gives_back_only_what_the_program_has_not_seen(self):
        for message in self.consume():
            if message.text == "1":
                break
            message.ack()
        self.assertEqual((self.leased(), self.dead()), (1, ""))
        self.assertEqual(message.ack().name, "DONE")
        self.assertEqual(self.left(), "234")

    @extending_often
    def test_a_message_that_the_program_forgets_after_the_loop_is_retried(self):
        self.assertEqual(len(list(self.consume(lease_s=2))), 5)
        gc.collect()
        self.assert_extended_no_more()
        self.assertEqual(self.dead(), "01234")

    @extending_often
    def test_closing_the_client_ends_the_leases(self):
        with Client([self.node.address]) as client:
            messages = list(client.queue("jobs").consume(2, wait_s=0, auto_ack=False))
        self.assert_extended_no_more()
        self.assertEqual((len(messages), self.dead()), (5, "01234"))

    @extending_often
    def test_an_ack_without_an_answer_frees_its_place(self):
        seen = []
        for message in self.consume(prefetch=1):
            seen.append(message)
            if message.text == "0":
                self.without_an_answer(message.ack)
            else:
                message.ack()
        self.assertEqual((len(seen), self.leased()), (5, 1))

    def test_a_loop_that_waits_for_ever_says_why(self):
        loop, told = self.consume(lease_s=0.01, prefetch=2), []
        with mock.patch(
            "logging.Logger.warning", lambda _, __, text: (told.append(text), loop.stop())
        ):
            self.assertEqual(len(list(loop)), 2)
        self.assertRegex(told[0], r"2 messages \(the prefetch limit\) are unacknowledged: call ack")

    def test_auto_ack_is_a_flag(self):
        with self.assertRaisesRegex(MalformedError, "auto_ack must be True or False"):
            self.queue.consume(auto_ack="false")


class OnAsyncClient(asyncface.OnAsyncClient):
    module = sys.modules[__name__]

    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(mock.patch.object(test_consuming, "Client", asyncface.faced_client))
        super().setUpClass()


class AsyncDefaultTest(OnAsyncClient, DefaultTest):
    test_a_copy_for_another_process_warns_too = None  # the face cannot be pickled


class AsyncWithoutAutoAckTest(OnAsyncClient, WithoutAutoAckTest):
    pass


class TasksTest(AsyncCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.queue.configure(delivery_limit=1)
        await self.queue.enqueue_batch(list("01234"))

    async def test_a_task_that_begins_with_the_block_settles_its_message_by_default(self):
        may_end = asyncio.Event()

        async def handle(message):
            with contextlib.suppress(ValueError):
                async with message:
                    await may_end.wait()
                    if message.text in "13":
                        raise ValueError

        with self.assertNoLogs("raftnet"):
            tasks = [
                asyncio.create_task(handle(message))
                async for message in self.queue.consume(wait_s=0)
            ]
            self.assertEqual((await self.queue.describe()).leased, 5)
            may_end.set()
            await asyncio.gather(*tasks)
        dead = await self.client.queue("default.dead").peek(10)
        self.assertEqual(sorted(message.text for message in dead), ["1", "3"])
        await self.until(
            lambda: all(task.get_name() != "raftnet leases" for task in asyncio.all_tasks())
        )

    async def test_a_cancellation_between_two_messages_acknowledges_nothing(self):
        async def collect():
            async for _ in self.queue.consume():
                asyncio.current_task().cancel()

        await asyncio.wait([asyncio.create_task(collect())])
        await self.until(lambda: self.cluster.messages(b"default.dead") == [b"0"])

    async def test_a_time_limit_around_the_wait_keeps_the_count_of_unsettled_messages(self):
        messages = aiter(self.queue.consume(prefetch=2, auto_ack=False))
        first, _second = await anext(messages), await anext(messages)
        for _ in range(2):
            with self.assertRaises(TimeoutError):
                async with asyncio.timeout(0.02):
                    await anext(messages)
        await first.ack()
        async with asyncio.timeout(LIMIT_S):
            self.assertEqual((await anext(messages)).text, "2")


if __name__ == "__main__":
    unittest.main()
