"""Frameworks and unittest.mock can tell which methods must be awaited."""

import inspect
import unittest
from unittest import mock

from raftnet import App
from raftnet.client import AsyncClient, AsyncQueue, Client, Queue
from raftnet.client.aio.job import AsyncJob
from tests.support.fakenode import FakeCluster


class CoroutineFunctionsTest(unittest.IsolatedAsyncioTestCase):
    def test_only_iterators_and_methods_without_requests_are_plain(self):
        plain = {
            name
            for kind in (AsyncClient, AsyncQueue, AsyncJob)
            for name, method in vars(kind).items()
            if inspect.isfunction(method)
            and not name.startswith("_")
            and not inspect.iscoroutinefunction(method)
        }
        self.assertEqual(
            plain,
            {
                "blocking",
                "consume",
                "dequeue_pieces",
                "enqueue_command",
                "enqueue_stream",
                "job",
                "keep_connections",
                "keep_replies",
                "kv_list",
                "leadership",
                "lease_pieces",
                "lock",
                "log",
                "queue",
                "watch",
            },
        )

    def test_the_blocking_methods_stay_plain(self):
        for kind in (Client, Queue):
            self.assertEqual(inspect.getmembers(kind, inspect.iscoroutinefunction), [])

    async def test_mocks_can_be_awaited(self):
        with mock.patch.object(AsyncQueue, "enqueue", return_value=7):
            self.assertEqual(await AsyncClient().queue().enqueue("a"), 7)
        for queue in (mock.create_autospec(AsyncQueue, instance=True), mock.Mock(AsyncQueue)):
            await queue.enqueue("a")
            queue.enqueue.assert_awaited_once_with("a")

    async def test_arguments_are_read_at_the_call(self):
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        async with AsyncClient(cluster.node().address) as client:
            numbers = [1]
            enqueueing = client.queue().enqueue(json=numbers)
            numbers.clear()
            await enqueueing
        self.assertEqual(cluster.messages(), [b"[1]"])

    async def test_an_async_task_is_an_async_callable(self):
        @App("shop").task
        async def double(number: int) -> int:
            return 2 * number

        self.assertTrue(inspect.iscoroutinefunction(double.__call__))
        self.assertEqual(await double(2), 4)


if __name__ == "__main__":
    unittest.main()
