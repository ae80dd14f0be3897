"""Loads of queues through the Python clients: bulk work, results, consumers and topics."""

import asyncio
from collections.abc import Callable, Sequence
from inspect import signature
from itertools import batched, islice
from typing import Any

from raftnet import AsyncClient
from raftnet.client.queue import Queue
from tools.benchmarks.uses.bench import BODY, Bench, expect
from tools.benchmarks.uses.stopwatch import WAIT_S

# Each function returns the options for the messages with these numbers.
ENQUEUE_OPTIONS: dict[str, Callable[[Sequence[int]], dict[str, Any]]] = {
    "plain": lambda _: {},
    "group": lambda _: {"group": "g"},
    "keep": lambda _: {"keep_s": WAIT_S},
    "priority": lambda _: {"priority": 3},
    "delay": lambda _: {"delay_s": WAIT_S},
    "ttl": lambda _: {"ttl_s": WAIT_S},
    "dedup": lambda numbers: {"dedup": [f"order-{number}" for number in numbers]},
}
_BATCH = 5000
_SUBSCRIBERS = 100
_SAMPLE = 1000  # of the results that are read one by one, which takes the same time for each


def bulk(bench: Bench) -> None:
    """Time many enqueues, and the results of many jobs."""
    _results(bench)
    numbers = range(bench.scaled(15_000))
    for name, options_of in ENQUEUE_OPTIONS.items():
        many, batch = bench.client.queue(f"many-{name}"), bench.client.queue(f"batch-{name}")
        options = options_of(numbers)
        has_options = options.keys() <= signature(many.enqueue_many).parameters.keys()
        with bench.timed(f"bulk: enqueue_many, {name}", len(numbers)):
            if has_options:
                many.enqueue_many([BODY] * len(numbers), **options)
            else:  # in 0.4.0, only enqueue_batch has them
                _enqueue_batches(many, numbers, name)
        with bench.timed(f"bulk: enqueue_batch, {name}", len(numbers)):
            _enqueue_batches(batch, numbers, name)
        expect((many.purge(), batch.purge()), (len(numbers), len(numbers)))


def _enqueue_batches(queue: Queue, numbers: range, option: str) -> None:
    for batch in batched(numbers, _BATCH, strict=False):
        queue.enqueue_batch([BODY] * len(batch), **ENQUEUE_OPTIONS[option](batch))


def _results(bench: Bench) -> None:
    queue = bench.fill("jobs", bench.scaled(10_000), keep_s=WAIT_S)
    ids: list[int] = []
    while messages := queue.lease(WAIT_S, 1000):
        bench.client.execute([{"ack": message, "result": message.id} for message in messages])
        ids += [message.id for message in messages]
    time_results(bench, "bulk: 10,000 finished results", queue, [*map(queue.job, ids)], ids)


def time_results(bench: Bench, row: str, owner: Any, jobs: list[Any], results: list[int]) -> None:
    """Time the reading of finished jobs' results, by their queue or app if that has such a call."""
    if hasattr(owner, "results"):
        with bench.timed(row, len(jobs)):
            expect(owner.results(jobs, WAIT_S), results)
        return
    sample = jobs[:_SAMPLE]
    with bench.timed(row, len(sample)):
        expect([job.result(WAIT_S) for job in sample], results[:_SAMPLE])


def consumers(bench: Bench) -> None:
    """Time the ways to take messages, dead letters, and a topic."""
    lone = bench.client.queue("lone")
    bench.repeat("queue: one enqueue at a time", 200, lambda: lone.enqueue(BODY))
    bench.repeat("queue: one dequeue at a time", 200, lone.dequeue)

    count = bench.scaled(1000)
    queue = bench.fill("loop", count)
    with bench.timed("consume: the plain loop", count):
        for message in islice(queue.consume(), count):
            with message:
                pass
    asyncio.run(_async_consumers(bench))
    _failing_messages(bench)

    for number in range(_SUBSCRIBERS):
        bench.client.queue(f"subscriber{number}").subscribe("topic")
    topic = bench.client.queue("topic")
    bench.repeat("topic: an enqueue for 100 subscribers", 100, lambda: topic.enqueue(BODY))


async def _async_consumers(bench: Bench) -> None:
    async with AsyncClient(timeout_s=WAIT_S) as client:
        queue = client.queue("async")
        await queue.size()  # connects
        count = bench.scaled(1000)
        bench.fill("async", count)
        with bench.timed("consume: the asyncio loop", count):
            async for message in queue.consume(wait_s=0):
                async with message:
                    pass

        count = bench.scaled(100)
        bench.fill("async", count)
        with bench.timed("asyncio: a dequeue that need not wait", count):
            for _ in range(count):
                await queue.dequeue(WAIT_S)
        with bench.timed("asyncio: a waiting dequeue and its enqueue", count):
            for _ in range(count):
                await asyncio.gather(queue.dequeue(WAIT_S), queue.enqueue(BODY))


def _failing_messages(bench: Bench) -> None:
    count = bench.scaled(5000)
    queue = bench.fill("failing", count)
    queue.configure(delivery_limit=3)
    with bench.timed("consume: lease and reject 1,000", count):
        while messages := queue.lease(WAIT_S, 1000):
            bench.client.reject(messages, "KeyError")
    with bench.timed("dead letters: search", count):
        bench.cli("inspect", "-q", "failing", "--state", "dead", "--find", "absent")
    with bench.timed("dead letters: redrive", count):
        bench.cli("redrive", "-q", "failing.dead")
    expect(queue.size().messages, count)
    with bench.timed("consume: lease and ack 1,000", count):
        while messages := queue.lease(WAIT_S, 1000):
            bench.client.ack(messages)
