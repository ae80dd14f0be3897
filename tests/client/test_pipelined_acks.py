"""The acknowledgements that a consume() loop sends without waiting for the replies."""

import asyncio
import contextlib
import os
import sys
import threading
import time
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import Client, NoAnswerError, Outcome, RefusedError
from raftnet.client.blocking import acks, runner
from raftnet.client.calls import consuming
from raftnet.client.core import session
from raftnet.errors import ErrorCode
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from tests.client import asyncface
from tests.client.test_async_client import LIMIT_S, AsyncCase
from tests.support import fakenode
from tests.support.fakenode import FakeCluster, Refuse

tearDownModule = asyncface.end_loop
TEXTS = "0123456789"  # leased in batches: 0, 12, 3456, 789
_NAMES = {Operation.ACK: "ack", Operation.LEASE: "lease", Operation.LEASE_WITH: "lease"}


def sent(cluster):
    """Return the requests with acknowledgements or leases, such as "ack+lease", without retries."""
    found = [
        "+".join(
            _NAMES.get(command[0], "")
            for command in commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
        )
        for body in dict.fromkeys(cluster.bodies)
    ]
    return [each for each in found if each]


def leased(cluster):
    """Return the number of leases, without a call of the client, which would wait for its acks."""
    with cluster.lock:
        return len(cluster.machine.executor.leases.by_delivery)


def plain(message):
    pass


def in_block(message):
    with message:
        pass


def auto_ack_for(job):
    """Return the `auto_ack` that a loop with this job needs. A block works with the default."""
    return True if job is plain else None


class Gate:
    """Keeps a node from reading requests, which stay in its sockets."""

    def __init__(self, test, node):
        self._is_open = threading.Event()
        self._is_open.set()
        self.close, self.open = self._is_open.clear, self._is_open.set
        handle = fakenode._Connection._handle

        def held(connection, kind, *frame):
            if connection.node is node and kind == Kind.REQUEST:
                self._is_open.wait(LIMIT_S)
            return handle(connection, kind, *frame)

        test.enterContext(mock.patch.object(fakenode._Connection, "_handle", held))
        test.addCleanup(self.open)


class PipelineCase(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node, self.other = self.cluster.node(), self.cluster.node()
        self.client = Client([self.node.address, self.other.address], timeout_s=10)
        self.addCleanup(self.client.close)
        self.gate = Gate(self, self.node)
        self.enterContext(mock.patch.object(consuming, "QUICK_S", LIMIT_S))
        self.enterContext(mock.patch.object(acks, "WATCH_S", 2 * LIMIT_S))
        self.queue = self.client.queue()
        self.queue.enqueue_batch(list(TEXTS))

    def until(self, condition):
        deadline = time.monotonic() + LIMIT_S
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.002)

    def assert_left(self, texts):
        self.assertEqual(
            (self.queue.describe().leased, b"".join(self.cluster.messages()).decode()), (0, texts)
        )

    def make_stale(self, message):
        self.cluster.apply(
            requests.encode_request(
                requests.NO_SESSION,
                1,
                0,
                [queuecommands.encode_nack([(message.id, message.delivery)], 60_000)],
            )
        )

    def at(self, text, job=plain, **options):
        """Return a loop that has just yielded this message."""
        messages = iter(
            self.queue.consume(**{"wait_s": 0, "auto_ack": auto_ack_for(job)} | options)
        )
        self.addCleanup(messages.close)
        while (message := next(messages)).text != text:
            job(message)
        return messages, message


