"""MessageCase: shortcuts for the tests of operations on messages, and a cluster whose time stands
still until a test lets it pass."""

import asyncio

from raftnet.wire import commands
from tests.client.clustertime import ClusterTime
from tests.web.api.asking import LIMIT_S
from tests.web.sqs.asking import SqsCase

FIFO = "q.fifo"


class MessageCase(SqsCase):
    """The standard queue "q" exists. Its attributes are the defaults."""

    async def asyncSetUp(self):
        self._time = ClusterTime(self.cluster)
        # The client's clock does not jump with the cluster's, so its sessions must outlast that.
        self.cluster.machine.executor.config.session_expiry_ms = 10**9
        await super().asyncSetUp()
        await self.create("q")

    def let_pass(self, seconds):
        """Advance the cluster's time, and carry out everything that is then due."""
        self._time.let_pass(seconds)
        self.cluster.internal(commands.encode_time())

    async def until(self, condition):
        """Wait until the function returns a true value."""
        async with asyncio.timeout(LIMIT_S):
            while not condition():
                await asyncio.sleep(0.001)

    async def send(self, body="x", queue="q", **fields):
        """Return the answer to a SendMessage."""
        return await self.sqs("SendMessage", queue, MessageBody=body, **fields)

    async def send_fifo(self, body, group="g", dedup=None, queue=FIFO, **fields):
        """Send a message with a group. Its deduplication id is its body, unless one is given."""
        return await self.send(
            body, queue, MessageGroupId=group, MessageDeduplicationId=dedup or body, **fields
        )

    async def batch(self, operation, entries, queue="q", **options):
        """Return the answer to a batch, whose entries get the Ids "0", "1" and so on."""
        return await self.sqs(
            operation,
            queue,
            **options,
            Entries=[{"Id": str(number)} | entry for number, entry in enumerate(entries)],
        )

    async def bodies(self, queue="q", **options):
        """Receive up to 10 messages, and return their bodies."""
        return [
            message["Body"]
            for message in await self.receive(queue, MaxNumberOfMessages=10, **options)
        ]

    async def delete(self, message, queue="q"):
        """Delete a message that was received."""
        await self.sqs("DeleteMessage", queue, ReceiptHandle=message["ReceiptHandle"])

    async def drain(self, queue="q"):
        """Receive and delete messages one by one until none is visible, and return the bodies."""
        bodies = []
        while messages := await self.receive(queue):
            bodies.append(messages[0]["Body"])
            await self.delete(messages[0], queue)
        return bodies

    async def counts(self, queue="q"):
        """Return how many messages are waiting, in flight and delayed."""
        found = await self.client.queue(queue).describe()
        return found.ready + found.behind, found.leased, found.delayed


def text(value, data_type="String"):
    """Return an attribute with a StringValue."""
    return {"DataType": data_type, "StringValue": value}


def binary(in_base64, data_type="Binary"):
    """Return an attribute with a BinaryValue."""
    return {"DataType": data_type, "BinaryValue": in_base64}


def summary(answer):
    """Return the Ids of a batch's successful entries, and the error code of each other Id."""
    return (
        [entry["Id"] for entry in answer["Successful"]],
        {entry["Id"]: entry["Code"] for entry in answer["Failed"]},
    )
