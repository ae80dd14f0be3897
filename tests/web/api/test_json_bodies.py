"""The limits on JSON bodies, and how long their documents stay in memory. long_json_bodies.py
measures the memory and the times."""

import asyncio
import gc
import json
import sys
import threading
import weakref
from types import SimpleNamespace
from unittest import mock

from raftnet.client import AsyncClient
from raftnet.client.transactions import JsonObject
from raftnet.errors import MalformedError
from raftnet.web.api import bodies, lists
from raftnet.web.http.messages import Request
from raftnet.web.sqs import fields
from tests.web.api.asking import LIMIT_S
from tests.web.sqs.asking import Refusal, SqsCase

LONG = " " * 70_000  # makes a body long enough for the thread


def nested(levels: int) -> str:
    return "[" * levels + "]" * levels


class Limits(SqsCase):
    async def test_each_route_names_the_limit_that_a_body_exceeds(self):
        too_many = "[" + "0," * lists.VALUES_MAX + "0]"
        for method, path, body, status, words in (
            ("POST", "/execute", nested(1_001), 400, "more than 1,000 levels"),
            ("PUT", "/queues/q", nested(32_000), 400, "more than 1,000 levels"),
            ("POST", "/execute", too_many, 413, "more than 1,100,000 values"),
            ("PUT", "/queues/q", str([0] * 1_001), 400, "more than 1,000 values"),
        ):
            with self.subTest(path=path, words=words):
                answer = await self.ask(method, path, body)
                self.assertEqual(answer.status, status)
                self.assertIn(words, answer.detail)

    async def test_an_event_has_at_most_100_levels(self):
        path = f"/queues/q/jobs/{await self.client.queue('q').enqueue('job')}/events/paid"
        for padding in ("", LONG):
            answer = await self.post(path, nested(101) + padding)
            self.assertEqual(answer.status, 400)
            self.assertIn("more than 100 levels", answer.detail)
        self.assertEqual((await self.post(path, nested(100))).status, 204)

    async def test_the_densest_payloads_that_fit_are_within_the_limit(self):
        payload = f"[{', '.join([nested(990)] * 528)}]"
        operation = f'{{"put": "k", "json": {payload}}}'
        answer = await self.post("/execute", f"[{operation}, {operation}]")
        self.assertEqual(answer.status, 200)
        self.assertEqual((await self.client.kv_get("k")).value, payload.encode())

    async def test_sqs_refuses_a_request_that_is_large_in_memory(self):
        await self.create("q")
        text = "x" * fields.CHARACTERS_MAX
        for operation, unknown, code, words in (
            ("SendMessage", [[]] * 5_000, "InvalidParameterValue", "5,000 values"),
            ("SendMessage", {"a": [text]}, "InvalidParameterValue", "2,097,152 characters"),
            ("SendMessageBatch", {text: 1}, "BatchRequestTooLong", "2,097,152 characters"),
        ):
            with self.subTest(words), self.assertRaisesRegex(Refusal, words) as raised:
                await self.sqs(operation, "q", MessageBody="x", Unknown=unknown)
            self.assertEqual(raised.exception.code, code)

    async def test_sqs_accepts_the_batch_with_the_most_values(self):
        await self.create("q")
        attribute = {"DataType": "String", "StringValue": "x", "BinaryValue": None}
        attribute |= {"StringListValues": [], "BinaryListValues": []}
        entry = {
            "MessageBody": json.dumps([[]] * 25_000),
            "MessageAttributes": {f"a{number}": attribute for number in range(10)},
            "MessageSystemAttributes": {"AWSTraceHeader": attribute},
        }
        entries = [entry | {"Id": str(number)} for number in range(10)]
        answer = await self.sqs("SendMessageBatch", "q", Entries=entries)
        self.assertEqual(len(answer["Successful"]), 10)


class Memory(SqsCase):
    def read_long_body(self, read):
        call = SimpleNamespace(request=Request("POST", "/")._replace(body=LONG.encode()))
        return bodies.read_json_body(call, read)

    async def test_a_transaction_waits_for_the_cluster_without_its_document(self):
        count = 10_000
        send = AsyncClient._send
        blocks = []

        def count_and_send(client, request):
            async def sending():
                blocks.append(sys.getallocatedblocks())
                return await send(client, request)

            return sending()

        await self.post("/execute", '[{"get": "k"}]' + LONG)  # connects, and starts the thread
        for operation in (
            {"put": "k", "json": [[]] * count},
            {"enqueue": "q", "messages": ["ab"] * count},
            {"ack": "1:1", "result": [[]] * count},
        ):
            for padding in ("", LONG):
                body = json.dumps([operation]) + padding
                gc.collect()
                before = sys.getallocatedblocks()
                with mock.patch.object(AsyncClient, "_send", count_and_send):
                    await self.post("/execute", body)
                self.assertLess(blocks.pop() - before, count / 2, list(operation))

    async def test_invalid_settings_do_not_wait_for_the_cluster(self):
        for settings in ({"dead_letter": "\\xff", "ttl": [[]]}, {"dead_letter": "\\xff" * 256}):
            self.assertEqual((await self.put("/queues/q", json.dumps(settings))).status, 400)
        self.assertEqual(self.node.served, 0)

    async def test_long_bodies_are_read_one_at_a_time(self):
        all_have_arrived = threading.Event()

        def read(_body):
            all_have_arrived.wait(LIMIT_S)
            return threading.current_thread()

        readings = asyncio.gather(*(self.read_long_body(read) for _ in range(4)))
        asyncio.get_running_loop().call_soon(all_have_arrived.set)
        self.assertEqual(len(set(await readings)), 1)
        self.assertTrue(gc.isenabled())

    async def test_an_error_does_not_keep_the_document(self):
        documents = []

        def check(document):
            documents.append(weakref.ref(document))
            raise ValueError

        def read(_body):
            document = JsonObject()
            try:
                check(document)
            except ValueError as error:
                raise MalformedError("wrong") from error

        (error,) = await asyncio.gather(self.read_long_body(read), return_exceptions=True)
        self.assertIsInstance(error, MalformedError)
        self.assertIsNone(documents[0]())
