"""What is special about loops over messages and locks of an AsyncClient: leaving and cancelling
them, and what it costs to wait. The rest is tested on both faces (test_async_face.py)."""

import asyncio
import pydoc
import unittest
from unittest import mock

from raftnet.client import (
    AsyncClient,
    AsyncLeasedMessage,
    AsyncLock,
    AsyncQueue,
    LockError,
    NoAnswerError,
)
from raftnet.client.aio import cancelled
from raftnet.errors import ErrorCode
from tests.client.test_async_client import LIMIT_S, AsyncCase
from tests.support.fakenode import Refuse


class LeavingTest(AsyncCase):
    """The next call of the task finds the messages back."""

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        await self.queue.enqueue_batch(list("01234"))

    async def reasons(self) -> list[tuple[str, str]]:
        """(text, reason) of each event in the histories of what is ready."""
        return [
            (message.message.decode(), event.text.decode())
            for message in (await self.queue.inspect())[1]
            for event in message.history
        ]

    async def test_by_break_and_the_end_of_the_client(self) -> None:
        async with self.new_client() as client:
            async for message in client.queue().consume(auto_ack=True):
                if message.text == "1":
                    self.assertEqual(self.left(), list("34"))
                    break
            self.assertEqual((await client.queue().describe()).leased, 0)
            async for _ in client.queue().consume():
                break
        self.assertEqual(self.left(), list("1234"))

    async def test_a_cancelled_task_gives_back_and_tells_why(self) -> None:
        has_begun = asyncio.Event()

        async def work() -> None:
            async for message in self.queue.consume():
                async with message:
                    if message.text == "1":
                        has_begun.set()
                        await asyncio.sleep(LIMIT_S)

        task = asyncio.ensure_future(work())
        await asyncio.wait_for(has_begun.wait(), LIMIT_S)
        self.assertEqual(self.left(), list("34"))
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task
        await self.until(lambda: self.left() == list("1234"))  # it was another task's loop
        self.assertEqual((await self.queue.describe()).leased, 0)
        self.assertIn(("1", "CancelledError"), await self.reasons())

    async def test_a_task_that_is_cancelled_while_it_acknowledges(self) -> None:
        kept = []

        async def work() -> None:
            try:
                async for message in self.queue.consume(auto_ack=True):
                    if message.text == "1":
                        asyncio.current_task().cancel()
            except asyncio.CancelledError as error:
                kept.append(error)  # and with it all that its traceback refers to

        await work()
        await self.queue.size()
        self.assertEqual(self.left(), list("234"), "1 was dealt with")

    async def test_a_wait_with_a_time_limit_keeps_its_place(self) -> None:
        links = self.client._for_this_loop
        links.cancelled[links.home].park_s = LIMIT_S  # however slow this machine is
        messages = aiter(self.client.queue("later").consume())
        for _ in range(3):
            with self.assertRaises(TimeoutError):
                async with asyncio.timeout(0.02):
                    await anext(messages)
        await self.until(self.cluster.waits)
        self.assertEqual(len(self.cluster.waits()), 1)
        await self.client.queue("later").enqueue("a")
        message = await anext(messages)
        self.assertEqual((message.text, message.deliveries), ("a", 1))

    async def test_a_client_that_is_closed_ends_its_loops(self) -> None:
        client = self.new_client()

        async def work(name: str) -> None:
            async for _ in client.queue(name).consume(auto_ack=True):
                await client.close()

        waiting = await self.waiting(work("empty"))
        for ends in (work("default"), waiting):
            with (
                self.assertNoLogs("raftnet"),
                self.assertRaisesRegex(NoAnswerError, "the client was closed"),
            ):
                await asyncio.wait_for(ends, LIMIT_S)
        self.assertIsNone(client._links, "nobody has opened it again")

    async def test_what_is_given_back_while_the_client_is_closed(self) -> None:
        """It is no call that ends then."""
        await self.queue.purge()
        await self.cancel(await self.waiting(self.queue.dequeue(wait_s=20)), b"a")
        put_back = asyncio.Event()
        begin = cancelled.AsyncLink.begin

        def slowly(link: cancelled.AsyncLink, *args: object, **kwargs: object) -> asyncio.Future:
            put_back.set()
            return begin(link, *args, **kwargs)

        with mock.patch.object(cancelled.AsyncLink, "begin", slowly):
            await asyncio.wait_for(put_back.wait(), LIMIT_S)
        await self.client.close()
        self.assertEqual((self.left(), self.told), (["a"], []))

    async def test_very_many_loops_wait_at_the_cost_of_one(self) -> None:
        async def take(name: str) -> str:
            async for message in self.client.queue(name).consume():
                return message.text

        tasks = [asyncio.ensure_future(take(f"q{number}")) for number in range(50)]
        await self.until(lambda: len(self.cluster.waits()) == 50)
        self.assert_few_timers()
        self.assertLess(len(asyncio.all_tasks()), 55)
        await asyncio.gather(
            *[self.client.queue(f"q{number}").enqueue(str(number)) for number in range(50)]
        )
        self.assertEqual(await asyncio.gather(*tasks), list(map(str, range(50))))


