"""AsyncClient and real nodes: consumers are cancelled all the time, and leaders are killed. Each
message comes once."""

import asyncio
import contextlib
import random
import unittest

from raftnet.client import AsyncClient, AsyncQueue, RaftnetError
from tests.thorough import only_thorough
from tools.processes import LocalCluster

MESSAGES = 3_000
CONSUMERS = 20


class Consumers:
    """Of one queue."""

    def __init__(self, queue: AsyncQueue) -> None:
        self.got: list[str] = []
        self.is_over = False
        self._queue = queue

    async def take(self, seed: int) -> None:
        """With a time limit that often strikes while a message is on its way."""
        chance = random.Random(seed)
        while not self.is_over:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(chance.choice((0.001, 0.003, 0.01, 0.1))):
                    message = await self._queue.dequeue(wait_s=chance.choice((0.0, 1.0, 60.0)))
                    if message is not None:
                        self.got.append(message.text)


async def copy(client: AsyncClient, seed: int) -> None:
    """From q to done, in a loop that is cancelled all the time."""
    chance = random.Random(seed)
    while True:
        with contextlib.suppress(TimeoutError, RaftnetError):
            async with asyncio.timeout(chance.choice((0.01, 0.1, 1.0))):
                async for message in client.queue("q").consume(lease_s=5, prefetch=5):
                    async with message:
                        await client.execute(
                            [{"ack": message}, {"enqueue": "done", "messages": [message.data]}]
                        )


@only_thorough
class KilledTest(unittest.TestCase):
    def test_no_message_is_lost_or_doubled(self) -> None:
        with LocalCluster(3) as cluster:
            cluster.start()
            asyncio.run(self.consume(cluster))

    def test_loops_deal_with_each_message_once(self) -> None:
        with LocalCluster(3) as cluster:
            cluster.start()
            asyncio.run(self.copy(cluster))

    async def copy(self, cluster: LocalCluster) -> None:
        numbers = [str(number) for number in range(MESSAGES)]
        async with AsyncClient(cluster.addresses) as client:
            await client.queue("q").configure(delivery_limit=1_000)
            await client.queue("q").enqueue_many(numbers)
            tasks = [asyncio.create_task(copy(client, seed)) for seed in range(CONSUMERS)]
            for _ in range(3):
                await asyncio.sleep(0.5)
                node = await asyncio.to_thread(cluster.leader)
                node.kill()
                node.start()
            async with asyncio.timeout(60.0):
                while (await client.queue("done").size()).messages < MESSAGES:
                    await asyncio.sleep(0.1)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            done = [message.text for message in await client.queue("done").dequeue_many(9_999)]
            left = await client.queue("q").describe()
        self.assertEqual(sorted(done, key=int), numbers)
        self.assertEqual((left.ready, left.leased, left.delayed), (0, 0, 0))

    async def consume(self, cluster: LocalCluster) -> None:
        told: list[dict] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, about: told.append(about))
        servers = cluster.addresses
        async with AsyncClient(servers) as client, AsyncClient(servers) as other:
            consumers = Consumers(client.queue("q"))
            tasks = [asyncio.create_task(consumers.take(seed)) for seed in range(CONSUMERS)]
            for number in range(MESSAGES):
                await other.queue("q").enqueue(str(number))
                if number % 1_000 == 500:
                    node = await asyncio.to_thread(cluster.leader)
                    node.kill()
                    node.start()
            await asyncio.sleep(1.0)
            consumers.is_over = True
            await asyncio.gather(*tasks)
            await client.close()
            left = [message.text for message in await other.queue("q").dequeue_many(MESSAGES)]
        self.assertEqual(told, [])
        self.assertEqual(sorted(consumers.got + left, key=int), list(map(str, range(MESSAGES))))


if __name__ == "__main__":
    unittest.main()
