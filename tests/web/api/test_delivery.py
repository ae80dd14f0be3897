"""Messages that several clients take at once: they are acknowledged together."""

import asyncio
import unittest
from unittest import mock

from raftnet.web.api import delivery
from raftnet.web.api.delivery import Acks
from tests.support import fakenode
from tests.web.api.asking import LIMIT_S, ApiCase


class AcksTest(ApiCase):
    """What becomes of the messages, and how many requests that takes."""

    async def take(self, count: int) -> int:
        """So many messages, each by itself; gives how many requests acknowledge them."""
        queue, acks = self.client.queue("jobs"), Acks(self.client)
        await queue.enqueue_batch(["x"] * count)
        taken = [await queue.lease(30.0) for _ in range(count)]
        before = len(self.cluster.bodies)
        for messages in taken:
            acks.add(messages)
        await acks.settled()
        requests = len(self.cluster.bodies) - before
        self.assertEqual((await queue.describe()).leased, 0)
        return requests

    async def test_those_of_a_moment_are_one_command(self) -> None:
        self.assertEqual([await self.take(count) for count in (1, 5)], [1, 1])

    async def test_no_command_has_too_many(self) -> None:
        with mock.patch.object(delivery, "_RECEIPTS_MAX", 2):
            self.assertEqual([await self.take(count) for count in (4, 5)], [2, 3])

    async def test_a_lease_that_has_ended_harms_no_other(self) -> None:
        queue, acks = self.client.queue("jobs"), Acks(self.client)
        await queue.enqueue_batch(["a", "b"])
        taken = [await queue.lease(30.0) for _ in range(2)]
        await self.client.ack(taken[0][0].receipt)
        with self.assertLogs("raftnet", "WARNING") as logged:
            for messages in taken:
                acks.add(messages)
            await acks.settled()
        self.assertEqual(len(logged.output), 1)
        self.assertEqual((await queue.describe()).leased, 0)

    async def test_without_an_answer_it_is_sent_again(self) -> None:
        self.enterContext(mock.patch.object(delivery, "_AGAIN_S", 0.0))
        queue, acks = self.client.queue("jobs"), Acks(self.client)
        for how in (fakenode.SILENT_BEFORE, fakenode.SILENT_AFTER):
            await queue.enqueue("a")
            taken = await queue.lease(30.0)
            self.node.script.append(how)
            self.client.timeout_s = 0.05
            with self.assertNoLogs("raftnet"):
                acks.add(taken)
                await acks.settled(LIMIT_S)
            self.client.timeout_s = 30.0
            self.assertEqual((await queue.describe()).leased, 0)

    async def test_a_lease_that_ended_during_an_outage_is_said(self) -> None:
        self.enterContext(mock.patch.object(delivery, "_AGAIN_S", 0.0))
        self.enterContext(mock.patch.object(delivery, "LEASE_S", 0.05))
        queue, acks = self.client.queue("jobs"), Acks(self.client)
        await queue.enqueue("a")
        taken = await queue.lease(30.0)
        await self.client.nack(taken[0].receipt, 0)
        self.client.timeout_s = 0.05
        self.node.script.append(fakenode.SILENT_BEFORE)
        with self.assertLogs("raftnet") as logged:
            acks.add(taken)
            await acks.settled(LIMIT_S)
        self.assertIn("may be redelivered", logged.output[0])

    async def test_who_looks_at_queues_does_not_wait_for_it_long(self) -> None:
        await self.post("/queues/jobs", "a")
        await self.post("/queues/jobs", "b")
        self.node.script += [None, fakenode.SILENT_BEFORE]
        await self.post("/queues/jobs/take")
        with mock.patch.object(delivery, "_SETTLED_S", 0.01):
            async with asyncio.timeout(LIMIT_S / 2):
                self.assertEqual((await self.get("/queues")).body, b"jobs\t1\n")
        self.node.connections[-1].close()  # so it is sent again at once

    async def test_nothing_has_to_follow(self) -> None:
        await self.post("/queues/jobs", "x")
        await self.post("/queues/jobs/take")
        async with asyncio.timeout(LIMIT_S / 2):
            while (await self.client.queue("jobs").describe()).leased:
                await asyncio.sleep(0.001)

    async def test_whatever_is_asked_next_comes_after_them(self) -> None:
        await self.put("/queues/jobs", '{"max_messages": 1}')
        for number in range(1, 6):
            answer = await self.post("/queues/jobs", "x")
            self.assertEqual((answer.status, answer.body), (201, b"%d\n" % number))
            self.assertEqual((await self.post("/queues/jobs/take")).body, b"x")


if __name__ == "__main__":
    unittest.main()
