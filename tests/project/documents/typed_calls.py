"""Calls that the manual describes in words, with the types of their results. long_types.py checks
this file, and nothing runs it. Each `type: ignore` marks a mistake that must be reported."""

from datetime import UTC, datetime
from typing import assert_type
from uuid import uuid4

import raftnet
from raftnet import (
    AsyncClient,
    AsyncLeasedMessage,
    Client,
    Description,
    LeasedMessage,
    Message,
    Retry,
)

NAMES = ["a", "b"]
DUE = datetime.now(UTC)


def blocking(client: Client) -> Description:
    queue = client.queue()
    assert_type(queue.dequeue(), Message | None)
    assert_type(queue.dequeue(wait_s=1), Message | None)
    assert_type(queue.dequeue(lease_s="1m"), LeasedMessage | None)
    assert_type(queue.dequeue(1, 30), LeasedMessage | None)
    assert_type(queue.enqueue_batch(NAMES, dedup=NAMES).duplicates, list[int])
    assert_type(queue.enqueue_batch(json=[1], dedup=[7])[0], int)
    assert_type(queue.enqueue_many(json=[{}], group=7), list[int])
    queue.submit("a", delay_s=DUE, dedup=uuid4(), group=7)
    queue.enqueue("a", ttl_s=DUE)  # type: ignore[arg-type]
    queue.configure(**queue.describe().settings.by_name())
    for message in queue.consume():
        assert_type(message, LeasedMessage)
        assert_type(message.client, Client)
        message.nack(DUE)
    print(queue.describe().settings["ttl"], Retry(DUE))
    print(raftnet.Clint)  # type: ignore[attr-defined]
    return queue.describe()


async def with_asyncio(client: AsyncClient) -> Description:
    queue = client.queue()
    assert_type(await queue.dequeue(), Message | None)
    assert_type(await queue.dequeue(lease_s=30), AsyncLeasedMessage | None)
    assert_type((await queue.enqueue_batch(NAMES, dedup=NAMES)).duplicates, list[int])
    assert_type(await queue.enqueue_many(json=[{}], group=uuid4()), list[int])
    await queue.submit("a", delay_s=DUE, dedup=uuid4(), group=7)
    await queue.configure(**(await queue.describe()).settings.by_name())
    async for message in queue.consume():
        assert_type(message, AsyncLeasedMessage)
        assert_type(message.client, AsyncClient)
        await message.nack(DUE)
    return await queue.describe()