class PipelineTest(PipelineCase):
    def test_the_last_ack_of_a_batch_travels_with_the_next_lease(self):
        self.assertEqual(
            "".join(each.text for each in self.queue.consume(wait_s=0, auto_ack=True)), TEXTS
        )
        self.assertEqual(
            " ".join(sent(self.cluster)),
            "lease ack+lease ack ack+lease ack ack ack ack+lease ack ack ack+lease",
        )
        self.assert_left("")

    def test_an_ack_is_sent_at_once_and_not_waited_for(self):
        for job in plain, in_block:
            with self.subTest(job.__name__):
                messages, message = self.at("3", job)
                self.gate.close()
                for _ in "456":
                    job(message)
                    previous, message = message, next(messages)
                self.assertEqual((previous.settled, leased(self.cluster)), (True, 4))
                self.gate.open()
                self.until(lambda: leased(self.cluster) == 1)  # without the loop's help
                for text in "789":
                    job(message)
                    message = next(messages)
                    self.assertEqual(message.text, text)
                job(message)
                self.assertEqual(list(messages), [])
                self.queue.enqueue_batch(list(TEXTS))

    def test_the_end_of_a_block_sends_the_ack_before_the_next_turn(self):
        _, message = self.at("6")
        in_block(message)
        self.until(lambda: not leased(self.cluster))
        self.assertEqual(len(self.cluster.messages()), 3, "the program may still leave the loop")

    def test_which_acks_are_waited_for(self):
        def assert_block_waits(message):
            self.node.script += [fakenode.LATE] * 2
            self.make_stale(message)
            in_block(message)
            self.assertTrue(message.lost)

        with self.subTest("explicit"):
            _, message = self.at("0")
            self.make_stale(message)
            self.assertEqual(message.ack(), Outcome.STALE)
        with self.subTest("a slow job"), mock.patch.object(consuming, "QUICK_S", 0):
            assert_block_waits(self.at("1")[1])
        with self.subTest("an old lease"), mock.patch.object(consuming, "EXTENDS", 1_000):
            _, message = self.at("2", lease_s=20)
            time.sleep(0.03)
            assert_block_waits(message)
        with self.subTest("another thread"), ThreadPoolExecutor(1) as thread:
            thread.submit(assert_block_waits, self.at("3")[1]).result()
        with self.subTest("auto_ack=False"):
            assert_block_waits(self.at("4", auto_ack=False)[1])

    def test_no_job_starts_on_an_old_lease_while_an_ack_is_unconfirmed(self):
        with (
            mock.patch.object(consuming, "EXTENDS", 1_000),
            mock.patch("raftnet.client.consumer.RepeatingThread"),
        ):  # it would outlive the nodes
            messages, _ = self.at("3", lease_s=20)
        time.sleep(0.03)
        self.node.script += [fakenode.LATE] * 2
        next(messages)
        self.assertEqual(leased(self.cluster), 3)

    def test_the_next_call_of_the_thread_comes_after_the_acks(self):
        messages, _ = self.at("3")
        self.node.script += [Refuse(ErrorCode.BUSY)]
        next(messages)
        self.assertEqual(self.queue.describe().leased, 3)

    def test_a_stale_receipt_is_reported_and_does_not_undo_the_lease(self):
        for job in plain, in_block:
            with self.subTest(job.__name__), self.assertLogs("raftnet") as told:
                messages, before = [], sent(self.cluster).count("lease")
                for message in self.queue.consume(wait_s=0, auto_ack=auto_ack_for(job)):
                    messages.append(message)
                    if message.text in "46":
                        self.make_stale(message)
                    job(message)
                self.assertEqual("".join(each.text for each in messages), TEXTS)
                self.assertEqual([each.text for each in messages if each.lost], ["4", "6"])
                self.assertEqual(len(told.output), 2)
                self.assertIn(f"lease of message {messages[6].id} expired", told.output[1])
                self.assertEqual(
                    sent(self.cluster).count("lease") - before, 1 if job is plain else 5
                )
                self.queue.enqueue_batch(list(TEXTS))

    def test_an_ack_by_receipt_causes_no_warning(self):
        with self.assertNoLogs("raftnet"):
            for message in self.queue.consume(wait_s=0, auto_ack=True):
                self.client.ack(message.receipt)

    def test_acks_are_sent_again_in_their_session_during_a_long_job(self):
        self.enterContext(mock.patch.object(acks, "WATCH_S", 0.01))
        messages, _ = self.at("3")
        self.gate.close()
        next(messages), next(messages)
        first = len(self.cluster.bodies)
        self.cluster.leader = self.other.address
        with self.assertNoLogs("raftnet"):
            self.gate.open()
            self.until(lambda: leased(self.cluster) == 2)
            self.assertEqual(
                len({body[: requests.SESSION_BYTES] for body in self.cluster.bodies[first:]}), 1
            )
            self.assertEqual([each.text for each in messages], list("6789"))

    def test_lost_replies_cause_neither_a_warning_nor_a_second_lease(self):
        self.node.script += [None, None, fakenode.DROP_AFTER, None, None, fakenode.DROP_AFTER]
        self.other.close()
        with self.assertNoLogs("raftnet"):
            found = [
                (each.text, each.deliveries) for each in self.queue.consume(wait_s=0, auto_ack=True)
            ]
        self.assertEqual(found, [(text, 1) for text in TEXTS])
        self.assert_left("")

    def test_acks_of_a_failed_session_are_repeated_in_another(self):
        messages, _ = self.at("3")
        self.gate.close()
        self.node.script += [fakenode.DROP_BEFORE, Refuse(ErrorCode.SESSION_EXPIRED)]
        next(messages)
        self.gate.open()
        with mock.patch("logging.Logger.warning"):
            self.assertEqual([each.text for each in messages], list("56789"))
        self.assert_left("")

    def test_more_acks_than_a_session_may_have_in_flight(self):
        messages, _ = self.at("3")
        self.node.script += [fakenode.LATE]
        with mock.patch.object(session, "IN_FLIGHT_FRAMES_MAX", 1), self.assertNoLogs("raftnet"):
            next(messages), next(messages)
            self.assertLessEqual(leased(self.cluster), 3, "the second ack was not held back")
            self.assertEqual([each.text for each in messages], list("6789"))
        self.assert_left("")

    def test_a_refusal_ends_the_loop_and_names_the_unconfirmed_jobs(self):
        messages, _ = self.at("6")
        self.queue.size()
        self.node.script += [Refuse(ErrorCode.FORBIDDEN)] * 100
        with self.assertLogs("raftnet") as told:
            with self.assertRaises(RefusedError):
                next(messages)
            self.until(lambda: told.output)
        self.assertIn("may be redelivered (message ids: 7)", told.output[0])

    def test_a_call_keeps_its_time_limit_while_acks_are_unconfirmed(self):
        messages, _ = self.at("3")
        self.client.timeout_s = 0.05
        self.gate.close()
        next(messages)
        with self.assertRaises(NoAnswerError) as caught:
            self.client.kv_put("k", "v")
        self.client.timeout_s = 10
        self.gate.open()
        self.assertTrue(caught.exception.known)
        with mock.patch("logging.Logger.warning"):
            self.assertEqual([each.text for each in messages], list("56789"))
        self.assertIsNone(self.client.kv_get("k"))

    def test_no_ack_waits_behind_a_lease_that_waits(self):
        loop = self.queue.consume()
        thread = threading.Thread(target=lambda: [in_block(each) for each in loop])
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(loop.stop)
        self.until(self.cluster.waits)
        self.assertEqual((leased(self.cluster), sent(self.cluster)[-2:]), (0, ["ack", "lease"]))

    def test_groups_and_max_leased_let_the_lease_follow_the_ack(self):
        self.queue.configure(max_leased=1)
        self.queue.enqueue_batch(list("abc"), group="g")
        self.assertEqual(
            "".join(each.text for each in self.queue.consume(wait_s=0, auto_ack=True)),
            TEXTS + "abc",
        )
        self.assertEqual(set(sent(self.cluster)[1:]), {"ack+lease"})


