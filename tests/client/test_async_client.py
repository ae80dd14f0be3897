"""AsyncClient alone: what is cancelled, what is shared, event loops, and the end."""

import asyncio
import gc
import unittest
import warnings
from collections.abc import Awaitable, Callable
from unittest import mock

from raftnet.client import AsyncClient, MalformedError, NoAnswerError, RefusedError
from raftnet.client import client as clients
from raftnet.client.aio import cancelled, slots, watching
from raftnet.client.core import timeouts
from raftnet.errors import ErrorCode
from raftnet.wire import commands, requests, watches
from raftnet.wire.frames import Kind
from raftnet.wire.watches import Change, EventType
from tests.support import fakenode
from tests.support.fakenode import FakeCluster, Refuse

LIMIT_S = 20.0


class AsyncCase(unittest.IsolatedAsyncioTestCase):
    """A cluster of two nodes, the first leads, and a client of both."""

    def setUp(self) -> None:
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader, self.follower = self.cluster.node(), self.cluster.node()
        for module, name, seconds in (
            (cancelled, "PARK_S", 0.05),
            (timeouts, "QUIET_S_MIN", 0.1),
            (timeouts, "ANSWER_S_MIN", 0.1),
        ):
            self.enterContext(mock.patch.object(module, name, seconds))

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.told: list[dict] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, told: self.told.append(told))
        self.client = self.new_client()
        self.queue = self.client.queue()

    def new_client(self) -> AsyncClient:
        client = AsyncClient([self.leader.address, self.follower.address], 10.0)
        self.addAsyncCleanup(client.close)
        return client

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait until something is so."""
        async with asyncio.timeout(LIMIT_S):
            while not condition():
                await asyncio.sleep(0.002)

    async def waiting(self, call: Awaitable) -> asyncio.Task:
        """A task with a call that waits at the node."""
        before = len(self.cluster.waits())
        task = asyncio.ensure_future(call)
        await self.until(lambda: len(self.cluster.waits()) > before)
        return task

    async def cancel(self, task: asyncio.Task, *then: bytes) -> None:
        """At once, and without any help of the node. The messages of `then` come before the node
        hears of it."""
        with self.cluster.lock:
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
            for message in then:
                self.cluster.apply(_enqueue(message))

    async def cancel_in_flight(self, call: Awaitable, *then: bytes) -> None:
        """Cancel a call whose request was executed, before it has seen the reply."""
        task = asyncio.ensure_future(call)
        answered = cancelled.AsyncLink._answered

        def and_cancelled(link: cancelled.AsyncLink, slot: object) -> None:
            answered(link, slot)
            task.cancel()

        with (
            mock.patch.object(cancelled.AsyncLink, "_answered", and_cancelled),
            self.assertRaises(asyncio.CancelledError),
        ):
            await task
        for message in then:
            self.cluster.apply(_enqueue(message))

    def assert_few_timers(self) -> None:
        loop = asyncio.get_running_loop()
        if isinstance(loop, asyncio.BaseEventLoop):  # uvloop does not show its timers
            timers = [timer for timer in loop._scheduled if not timer.cancelled()]
            self.assertLess(len(timers), 5)

    async def put(self, *texts: str) -> None:
        """By another client."""
        async with self.new_client() as other:
            for text in texts:
                await other.queue().enqueue(text)

    def left(self) -> list[str]:
        return [message.decode() for message in self.cluster.messages()]


class SlotsTest(AsyncCase):
    """What a call leaves behind."""

    async def test_no_answer_is_held(self) -> None:
        await self.client.kv_get("k")
        (slot,) = self.client._for_this_loop.home._free
        self.assertIs(slot.exchange, slot.session)


class CancelledTest(AsyncCase):
    """No message is lost."""

    async def test_the_next_dequeue_has_the_place_and_the_message(self) -> None:
        self.enterContext(mock.patch.object(cancelled, "PARK_S", LIMIT_S))
        for take in (
            lambda: self.queue.dequeue(wait_s=30),
            self.queue.dequeue,
            lambda: self.queue.dequeue_many(9),
        ):
            await self.cancel(await self.waiting(self.queue.dequeue(wait_s=20)))
            await self.put("a", "b")
            found = await take()
            first = found[0] if isinstance(found, list) else found
            self.assertEqual(first.text, "a")
            self.assertEqual((await self.queue.dequeue()).text, "b")
        self.assertEqual(self.cluster.waits(), [])

    async def test_the_next_dequeue_has_the_resume_token(self) -> None:
        self.enterContext(mock.patch.object(cancelled, "PARK_S", LIMIT_S))
        await self.put("a")
        await self.cancel_in_flight(self.queue.dequeue())
        self.assertIsNone(self.client.resume_token)
        await self.queue.dequeue()
        self.assertIsNotNone(self.client.resume_token)

    async def test_a_loop_with_a_time_limit_asks_once(self) -> None:
        self.enterContext(mock.patch.object(cancelled, "PARK_S", LIMIT_S))
        timeouts = 0

        async def take() -> str:
            nonlocal timeouts
            while True:
                try:
                    async with asyncio.timeout(0.01):
                        return (await self.queue.dequeue(wait_s=20)).text
                except TimeoutError:
                    timeouts += 1

        # The first call lasts until it waits. If it ended earlier, the next one would ask again.
        await self.cancel(await self.waiting(self.queue.dequeue(wait_s=20)))
        task = asyncio.create_task(take())
        await self.until(lambda: timeouts >= 5)
        self.assertEqual(len(self.cluster.bodies), 2, "one finds no message, and one waits")
        await self.put("a")
        self.assertEqual(await task, "a")

    async def test_one_that_waits_gets_it(self) -> None:
        first = await self.waiting(self.queue.dequeue(wait_s=20))
        second = await self.waiting(self.queue.dequeue(wait_s=20))
        await self.cancel(first)
        await self.put("a")
        self.assertEqual((await second).text, "a")
        await self.until(lambda: not self.cluster.waits())
        self.assertEqual(self.left(), [])

    async def test_nobody_comes_and_the_wait_ends(self) -> None:
        stays = await self.waiting(self.client.queue("other").dequeue(wait_s=20))
        for _ in range(2):
            tasks = [await self.waiting(self.queue.dequeue(wait_s=20)) for _ in range(20)]
            for task in tasks:
                await self.cancel(task)
            await self.until(lambda: len(self.cluster.waits()) == 1)
        self.assertLess(len(self.leader.connections), 10, "they end together")
        await self.client.queue("other").enqueue("x")
        self.assertEqual((await stays).text, "x")

    async def test_nobody_comes_and_the_messages_go_back(self) -> None:
        await self.cancel(await self.waiting(self.queue.dequeue(wait_s=20)), b"a", b"b", b"c")
        self.assertEqual(self.left(), ["b", "c"])
        await self.until(lambda: len(self.left()) == 3)
        self.assertEqual(self.left(), ["a", "b", "c"])

    async def test_a_lease_goes_back_to_its_place(self) -> None:
        await self.cancel(await self.waiting(self.queue.lease(60, wait_s=20)), b"a", b"b")
        await self.until(lambda: len(self.left()) == 2)
        self.assertEqual(self.left(), ["a", "b"])
        (again,) = await self.queue.lease(60)
        self.assertEqual((again.text, again.deliveries), ("a", 1))

    async def test_the_answer_came_in_the_same_moment(self) -> None:
        self.enterContext(mock.patch.object(cancelled, "PARK_S", LIMIT_S))
        task = await self.waiting(self.queue.dequeue(wait_s=20))
        answered = cancelled.AsyncLink._answered

        def and_cancelled(link: cancelled.AsyncLink, slot: object) -> None:
            answered(link, slot)
            task.cancel()

        with mock.patch.object(cancelled.AsyncLink, "_answered", and_cancelled):
            self.cluster.apply(_enqueue(b"a"))
            with self.assertRaises(asyncio.CancelledError):
                await task
        self.assertEqual((await self.queue.dequeue()).text, "a")

    async def test_the_connection_is_lost_with_the_answer(self) -> None:
        for how in (fakenode.DROP_AFTER, fakenode.DEAF):
            await self.put("a", "b")
            # the retry gets no reply before the call is cancelled
            self.leader.script += [how, *[Refuse(ErrorCode.NOT_READY)] * 1_000]
            task = asyncio.ensure_future(self.queue.dequeue())
            await self.until(lambda: len(self.left()) == 1)
            await self.cancel(task)
            self.leader.script.clear()
            await self.until(lambda: len(self.left()) == 2)
            self.assertEqual(self.left(), ["a", "b"])
            await self.queue.purge()

    async def test_before_it_was_sent(self) -> None:
        self.leader.script += [Refuse(ErrorCode.NOT_READY)] * 1_000
        task = asyncio.ensure_future(self.queue.enqueue("a"))
        await self.until(lambda: self.leader.served)
        await self.cancel(task)
        await self.until(lambda: not self.client._links.home.in_flight)
        self.leader.script.clear()
        await self.queue.enqueue("b")
        self.assertEqual(self.left(), ["b"])

    async def test_what_cannot_be_put_back_is_told(self) -> None:
        await self.queue.configure(messages_max=1)
        await self.put("a")
        await self.cancel_in_flight(self.queue.dequeue(), b"b")
        await self.until(lambda: self.told)
        self.assertEqual(self.told[0]["messages"], [(1, b"a")])
        self.assertIn("default", self.told[0]["message"])

    async def test_a_message_is_not_published_again(self) -> None:
        for name in ("default", "other"):
            await self.client.queue(name).subscribe("default")
        await self.put("a")
        await self.cancel_in_flight(self.queue.dequeue())
        await self.client.close()
        self.assertEqual(
            (self.left(), self.cluster.messages(b"other"), self.told), (["a"], [b"a"], [])
        )


def _enqueue(message: bytes) -> bytes:
    return requests.encode_request(
        requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"default", [message])]
    )


class EndTest(AsyncCase):
    """Of a client."""

    async def test_close_puts_back_and_ends_all(self) -> None:
        await self.cancel(await self.waiting(self.queue.dequeue(wait_s=20)), b"a")
        task = await self.waiting(self.client.queue("other").dequeue(wait_s=20))
        await self.client.close()
        self.assertEqual(self.left(), ["a"])
        with self.assertRaisesRegex(NoAnswerError, "the client was closed"):
            await task
        self.assertEqual(self.cluster.waits(), [])
        self.assertEqual(self.cluster.machine.sessions.by_id, {})
        self.assertEqual(await self.queue.enqueue("again"), 2)

    async def test_close_ends_what_goes_on(self) -> None:
        asked = [watches.encode_watch_event(5, [])]
        self.leader.handlers[Kind.WATCH] = lambda _: (Kind.WATCH_EVENT, asked.pop())
        events = self.client.watch(prefix="")
        first = asyncio.ensure_future(anext(events))
        await self.until(lambda: not asked)
        ids = self.queue.enqueue_stream(iter(["a", None, "b"]))
        self.assertEqual(await anext(ids), 1)
        await self.client.close()
        for call in (first, anext(events), anext(ids)):
            with self.assertRaisesRegex(NoAnswerError, "the client was closed"):
                await asyncio.wait_for(call, LIMIT_S)
        self.assertEqual(self.told, [])

    async def test_close_takes_no_longer_than_it_may(self) -> None:
        for node in self.cluster.nodes:
            node.script += [fakenode.SILENT_BEFORE] * 100
        task = asyncio.ensure_future(self.queue.dequeue(wait_s=20))
        await self.until(lambda: self.leader.served)
        await self.cancel(task)
        with mock.patch.object(clients, "CLOSE_S", 0.05):
            await asyncio.wait_for(self.client.close(), 5.0)
        self.assertIn("may have removed messages", self.told[0]["message"])

    async def test_one_that_is_forgotten_ends_quietly(self) -> None:
        client = AsyncClient([self.leader.address])
        await client.queue().enqueue("a")
        watch = client.watch(queue="default")
        connection = self.leader.connections[-1]
        del client, watch
        gc.collect()
        await self.until(lambda: not connection._thread.is_alive())
        self.assertEqual(self.told, [])


class LoopsTest(unittest.TestCase):
    """Several event loops."""

    def test_one_after_the_other_and_not_at_once(self) -> None:
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        client = AsyncClient([cluster.node().address])
        warnings.simplefilter("ignore", ResourceWarning)  # of loops that end before it does

        async def use() -> int:
            return await client.queue().enqueue("a")

        self.assertEqual([asyncio.run(use()), asyncio.run(use())], [1, 2])
        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)
        loop.run_until_complete(use())
        with self.assertRaisesRegex(MalformedError, "another event loop"):
            asyncio.run(use())
        loop.run_until_complete(client.close())


class SharedTest(AsyncCase):
    """One connection for all."""

    async def test_very_many_wait_at_the_cost_of_one(self) -> None:
        self.enterContext(mock.patch.object(timeouts, "ANSWER_S_MIN", LIMIT_S))  # a busy node
        await self.queue.enqueue("x")
        tasks = [
            asyncio.ensure_future(self.client.queue(f"q{number}").dequeue(wait_s=60))
            for number in range(300)
        ]
        await self.until(lambda: len(self.cluster.waits()) == 300)
        self.assert_few_timers()
        self.assertLess(len(asyncio.all_tasks()), 305)
        self.assertEqual(len(self.leader.connections), 1)
        await asyncio.gather(
            *[self.client.queue(f"q{number}").enqueue(str(number)) for number in range(300)]
        )
        self.assertEqual([(await task).text for task in tasks], list(map(str, range(300))))

    async def test_reads_do_not_keep_a_session(self) -> None:
        await self.queue.enqueue("a")
        real = slots.session_clock
        with mock.patch.object(slots, "session_clock", lambda: real() + 400.0):
            await self.queue.size()
            await self.queue.enqueue("b")
        heads = [requests.decode_request_head(body) for body in self.cluster.bodies]
        self.assertEqual([head[1] for head in heads], [1, 1])

    async def test_one_that_is_refused_holds_up_no_other(self) -> None:
        self.leader.script += [Refuse(ErrorCode.BUSY)] * 3
        first = asyncio.ensure_future(self.queue.enqueue("a"))
        await self.until(lambda: self.leader.served)
        self.leader.script += [None]
        self.assertEqual(sorted([await self.queue.enqueue("b"), await first]), [1, 2])

    async def test_calls_that_keep_coming_do_not_hide_a_silent_node(self) -> None:
        await self.queue.enqueue("x")
        self.leader.script.append(fakenode.DEAF)
        tasks = [asyncio.ensure_future(self.queue.enqueue("a"))]
        while not tasks[0].done():
            await asyncio.sleep(0.02)
            tasks.append(asyncio.ensure_future(self.queue.enqueue("b")))
        self.assertEqual(len(set(await asyncio.gather(*tasks))), len(tasks))

    async def test_a_watch_that_nobody_reads_holds_little(self) -> None:
        told = watches.encode_watch_event(5, [Change(int(EventType.PUT), b"k", 1, 5, bytes(900))])
        later = watches.encode_watch_event(9, [Change(int(EventType.PUT), b"k", 2, 9, b"v")])
        asked: list[int] = []

        def answer(body: bytes) -> tuple[int, bytes]:
            asked.append(watches.decode_watch(body).from_index)
            return Kind.WATCH_EVENT, later if len(asked) > 1 else told

        self.leader.handlers[Kind.WATCH] = answer
        with mock.patch.object(watching, "HELD_BYTES", 500):
            async with self.client.watch(prefix="") as events:
                self.assertEqual([(await anext(events)).version for _ in range(2)], [1, 2])
        self.assertEqual(asked, [0, 5])

    async def test_a_watch_gets_an_error_that_comes_between_two_waits(self) -> None:
        def answer(body: bytes) -> tuple[int, bytes]:
            index = watches.decode_watch(body).from_index + 1
            change = Change(int(EventType.PUT), b"k", index, index, b"v")
            return Kind.WATCH_EVENT, watches.encode_watch_event(index, [change])

        self.leader.handlers[Kind.WATCH] = answer
        async with self.client.watch(key="k") as events:
            await anext(events)
            self.client._links.home._refuse_all(RefusedError(ErrorCode.TOO_LARGE, "refused"))
            with self.assertRaisesRegex(RefusedError, "refused"):
                await events.take(LIMIT_S)
            self.assertEqual((await events.take(LIMIT_S)).version, 2)

    async def test_what_is_rare_runs_in_a_thread(self) -> None:
        self.leader.handlers[Kind.CHANGE] = lambda _: Refuse(ErrorCode.NOT_A_MEMBER)
        with self.assertRaises(RefusedError):
            await self.client.remove(self.follower.address)
        with self.assertRaisesRegex(TypeError, "unexpected keyword"):
            await self.client.remove(who="x", how="y")


if __name__ == "__main__":
    unittest.main()
