"""The cost of a call to a client of a store, and to one of an unsharded cluster."""

import asyncio
import contextlib
import sys
import time

from raftnet import shards
from raftnet.client import AsyncClient, Client
from tests.support.stores import WAIT_S, clusters_of

NAME, VALUE = "cost", b"v" * 100
CALLS = {  # in this order, each finds what it needs
    "enqueue": lambda client, queue, leased: queue.enqueue(VALUE),
    "dequeue": lambda client, queue, leased: queue.dequeue(),
    "enqueue with options": lambda client, queue, leased: queue.enqueue(VALUE, priority=1),
    "lease": lambda client, queue, leased: queue.dequeue(lease_s=600),
    "ack": lambda client, queue, leased: client.ack(leased.pop()),
    "kv_put": lambda client, queue, leased: client.kv_put(NAME, VALUE),
    "kv_get": lambda client, queue, leased: client.kv_get(NAME),
    "transaction": lambda client, queue, leased: client.execute([{"put": NAME, "value": VALUE}]),
}


@contextlib.contextmanager
def cpu_s(costs):
    """Add the CPU time of the block to `costs`."""
    began = time.process_time()
    yield
    costs.append(time.process_time() - began)


@contextlib.contextmanager
def python_calls(costs):
    """Add the number of calls of the library's functions in the block to `costs`."""
    modules = []

    def note(frame, event, _):
        if event == "call":
            modules.append(frame.f_globals.get("__name__", ""))

    sys.setprofile(note)
    try:
        yield
    finally:
        sys.setprofile(None)
    costs.append(sum(module.startswith("raftnet.") for module in modules))


def compare(measure, count, rounds):
    """Return two lists for each kind of call, by title: the unsharded and the sharded cost of
    `count` calls in each round. The two clients take turns."""
    with clusters_of(3) as (plain, first, second):
        with Client(first.endpoint, WAIT_S) as client:
            shards.add(client, second.addresses)
            shards.move(client, [NAME.encode()], 2)
        return asyncio.run(_measure(measure, count, rounds, (plain, first)))


async def _measure(measure, count, rounds, clusters):
    costs = {}
    async with contextlib.AsyncExitStack() as stack:
        blocking = [stack.enter_context(Client(each.endpoint, WAIT_S)) for each in clusters]
        awaiting = [
            await stack.enter_async_context(AsyncClient(each.endpoint, WAIT_S)) for each in clusters
        ]
        for face, clients in (("blocking", blocking), ("asyncio", awaiting)):
            for place, client in list(enumerate(clients)) * rounds:
                queue, leased = client.queue(NAME), []
                for title, call in CALLS.items():
                    with measure(costs.setdefault(f"{face} {title}", ([], []))[place]):
                        found = [
                            await call(client, queue, leased)
                            if clients is awaiting
                            else call(client, queue, leased)
                            for _ in range(count)
                        ]
                    assert all(found), title
                    leased = found
    return costs
