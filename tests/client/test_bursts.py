"""In a burst, calls take turns, so that they cannot use up what the whole cluster shares."""

import asyncio
import threading
import tracemalloc
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import NoAnswerError
from raftnet.client.aio import turns as async_turns
from raftnet.client.blocking.connection import Connection
from raftnet.client.core.clocks import clock
from tests.client.test_async_client import AsyncCase
from tests.client.test_sharing import SharingTest
from tests.support import fakenode

TURNS = 3
BEHIND = "timed out behind earlier calls of this client, and was not executed"


class AsyncBurstTest(AsyncCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.multiple(async_turns, CALLS_MAX=TURNS, WAITS_MAX=TURNS))

    async def stall(self, call=None, count=TURNS):
        """Return the tasks of calls that have their turns, and get no answer."""
        call = call or (lambda: self.queue.enqueue("stalled"))
        await self.queue.size()
        self.leader.script += [fakenode.SILENT_BEFORE] * count
        tasks = [asyncio.ensure_future(call()) for _ in range(count)]
        await self.until(lambda: not self.leader.script)
        return tasks

    async def start(self, *calls):
        tasks = [asyncio.ensure_future(call) for call in calls]
        await asyncio.sleep(0)
        return tasks

    def end_stall(self):
        self.client._links.home.reconnect()

    async def test_a_gather_keeps_its_order_and_uses_few_sessions(self):
        texts = [b"%d" % number for number in range(200)]
        await asyncio.gather(*map(self.queue.enqueue, texts))
        self.assertEqual(self.cluster.messages(), texts)
        self.assertEqual(len(self.cluster.machine.sessions.by_id), TURNS)

    async def test_waiting_calls_and_streams_use_few_sessions_too(self):
        await asyncio.gather(*[self.queue.enqueue_many(["x"]) for _ in range(30)])
        taken = await asyncio.gather(*[self.queue.dequeue(wait_s=60) for _ in range(30)])
        self.assertEqual([message.id for message in taken], list(range(1, 31)))
        self.assertEqual(len(self.cluster.machine.sessions.by_id), 2 * TURNS)

    async def test_reads_take_turns_and_delay_no_write(self):
        stalled = await self.stall(self.queue.size)
        (read,) = await self.start(self.queue.size())
        await self.queue.enqueue("x")
        self.assertFalse(read.done())
        self.end_stall()
        await asyncio.gather(*stalled)
        self.assertEqual((await read).messages, 1)

    async def test_a_large_message_counts_as_several_calls(self):
        large = bytes(TURNS * async_turns.BYTES_PER_CALL)
        await self.stall(lambda: self.queue.enqueue(large), count=1)
        (small,) = await self.start(self.queue.enqueue("small"))
        await self.queue.size()
        self.assertEqual(self.cluster.messages(), [])
        self.end_stall()
        self.assertEqual(await small, 2)

    async def test_renewals_and_acknowledgements_do_not_wait(self):
        await self.queue.enqueue("job")
        (message,) = await self.queue.lease(60)
        async with self.client.lock("lock", ttl_s=0.6) as lock:
            stalled = await self.stall()
            stalled += await self.start(self.queue.enqueue("behind"))
            await message.extend()
            await message.ack()
            renewed_until = lock._claim.sure_until
            await self.until(lambda: lock._claim.sure_until > renewed_until)
        self.assertIsNone(await self.client.kv_get("lock"))
        self.assertFalse(any(task.done() for task in stalled))
        self.end_stall()
        await asyncio.gather(*stalled)

    async def test_a_call_that_is_cancelled_while_it_waits_is_never_sent(self):
        stalled = await self.stall()
        first, second = await self.start(self.queue.enqueue("a"), self.queue.enqueue("b"))
        await self.cancel(first)
        self.end_stall()
        await asyncio.gather(*stalled, second)
        self.assertEqual(self.cluster.messages()[TURNS:], [b"b"])

    async def test_such_a_call_has_no_token_to_resume(self):
        await self.queue.enqueue("earlier")
        stalled = await self.stall()
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(0):
                await self.queue.enqueue("earlier")
        self.assertIsNone(self.client.resume_token)
        self.end_stall()
        await asyncio.gather(*stalled)

    async def test_the_time_limit_includes_the_wait(self):
        stalled = await self.stall()
        self.client.timeout_s = 0.05
        with self.assertRaisesRegex(NoAnswerError, BEHIND) as caught:
            await self.queue.enqueue("late")
        self.assertTrue(caught.exception.known)
        self.end_stall()
        await asyncio.gather(*stalled)
        self.assertNotIn(b"late", self.cluster.messages())

    async def test_closing_the_client_ends_the_wait(self):
        stalled = await self.stall()
        (waiting,) = await self.start(self.queue.enqueue("late"))
        await self.client.close()
        with self.assertRaisesRegex(NoAnswerError, "closed") as caught:
            await waiting
        self.assertTrue(caught.exception.known)
        await asyncio.gather(*stalled, return_exceptions=True)
        self.assertEqual(self.cluster.messages(), [])

    async def test_a_call_that_fails_as_it_is_cancelled_ends_its_turn(self):
        for task in await self.stall():
            task.cancel()
        link = self.client._links.home
        link._end_overdue(clock() + 1000)
        self.assertEqual(await self.queue.enqueue("x"), 1)