class LeavingTest(PipelineCase):
    """The ack of 3 is refused once, so it counts only if the way out waits and sends it again."""

    def loop(self, consumer):
        for message in consumer:
            if message.text == "3":
                self.queue.size()
                self.gate.close()
                self.node.script += [Refuse(ErrorCode.BUSY)]
            elif message.text == "4":
                self.gate.open()
            yield message

    def setUp(self):
        super().setUp()
        self.enterContext(self.assertNoLogs("raftnet"))

    def test_closing_the_generator(self):  # as break, return and exceptions do
        with contextlib.closing(self.loop(self.queue.consume(auto_ack=True))) as messages:
            while next(messages).text != "4":
                pass
        self.client.close()
        self.assertEqual((leased(self.cluster), len(self.cluster.messages())), (0, 6))

    def test_break_after_a_block(self):
        for message in self.loop(self.queue.consume()):
            in_block(message)
            if message.text == "4":
                break
        self.assert_left("56789")

    def test_stop(self):
        consumer = self.queue.consume(auto_ack=True)
        for message in self.loop(consumer):
            if message.text == "4":
                consumer.stop()
        self.assertLessEqual(leased(self.cluster), 2)
        self.assert_left("56789")

    def test_closing_the_client(self):
        messages = self.loop(self.queue.consume(auto_ack=True))
        while next(messages).text != "4":
            pass
        with mock.patch("raftnet.client.client.CLOSE_S", 0):  # that limit is for sessions
            self.client.close()
        self.assertEqual(leased(self.cluster), 3)
        messages.close()


