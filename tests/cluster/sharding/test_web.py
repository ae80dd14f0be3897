"""HTTP and SQS in front of a store of two shards."""

import asyncio
import json
import logging
import unittest

from raftnet import shards
from raftnet.client import AsyncClient, Client
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.service import Service
from raftnet.web.sqs import deadletters
from tests.support import forks
from tests.support.stores import WAIT_S, store_of
from tests.web.api.asking import lift_time_limits
from tests.web.sqs.asking import SqsCase

JSON = {"accept": "application/json"}


def setUpModule():
    forks.instead_of_starts()
    WebTest.clusters = unittest.enterModuleContext(store_of(2))


class WebTest(SqsCase):
    def setUp(self):
        self.operator = self.enterContext(Client(self.clusters[0].endpoint, WAIT_S))

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        lift_time_limits(self)
        logging.disable(logging.WARNING)
        self.addCleanup(logging.disable, logging.NOTSET)
        self.use_new_process(1)

    def use_new_process(self, number):
        """Continue with another web process, which was given this shard."""
        self.client = AsyncClient(self.clusters[number - 1].endpoint, WAIT_S)
        self.service = Service(self.client)
        for close in (self.client.close, self.service.shards.close, self.service.acks.settled):
            self.addAsyncCleanup(close)
        self.api, self.dispatcher = Api(self.service, Router(ROUTES)), self.new_dispatcher()

    async def put_on(self, number, *names):
        await asyncio.to_thread(shards.move, self.operator, list(names), number)

    async def test_a_watch_of_several_shards_is_refused(self):
        await self.get("/kv/?prefix=flag")
        for query in ("prefix=flag", "prefix=flag&after=5", "prefix=flag&current=true"):
            answer = await self.get(f"/watch?{query}")
            self.assertEqual(answer.status, 409)
            self.assertIn(b"a watch cannot span shards", answer.body)

    async def test_an_idempotency_key_at_another_process_after_a_move(self):
        await self.put_on(1, b"once")
        first = await self.post("/queues/once", "m", idempotency_key="k")
        await self.put_on(2, b"once")
        self.use_new_process(2)
        again = await self.post("/queues/once", "m", idempotency_key="k")
        self.assertEqual((again.status, again.body), (first.status, first.body))
        self.assertEqual(
            [each.id for each in await self.client.queue("once").peek(9)], [int(first.body)]
        )

    async def test_a_reused_idempotency_key_is_refused_after_a_move(self):
        put, enqueue = '[{"put": "own/k", "value": "v"}]', '[{"enqueue": "own", "json": [1]}]'
        await self.put_on(1, b"own")
        first = await self.post("/execute", put, idempotency_key="k")
        await self.put_on(2, b"own")
        self.use_new_process(2)
        self.assertEqual((await self.post("/execute", enqueue, idempotency_key="k")).status, 422)
        again = await self.post("/execute", put, idempotency_key="k")
        self.assertEqual((again.status, again.body), (200, first.body))

    async def test_a_fifo_queue_across_a_move(self):
        async def send(body):
            return await self.sqs(
                "SendMessage",
                "o.fifo",
                MessageBody=body,
                MessageGroupId="g",
                MessageDeduplicationId=body,
            )

        await self.put_on(1, b"o.fifo")
        await self.create("o.fifo", VisibilityTimeout="600")
        first, _ = await send("1"), await send("2")
        (message,) = await self.receive("o.fifo")
        await self.put_on(2, b"o.fifo")
        self.use_new_process(1)
        self.assertEqual((await send("1"))["MessageId"], first["MessageId"])
        self.assertEqual(await self.receive("o.fifo"), [])  # its group is still blocked
        await self.sqs("DeleteMessage", "o.fifo", ReceiptHandle=message["ReceiptHandle"])
        self.assertEqual([each["Body"] for each in await self.receive("o.fifo")], ["2"])
        self.assertEqual(
            (await self.sqs("GetQueueAttributes", "o.fifo", AttributeNames=["VisibilityTimeout"]))[
                "Attributes"
            ],
            {"VisibilityTimeout": "600"},
        )

    async def test_a_late_receipt_and_a_move_task_after_a_move(self):
        await self.put_on(1, b"slow", b"slow-dead")
        await self.create("slow-dead")
        arn = "arn:aws:sqs:local:000000000000:slow-dead"
        await self.create(
            "slow", RedrivePolicy=json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
        )
        await self.client.queue("slow").enqueue_batch(["late", "failed"])
        late, failed = await self.receive("slow", MaxNumberOfMessages=2)
        for message in (late, failed):
            await self.sqs(
                "ChangeMessageVisibility",
                "slow",
                VisibilityTimeout=0,
                ReceiptHandle=message["ReceiptHandle"],
            )
        await self.put_on(2, b"slow", b"slow-dead")
        self.use_new_process(1)
        await self.sqs("DeleteMessage", "slow", ReceiptHandle=late["ReceiptHandle"])
        self.assertEqual(await self.receive("slow"), [])
        await self.sqs("StartMessageMoveTask", SourceArn=arn)
        again = await self.receive("slow", MaxNumberOfMessages=2, WaitTimeSeconds=20)
        self.assertEqual([each["MessageId"] for each in again], [failed["MessageId"]])
        await asyncio.gather(*deadletters._RUNNING)

    async def test_a_redrive_policy_across_shards_gives_the_command(self):
        await self.put_on(1, b"main")
        await self.put_on(2, b"failed")
        await self.create("failed")
        policy = json.dumps(
            {"deadLetterTargetArn": "arn:aws:sqs:local:000000000000:failed", "maxReceiveCount": 3}
        )
        text = await self.refused(
            "InvalidParameterValue",
            "CreateQueue",
            QueueName="main",
            Attributes={"RedrivePolicy": policy},
        )
        self.assertRegex(text, "raftnet shards move (main failed|failed main) --to")

    async def test_the_table_and_the_status_of_each_shard(self):
        rows = (await self.get("/shards", **JSON)).json["shards"]
        self.assertEqual(
            [row["addresses"] for row in rows], [cluster.addresses for cluster in self.clusters]
        )
        for query, cluster in (("", 0), ("?shard=1", 0), ("?shard=2", 1)):
            for path in ("/status", "/metrics"):
                answer = await self.get(path + query, **JSON)
                self.assertEqual(
                    [each.addresses[0].encode() in answer.body for each in self.clusters],
                    [cluster == 0, cluster == 1],
                )
        self.assertEqual(
            [(await self.get(f"/status?shard={text}")).status for text in "3x0"], [404, 400, 400]
        )


if __name__ == "__main__":
    unittest.main()
