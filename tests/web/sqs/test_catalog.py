"""The key that stores a queue's attributes and tags, and each web process's cache of it."""

import json
from unittest import mock

from raftnet.web.sqs import catalog
from tests.web.sqs.test_queues import QueuesCase


class CatalogTest(QueuesCase):
    async def test_another_web_process_sees_a_change_after_one_second(self):
        clock = self.enterContext(mock.patch.object(catalog, "clock", return_value=0.0))
        other = self.new_dispatcher()
        large = {"MessageBody": "x" * 2000}
        await self.refused("QueueDoesNotExist", "SendMessage", "q", dispatcher=other, **large)
        await self.create("q")
        for dispatcher in (self.dispatcher, other):  # a missing queue is not cached
            await self.sqs("SendMessage", "q", dispatcher=dispatcher, **large)
        await self.change("q", MaximumMessageSize="1024")
        await self.refused("InvalidParameterValue", "SendMessage", "q", **large)
        clock.return_value, served = 0.999, self.node.served
        await self.sqs("SendMessage", "q", dispatcher=other, **large)
        self.assertEqual(self.node.served, served + 1)
        clock.return_value = 1.0
        await self.refused("InvalidParameterValue", "SendMessage", "q", dispatcher=other, **large)
        await self.receive("q")
        await self.sqs("DeleteQueue", "q")
        await self.refused("QueueDoesNotExist", "ReceiveMessage", "q")
        clock.return_value = 2.0
        await self.refused("QueueDoesNotExist", "ReceiveMessage", "q", dispatcher=other)

    async def test_a_read_that_a_change_overtakes_is_not_cached(self):
        self.enterContext(mock.patch.object(catalog, "clock", return_value=0.0))
        await self.create("q")
        lookup = catalog.lookup

        async def overtaken(*arguments):
            old = await lookup(*arguments)
            await self.change("q", MaximumMessageSize="1024")
            return old

        with mock.patch.object(catalog, "lookup", overtaken):
            await self.receive("q")
        await self.refused("InvalidParameterValue", "SendMessage", "q", MessageBody="x" * 2000)

    async def test_a_key_with_other_data_is_never_changed(self):
        record = {"attributes": {}, "tags": {}, "created": 1, "modified": 1}
        for value in (
            b"",
            b"\xff",
            b"{}",
            b"[" * 5000,
            b'{"created": 1, "modified": 2}',
            json.dumps(record | {"attributes": {"DelaySeconds": "soon"}}),
            json.dumps(record | {"dedup_prefix": "\ud800"}),
            json.dumps(record | {"tags": {"a": 1}}),
        ):
            await self.client.kv_put("q/sqs", value)
            item = await self.client.kv_get("q/sqs")
            await self.refused("QueueDoesNotExist", "GetQueueUrl", QueueName="q")
            self.assertIn(
                "other data",
                await self.refused("InvalidParameterValue", "CreateQueue", QueueName="q"),
            )
            await self.client.queue("q").enqueue("native")
            await self.refused("InvalidParameterValue", "TagQueue", "q", Tags={"a": "1"})
            await self.refused(
                "InvalidParameterValue",
                "SetQueueAttributes",
                "q",
                Attributes={"MessageRetentionPeriod": "60"},
            )
            self.assertEqual(len(await self.receive("q")), 1)
            await self.sqs("DeleteQueue", "q")
            self.assertEqual(
                (await self.client.kv_get("q/sqs"), await self.client.queues()), (item, [])
            )

    async def test_a_name_may_be_too_long_for_a_key(self):
        for name in ("x" * 251, "x" * 252):
            await self.client.queue(name).enqueue("native")
        await self.sqs("TagQueue", "x" * 251, Tags={"a": "1"})
        self.assertIn(
            "255 bytes",
            await self.refused("InvalidParameterValue", "TagQueue", "x" * 252, Tags={"a": "1"}),
        )