class BlockingTest(PipelineCase):
    def test_leaving_waits_by_itself(self):
        messages, _ = self.at("3")
        self.gate.close()
        self.node.script += [fakenode.LATE]
        in_block(next(messages)), in_block(next(messages)), in_block(next(messages))
        self.gate.open()
        messages.close()  # it has nothing to give back
        self.assertEqual(leased(self.cluster), 0)

    def test_ctrl_c_during_the_combined_request(self):
        def interrupted(client, channel, exchange, deadline):
            patch.stop()
            channel.link.turn(exchange, deadline, block=False)
            self.gate.open()
            raise KeyboardInterrupt

        messages, _ = self.at("6")
        self.gate.close()
        patch = mock.patch.object(runner.Runner, "_run", interrupted)
        patch.start()
        with self.assertNoLogs("raftnet"), self.assertRaises(KeyboardInterrupt):
            next(messages)
        self.assertEqual(sent(self.cluster)[-1], "ack+lease")
        self.assert_left("789")
        self.assertEqual({each.deliveries for each in self.queue.lease(60, 3)}, {1})

    def test_the_messages_of_a_stream_are_enqueued_before_their_source_is_acknowledged(self):
        def copies():
            for done, message in enumerate(self.queue.consume(wait_s=0, auto_ack=True)):
                self.assertEqual(len(self.cluster.messages(b"copies")), done)
                yield message.data

        self.assertEqual(len(self.client.queue("copies").enqueue_many(copies())), 10)
        self.assert_left("")

    @unittest.skipUnless(hasattr(os, "fork"), "this system has no fork")
    def test_a_forked_child_leaves_the_acks_to_its_parent(self):
        messages, _ = self.at("3")
        self.gate.close()
        next(messages)
        with warnings.catch_warnings(action="ignore"):  # Python warns of a fork beside threads
            pid = os.fork()
        if not pid:
            try:
                self.queue.size()
                messages.close()
                self.client.close()
                os._exit(0)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)
        self.gate.open()
        self.assertEqual([each.text for each in messages], list("56789"))
        self.assertEqual(" ".join(sent(self.cluster)).count("ack"), 10)


class OnAsyncClient(asyncface.OnAsyncClient):
    module = sys.modules[__name__]


class AsyncPipelineTest(OnAsyncClient, PipelineTest):
    pass


class AsyncLeavingTest(OnAsyncClient, LeavingTest):
    pass


class TasksTest(AsyncCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.gate = Gate(self, self.leader)
        self.enterContext(mock.patch.object(consuming, "QUICK_S", LIMIT_S))
        await self.queue.enqueue_batch(list(TEXTS))

    async def test_a_task_that_is_cancelled_during_the_combined_request(self):
        async def work():
            async for message in self.queue.consume(auto_ack=True):
                if message.text == "6":
                    await self.queue.size()
                    self.gate.close()
                    is_last.set()

        is_last = asyncio.Event()
        task = asyncio.create_task(work())
        await is_last.wait()
        await self.until(lambda: self.client._pipelines)
        task.cancel()
        await asyncio.wait([task])  # at once: the node has not answered
        self.gate.open()
        await self.client.close()
        self.assertEqual(sent(self.cluster)[-1], "ack+lease")
        self.assertEqual((leased(self.cluster), self.left()), (0, list("789")))
        self.assertEqual({each.deliveries for each in await self.queue.lease(60, 3)}, {1})

    async def test_acks_leave_although_the_next_job_blocks_the_event_loop(self):
        async for message in self.queue.consume(auto_ack=True):
            if message.text == "3":
                self.gate.close()
            elif message.text == "6":
                self.gate.open()
                deadline = time.monotonic() + LIMIT_S
                while leased(self.cluster) > 1:
                    self.assertLess(time.monotonic(), deadline)
                    time.sleep(0.002)  # noqa: ASYNC251  # as a job that never awaits
                break

    async def test_other_tasks_run_between_jobs_that_never_await(self):
        turns = []
        async for message in self.queue.consume(wait_s=0):
            self.assertEqual(len(turns), int(message.text))
            async with message:
                asyncio.get_running_loop().call_soon(turns.append, message.text)


if __name__ == "__main__":
    unittest.main()
