"""Consumer loops as people write them, rightly or wrongly, for test_consumer_styles.py.

Each gets a `run` with the queue and the job. `run.is_last` ends the loop's body, and may also raise
an exception, send a signal or cancel the loop's task.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

BATCH = 3


class JobFailed(Exception):
    """A failure that the consumer expects."""


def block(run, message):
    with suppress(JobFailed), message:
        run.work(message)


def by_receipt(run, message):
    try:
        run.work(message)
    except JobFailed:
        run.client.nack(message.receipt)
    else:
        run.client.ack(message.receipt)


def in_transaction(run, message):
    with suppress(JobFailed), message:
        run.work(message)
        run.client.execute([{"ack": message}])


def bare(run, message):
    run.work(message)


def plain(run, handle, auto_ack):
    for message in run.consume(auto_ack):
        handle(run, message)
        if run.is_last(message):
            break


def threads(run, handle, auto_ack):
    with ThreadPoolExecutor(2) as pool:
        for message in run.consume(auto_ack):
            pool.submit(handle, run, message)
            if run.is_last(message):
                break


def batches(run, handle, auto_ack):
    batch = []
    for message in run.consume(auto_ack):
        batch.append(message)
        if len(batch) == BATCH:
            for each in batch:
                handle(run, each)
            batch = []
        if run.is_last(message):
            break
    for each in batch:
        handle(run, each)


async def async_block(run, message):
    with suppress(JobFailed):
        async with message:
            await run.async_work(message)


async def async_late_block(run, message):
    await asyncio.sleep(0.001)  # such as the wait for a semaphore
    await async_block(run, message)


async def async_by_receipt(run, message):
    try:
        await run.async_work(message)
    except JobFailed:
        await run.client.nack(message.receipt)
    else:
        await run.client.ack(message.receipt)


async def async_bare(run, message):
    await run.async_work(message)


async def async_plain(run, handle, auto_ack):
    async for message in run.consume(auto_ack):
        await handle(run, message)
        if run.is_last(message):
            break


async def tasks(run, handle, auto_ack):
    async with asyncio.TaskGroup() as group:
        async for message in run.consume(auto_ack):
            group.create_task(handle(run, message))
            if run.is_last(message):
                break


async def async_batches(run, handle, auto_ack):
    batch = []
    async for message in run.consume(auto_ack):
        batch.append(message)
        if len(batch) == BATCH:
            await asyncio.gather(*(handle(run, each) for each in batch))
            batch = []
        if run.is_last(message):
            break
    await asyncio.gather(*(handle(run, each) for each in batch))


# (loop, handler, auto_ack). Undisturbed, these consumers finish every job that does not fail.
RIGHT = (
    (plain, block, None),
    (plain, by_receipt, None),
    (plain, in_transaction, None),
    (threads, block, False),
    (batches, by_receipt, False),
    (async_plain, async_block, None),
    (async_plain, async_by_receipt, None),
    (tasks, async_block, None),
    (tasks, async_late_block, False),
    (async_batches, async_block, False),
)
# These end at the first job that fails, or at the first message that they leave unsettled.
FRAGILE = (
    (plain, bare, None),
    (plain, bare, True),
    (threads, block, None),
    (threads, bare, None),
    (batches, block, None),
    (async_plain, async_bare, None),
    (async_plain, async_bare, True),
    (tasks, async_late_block, None),
    (async_batches, async_block, None),
)
