"""Messages that are sent through SQS, HTTP or the library, and received through another of them."""

import asyncio
import base64
import json
from unittest import mock

from raftnet.client import Attribute, Client, Contents, MalformedError, unwrap_sqs
from raftnet.client.aio.queue import AsyncQueue
from raftnet.input.messageuuids import id_in_uuid
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.dashboard import consumerreads, consumersurvey, queueview, workers
from raftnet.wire.envelope import MARK, wrap
from tests.web.sqs.asking import SqsCase

BODY = "héllo"
SENT = {
    "kind": {"DataType": "String", "StringValue": "mail"},
    "raw": {"DataType": "Binary", "BinaryValue": "/wA="},
}
ATTRIBUTES = {"kind": Attribute("String", "mail"), "raw": Attribute("Binary", b"\xff\0")}
TRACE = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1"}}
# The options of SendMessage, and the contents that the library then finds.
KINDS = (
    ({}, Contents(BODY.encode())),
    ({"MessageAttributes": SENT}, Contents(BODY.encode(), ATTRIBUTES)),
    ({"MessageSystemAttributes": TRACE}, Contents(BODY.encode(), trace_header="Root=1")),
)
LOOKALIKE = MARK + b"no envelope"
JSON = {"accept": "application/json"}


class CrossingCase(SqsCase):
    """The SQS queue "q", and the routes of HTTP and of the dashboard's view of a queue."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.service.page = mock.Mock(
            report=None, leader=mock.AsyncMock(return_value=self.node.address)
        )
        self.api = Api(self.service, Router((*ROUTES, *queueview.ROUTES)))
        self.queue = self.client.queue("q")
        await self.create("q")

    async def send(self, body=BODY, queue="q", **options):
        sent = await self.sqs("SendMessage", queue, MessageBody=body, **options)
        return id_in_uuid(sent["MessageId"])

    async def received(self):
        """Receive and delete one message through SQS. Returns its body and attributes."""
        (message,) = await self.receive("q", MessageAttributeNames=["All"])
        await self.sqs("DeleteMessage", "q", ReceiptHandle=message["ReceiptHandle"])
        return message["Body"], message.get("MessageAttributes", {})


class ToHttpTest(CrossingCase):
    async def test_take_and_lease_return_the_body(self):
        for number, (options, _) in enumerate(KINDS):
            for route in ("take", "lease"):
                await self.send(**options)
                await self.send(**options)
                await self.send(**options)
                key = {"idempotency_key": f"key{number}"}
                for headers in ({}, key, key):  # the last one is a retry
                    found = await self.post(f"/queues/q/{route}", **headers)
                    self.assertEqual(found.body, BODY.encode())
                    self.assertTrue(found.headers["Content-Type"].startswith("text/plain"))
                (message,) = (await self.post(f"/queues/q/{route}", **JSON)).json
                self.assertEqual((message["text"], message.get("base64")), (BODY, None))

    async def test_peek_and_listings_return_the_body(self):
        ids = [await self.send(**options) for options, _ in KINDS]
        self.assertEqual(
            (await self.get("/queues/q?peek")).json,
            [{"id": number, "text": BODY} for number in ids],
        )
        await self.queue.lease(60, 2, consumer="me")
        listed = (await self.get("/queues/q/messages")).json["messages"]
        single = [(await self.get(f"/queues/q/messages/{each['id']}")).json for each in listed]
        for messages in (listed, single):
            self.assertEqual(
                [(each["text"], each.get("base64"), each["state"]) for each in messages],
                [(BODY, None, state) for state in ("ready", "leased", "leased")],
            )
            self.assertEqual(messages[-1]["lease"]["consumer"], "me")

    async def test_a_transaction_returns_the_bodies(self):
        for options, _ in KINDS * 2:
            await self.send(**options)
        found = await self.post(
            "/execute",
            json.dumps(
                [
                    {"peek": "q", "count": 3},
                    {"dequeue": "q", "count": 3},
                    {"lease": "q", "count": 3, "seconds": 60},
                ]
            ),
        )
        self.assertEqual(
            [[each["text"] for each in result["messages"]] for result in found.json],
            [[BODY] * 3] * 3,
        )

    async def test_a_fifo_message_has_its_body_and_group(self):
        await self.create("f.fifo")
        await self.send(queue="f.fifo", MessageGroupId="g", MessageDeduplicationId="d")
        self.assertEqual(unwrap_sqs((await self.client.queue("f.fifo").peek())[0]).dedup_id, "d")
        found = await self.post("/queues/f.fifo/take")
        self.assertEqual((found.body, found.headers["Group"]), (BODY.encode(), "g"))

    async def test_a_message_that_goes_back_keeps_its_attributes(self):
        await self.send(MessageAttributes=SENT)
        for route in ("take", "lease"):
            self.assertEqual((await self.post(f"/queues/q/{route}", arrives=False)).status, 200)
        for path in ("/nack/{}?delay=0", "/reject/{}"):
            receipt = (await self.post("/queues/q/lease")).headers["Receipt"]
            self.assertEqual((await self.post(path.format(receipt))).status, 204)
        (dead,) = (await self.get("/queues/q/messages?state=dead")).json["messages"]
        self.assertEqual(dead["text"], BODY)
        self.assertEqual((await self.post("/queues/q.dead/redrive")).status, 200)
        self.assertEqual(await self.received(), (BODY, SENT))

    async def test_bytes_from_the_library_are_unchanged(self):
        for data in (BODY.encode(), b"", b"\0\xff", LOOKALIKE):
            await self.queue.enqueue(data)
            self.assertEqual((await self.post("/queues/q/take")).body, data)


class ToSqsTest(CrossingCase):
    async def test_text_and_other_bytes_from_http_and_the_library(self):
        encoded = {"raftnet.encoding": {"DataType": "String", "StringValue": "base64"}}
        for send in (lambda data: self.post("/queues/q", data), self.queue.enqueue):
            await send(BODY.encode())
            self.assertEqual(await self.received(), (BODY, {}))
            for data in (b"\0\xff", LOOKALIKE):
                await send(data)
                self.assertEqual(await self.received(), (base64.b64encode(data).decode(), encoded))

    async def test_the_library_forwards_a_message_with_its_attributes(self):
        await self.send(MessageAttributes=SENT)
        await self.queue.enqueue((await self.queue.dequeue()).data)
        self.assertEqual(await self.received(), (BODY, SENT))


class ToLibraryTest(CrossingCase):
    async def test_messages_have_all_bytes_and_can_be_unwrapped(self):
        client = self.enterContext(Client([self.node.address]))
        for options, contents in KINDS:
            await self.send(**options)
            await self.send(**options)
            for message in (
                await asyncio.to_thread(client.queue("q").dequeue),
                *await self.queue.lease(60),
            ):
                self.assertEqual(message.data, wrap(contents))
                self.assertEqual(unwrap_sqs(message), contents)
                self.assertEqual(unwrap_sqs(message.data), contents)

    async def test_a_message_from_http_is_only_a_body(self):
        for data in (BODY.encode(), b"", LOOKALIKE):
            await self.post("/queues/q", data)
            found = unwrap_sqs(await self.queue.dequeue())
            self.assertEqual(found, (data, {}, "", ""))
            found.attributes["changed"] = ATTRIBUTES["kind"]
        with self.assertRaisesRegex(MalformedError, "a Message or its bytes, not str"):
            unwrap_sqs(BODY)


class DashboardTest(CrossingCase):
    async def send_padded(self, body, padding):
        """Send a message with an attribute of this length."""
        return await self.send(
            body, MessageAttributes={"pad": {"DataType": "String", "StringValue": "p" * padding}}
        )

    async def rows(self):
        found = (await self.get("/page/queues/q/messages")).json["messages"]
        return [(row["text"], row["size"], row["cut"]) for row in found]

    def watch_reads(self, before_read=None):
        """Return a list that gets the preview's length for each read of a single message."""
        lengths, inspect = [], AsyncQueue.inspect

        async def watched(queue, *arguments, **query):
            if query.get("id"):
                lengths.append(query["preview"])
                if before_read:
                    await before_read()
            return await inspect(queue, *arguments, **query)

        self.enterContext(mock.patch.object(AsyncQueue, "inspect", watched))
        return lengths

    async def test_previews_sizes_and_whole_texts_are_those_of_the_body(self):
        long = "x" + "é" * 5_000
        for padding in (1, 100, 300, 1_900, 5_000, 100_000):
            await self.queue.purge()
            ids = [await self.send_padded(body, padding) for body in (BODY, "y" * 200, long)]
            self.assertEqual(
                await self.rows(),
                [(BODY, 6, False), ("y" * 200, 200, False), (long[:100], 10_001, True)],
                padding,
            )
            self.assertEqual(
                (await self.get(f"/page/queues/q/messages/{ids[-1]}")).json["text"], long
            )

    async def test_only_a_cut_envelope_costs_another_read(self):
        reads = self.watch_reads()
        await self.send("x" * 5_000)
        await self.send(MessageAttributes=SENT)
        await self.rows()
        self.assertEqual(reads, [])
        await self.send("x" * 5_000, MessageAttributes=SENT)
        await self.rows()
        self.assertEqual(reads, [2_048])

    async def test_a_lookalike_is_shown_as_it_is(self):
        data = MARK + b"x" * 3_000
        await self.queue.enqueue(data)
        self.assertEqual(
            await self.rows(), [(data[:200].decode(errors="backslashreplace"), len(data), True)]
        )

    async def test_a_preview_is_empty_past_the_limit_or_if_its_message_is_gone(self):
        for _ in range(5):
            await self.send_padded(BODY, 40_000)
        self.assertEqual(
            [(text, cut) for text, _, cut in await self.rows()], [(BODY, False)] * 4 + [("", True)]
        )
        self.watch_reads(self.queue.purge)
        self.assertEqual([(text, cut) for text, _, cut in await self.rows()], [("", True)] * 5)

    async def test_the_workers_view_reads_only_the_bodies_that_it_shows(self):
        await self.send_padded("z" * 500, 300)
        for _ in range(consumerreads.MESSAGES_SHOWN + 1):
            await self.send_padded(BODY, 300)
        await self.queue.lease(60, 100, consumer="me")
        reads, survey = self.watch_reads(), consumersurvey.Survey()
        survey.note(
            1, {b"q": await consumerreads.read_queue(self.client, self.node.address, b"q", 100, 1)}
        )
        (row,) = workers.workers_object(survey, "")["consumers"]
        self.assertEqual(
            [each["text"] for each in row["messages"]],
            ["z" * 120 + "…"] + [BODY] * (consumerreads.MESSAGES_SHOWN - 1),
        )
        self.assertEqual((row["held"], len(reads)), (12, consumerreads.MESSAGES_SHOWN))