class LocksTest(AsyncCase):
    """Cancelled at any moment, nobody keeps a lock."""

    async def test_cancelled_while_it_is_let_go(self) -> None:
        inside = asyncio.Event()

        async def work() -> None:
            async with self.client.lock("a", ttl_s=600):
                inside.set()
                await asyncio.sleep(LIMIT_S)

        task = asyncio.ensure_future(work())
        await inside.wait()
        self.leader.script.append(Refuse(ErrorCode.BUSY))  # it must be asked again
        for _ in range(2):
            task.cancel()
            await asyncio.sleep(0)
        with self.assertRaises(asyncio.CancelledError):
            await task
        async with asyncio.timeout(LIMIT_S):
            while await self.client.kv_get("a"):
                await asyncio.sleep(0.002)

    async def test_cancelled_while_it_is_taken(self) -> None:
        await self.queue.size()
        lock = self.client.lock("a", ttl_s=600)
        with self.cluster.lock:  # nobody answers
            task = asyncio.ensure_future(lock.acquire())
            slots = self.client._links.home.in_flight.values()
            await self.until(lambda: any(slot.session.unanswered for slot in slots))  # the put
            await self.cancel(task)
        self.assertIsNone(await self.client.kv_get("a"))
        self.assertEqual(len(self.cluster.bodies), 2, "it was taken, and let go")
        self.assertTrue(await lock.acquire())

    async def test_a_lock_outlives_no_client(self) -> None:
        client = self.new_client()
        with self.assertRaisesRegex(LockError, "lost before the end of its `with` block"):
            async with client.lock("a", ttl_s=0.05) as lock:
                await client.close()
                await asyncio.wait_for(lock.lost.wait(), LIMIT_S)
        self.assertIsNone(client._links, "nobody has opened it again")


class WordsTest(unittest.TestCase):
    """What people read."""

    def test_what_only_the_blocking_client_has(self) -> None:
        client = AsyncClient("127.0.0.1:1")
        with self.assertRaisesRegex(AttributeError, "await client.kv_get"):
            _ = client.kv["colour"]
        with self.assertRaisesRegex(AttributeError, "blocking"):
            client.queue().work(print)

    def test_help_says_what_is_awaited(self) -> None:
        text = pydoc.plain(pydoc.render_doc(AsyncQueue))
        self.assertRegex(text, r"async lease\([^()]*\) -> list\[\S*AsyncLeasedMessage\]")
        self.assertRegex(text, r"dequeue_pieces\([^()]*\) -> .*AsyncIterator\[list\[")
        for face in (AsyncClient, AsyncLock, AsyncLeasedMessage, AsyncQueue):
            self.assertNotRegex(pydoc.plain(pydoc.render_doc(face)), r" at 0x")


if __name__ == "__main__":
    unittest.main()
