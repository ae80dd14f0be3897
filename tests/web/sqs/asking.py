"""SQS calls to a web process without sockets, on a cluster that is played in this process."""

import asyncio
import json
import logging

from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.auth.crosssite import Guard
from raftnet.web.http.messages import Request
from raftnet.web.service import Service
from raftnet.web.sqs.dispatcher import Dispatcher
from tests.web.api.asking import ApiCase


class Refusal(Exception):
    """An error of SQS. `code` is its name in the service model."""

    def __init__(self, response):
        found = json.loads(response.body)
        super().__init__(found["message"])
        self.status, self.code = response.status, found["__type"].partition("#")[2]


class SqsCase(ApiCase):
    """`sqs` makes a call. `client` and the methods of ApiCase use the same cluster."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        logging.disable(logging.WARNING)
        self.addCleanup(logging.disable, logging.NOTSET)
        self.service = Service(self.client)
        self.addAsyncCleanup(self.service.acks.settled)
        self.api = Api(self.service, Router(ROUTES))
        self.dispatcher = self.new_dispatcher()

    def new_dispatcher(self, is_read_only=False):
        """Return the SQS side of another web process."""
        return Dispatcher(self.service, None, Guard(True, (), is_read_only), False)

    async def respond(self, operation, body, invocation="", dispatcher=None, headers=None):
        """Return the Response to a body. The caller must await its `told`, if it has one."""
        headers = {
            "host": "localhost:8080",
            "x-amz-target": f"AmazonSQS.{operation}",
            "content-length": str(len(body)),
            "amz-sdk-invocation-id": invocation,
            **(headers or {}),
        }
        head = Request("POST", "/", "", headers)
        work = (dispatcher or self.dispatcher).begin(head)
        assert not isinstance(work, asyncio.Future)
        return await work.answer(head._replace(body=body))

    async def sqs(
        self,
        operation,
        queue=None,
        *,
        invocation="",
        arrives=True,
        dispatcher=None,
        headers=None,
        **fields,
    ):
        """Call an operation on the queue of that name, and return its answer. Raises Refusal."""
        if queue is not None:
            fields["QueueUrl"] = url_of(queue)
        response = await self.respond(
            operation, json.dumps(fields).encode(), invocation, dispatcher, headers
        )
        if response.told is not None:
            await response.told(arrives)
        if response.status != 200:
            raise Refusal(response)
        return json.loads(response.body)

    async def create(self, name, **attributes):
        """Create a queue, which is a FIFO queue if its name says so."""
        if name.endswith(".fifo"):
            attributes["FifoQueue"] = "true"
        await self.sqs("CreateQueue", QueueName=name, Attributes=attributes)

    async def receive(self, queue, **options):
        """Return the messages of one ReceiveMessage."""
        return (await self.sqs("ReceiveMessage", queue, **options)).get("Messages", [])

    async def refused(self, code, *call, **options):
        """Check that a call fails with this code and a one-line message, and return the message."""
        with self.assertRaises(Refusal) as raised:
            await self.sqs(*call, **options)
        self.assertEqual(raised.exception.code, code, raised.exception)
        self.assertTrue(str(raised.exception).isprintable(), raised.exception)
        return str(raised.exception)


def url_of(queue):
    """Return a queue's URL."""
    return f"http://localhost:8080/000000000000/{queue}"