class AsyncTurnsTest(unittest.IsolatedAsyncioTestCase):
    async def give_turn(self):
        """Give one of two turns to a waiting task, which has yet to run."""
        self.turns = async_turns.Turns(2)
        self.turns.take(2)
        self.first = asyncio.ensure_future(self.turns.wait(1, 60))
        await asyncio.sleep(0)
        self.turns.release(2)

    async def test_no_call_overtakes_one_whose_turn_has_just_come(self):
        await self.give_turn()
        self.assertFalse(self.turns.take(1))
        self.assertTrue(await self.turns.wait(1, 60))
        self.assertTrue(await self.first)

    async def test_a_call_that_is_cancelled_just_then_passes_its_turn_on(self):
        await self.give_turn()
        self.first.cancel()
        await asyncio.wait([self.first])
        self.assertEqual([self.turns.take(1) for _ in range(3)], [True, True, False])


class BlockingBurstTest(SharingTest):
    def setUp(self):
        super().setUp()
        self.threads = self.enterContext(ThreadPoolExecutor(40))
        self.turns = self.client._pool._turns
        self.turns.limit = TURNS
        self.answering = threading.Semaphore(0)
        self.addCleanup(self.end_stall)
        execute = self.cluster.execute

        def execute_later(body, *arguments):
            if b"stalled" in body:
                self.answering.acquire()
            return execute(body, *arguments)

        self.enterContext(mock.patch.object(self.cluster, "execute", execute_later))
        self.enterContext(mock.patch("raftnet.client.core.timeouts.ANSWER_S_MIN", 60))

    def stall(self):
        stalled = [self.threads.submit(self.queue.enqueue, "stalled") for _ in range(TURNS)]
        self.until(lambda: sum(b"stalled" in body for body in self.cluster.bodies) == TURNS)
        return stalled

    def end_stall(self):
        self.answering.release(TURNS)

    def test_calls_start_in_order_on_few_connections(self):
        self.stall()
        texts, calls = [b"%d" % number for number in range(20)], []
        for text in texts:
            calls.append(self.threads.submit(self.queue.enqueue, text))
            self.until(lambda: len(self.turns.line) == len(calls))
        self.answering.release()  # they now pass one by one
        for call in calls:
            call.result()
        self.assertEqual(self.cluster.messages(), [b"stalled", *texts])
        self.assertEqual(len(self.node.connections), TURNS)

    def test_renewals_and_acknowledgements_do_not_wait(self):
        self.queue.enqueue("job")
        (message,) = self.queue.lease(60)
        with self.client.lock("lock", ttl_s=0.6) as lock:
            stalled = self.stall()
            message.extend()
            message.ack()
            renewed_until = lock._claim.sure_until
            self.until(lambda: lock._claim.sure_until > renewed_until)
        self.assertFalse(any(call.done() for call in stalled))

    def test_calls_that_wait_for_messages_take_no_turn(self):
        waits = [self.threads.submit(self.queue.dequeue, wait_s=60) for _ in range(TURNS + 1)]
        self.until(lambda: len(self.cluster.waits()) == len(waits))
        self.queue.enqueue_batch(["x"] * len(waits))
        self.assertEqual([wait.result().text for wait in waits], ["x"] * len(waits))

    def test_the_time_limit_includes_the_wait(self):
        self.stall()
        self.client.timeout_s = 0.05
        for call in self.queue.size, lambda: self.queue.enqueue("late"):
            with self.assertRaisesRegex(NoAnswerError, BEHIND) as caught:
                call()
            self.assertTrue(caught.exception.known)
        self.assertEqual(len(self.turns.line), 0)

    def test_a_call_that_fails_ends_its_turn(self):
        errors = []  # their tracebacks keep the channels alive
        self.client.timeout_s = 0.05
        for call in [self.queue.size, lambda: self.queue.enqueue("lost")] * TURNS:
            self.node.script.append(fakenode.SILENT_BEFORE)
            try:
                call()
            except NoAnswerError as error:
                errors.append(error)
        self.assertEqual((len(errors), self.turns.running), (2 * TURNS, set()))

    def test_a_channel_that_an_interrupt_loses_ends_its_turn(self):
        self.client._pool.take(True, clock() + 10)
        self.assertEqual(self.turns.running, set())

    def test_a_connection_needs_little_memory_until_a_large_reply_comes(self):
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        self.queue.enqueue("small")
        own = tracemalloc.Filter(True, Connection.__init__.__code__.co_filename)
        traces = tracemalloc.take_snapshot().filter_traces([own]).traces
        self.assertLess(sum(trace.size for trace in traces), 20_000)
        large = bytes(range(256)) * 4000
        self.client.kv_put("large", large)
        self.assertEqual(self.client.kv_get("large").value, large)


if __name__ == "__main__":
    unittest.main()
