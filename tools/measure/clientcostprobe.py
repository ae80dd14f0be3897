"""The part of clientcost.py that runs in the measured process: one client of one system.

    clientcostprobe.py NAME FACE

NAME is one of CLIENTS, FACE `blocking` or `asyncio`. The first line of stdin is a pickle in hex:
raftnet's Endpoint, or another server's address. The first line of stdout has the version of the
client's package. Then a line of stdin, `OPERATION TASKS COUNT`, asks for so many operations, in so
many tasks at once, and a line of stdout gives the CPU seconds that this process took for them.

It needs the packages `redis` and `nats-py` only for their clients.
"""

import asyncio
import importlib
import importlib.metadata
import os
import pickle
import sys
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))))

import raftnet

if TYPE_CHECKING:  # the processes of other clients do not load raftnet's
    from raftnet.client.core.endpoint import Endpoint

OPERATIONS = {"put": "enqueue", "take": "dequeue", "set": "set a key"}
FACES = ("blocking", "asyncio")
TASKS_MAX = 64
_NAME = "cost"  # of the queue, the stream, the bucket and the key
_MESSAGE = b"m" * 100

Blocking = dict[str, Callable[[], object]]
Asyncio = dict[str, Callable[[], Awaitable[object]]]


# --- the clients; every operation gives something true


def _raftnet(endpoint: Endpoint) -> Blocking:
    from raftnet.client import Client

    client = Client(endpoint)
    queue = client.queue(_NAME)
    return {
        "put": lambda: queue.enqueue(_MESSAGE),
        "take": queue.dequeue,
        "set": lambda: client.kv_put(_NAME, _MESSAGE),
    }


async def _raftnet_asyncio(endpoint: Endpoint) -> Asyncio:
    from raftnet.client import AsyncClient

    client = AsyncClient(endpoint)
    queue = client.queue(_NAME)
    return {
        "put": lambda: queue.enqueue(_MESSAGE),
        "take": queue.dequeue,
        "set": lambda: client.kv_put(_NAME, _MESSAGE),
    }


def _redis(address: str) -> Blocking:
    client = importlib.import_module("redis").Redis.from_url(f"redis://{address}")
    return {
        "put": lambda: client.lpush(_NAME, _MESSAGE),
        "take": lambda: client.rpop(_NAME),
        "set": lambda: client.set("key", _MESSAGE),
    }


async def _redis_asyncio(address: str) -> Asyncio:
    client = importlib.import_module("redis.asyncio").Redis.from_url(f"redis://{address}")
    return {
        "put": lambda: client.lpush(_NAME, _MESSAGE),
        "take": lambda: client.rpop(_NAME),
        "set": lambda: client.set("key", _MESSAGE),
    }


async def _nats_asyncio(address: str) -> Asyncio:
    connection = await importlib.import_module("nats").connect(f"nats://{address}")
    stream = connection.jetstream()
    await stream.add_stream(name=_NAME, subjects=[_NAME])
    keys = await stream.create_key_value(bucket=_NAME)
    # Of one consumer; each call has its own, as a fetch may get what another one asked for.
    free = [await stream.pull_subscribe(_NAME, _NAME) for _ in range(TASKS_MAX)]

    async def take() -> bool:
        subscription = free.pop()
        (message,) = await subscription.fetch(1)
        await message.ack()
        free.append(subscription)
        return True

    return {
        "put": lambda: stream.publish(_NAME, _MESSAGE),
        "take": take,
        "set": lambda: keys.put("key", _MESSAGE),
    }


CLIENTS: dict[str, tuple[Callable[[Any], Blocking] | None, Callable[[Any], Awaitable[Asyncio]]]] = {
    "raftnet": (_raftnet, _raftnet_asyncio),
    "redis": (_redis, _redis_asyncio),
    "nats": (None, _nats_asyncio),
}
PACKAGES = {"redis": "redis", "nats": "nats-py"}  # as they are installed


# --- the work


def _perform(operation: Callable[[], object], count: int) -> None:
    for _ in range(count):
        if not operation():
            raise RuntimeError("an operation returned no result")


async def _perform_asyncio(operation: Callable[[], Awaitable[object]], count: int) -> None:
    for _ in range(count):
        if not await operation():
            raise RuntimeError("an operation returned no result")


def _serve(operations: Blocking) -> None:
    while line := sys.stdin.readline():
        name, _, count = line.split()
        began = time.process_time()
        _perform(operations[name], int(count))
        print(time.process_time() - began, flush=True)


async def _serve_asyncio(begin: Callable[[Any], Awaitable[Asyncio]], server: object) -> None:
    operations = await begin(server)
    while line := await asyncio.to_thread(sys.stdin.readline):
        name, tasks, count = line.split()
        each = int(count) // int(tasks)
        began = time.process_time()
        if tasks == "1":
            await _perform_asyncio(operations[name], each)
        else:
            await asyncio.gather(
                *[_perform_asyncio(operations[name], each) for _ in range(int(tasks))]
            )
        print(time.process_time() - began, flush=True)


def main() -> None:
    """Serve until stdin ends."""
    name, face = sys.argv[1:]
    server = pickle.loads(bytes.fromhex(sys.stdin.readline()))
    print(
        importlib.metadata.version(PACKAGES[name]) if name in PACKAGES else raftnet.VERSION,
        flush=True,
    )
    begin, begin_asyncio = CLIENTS[name]
    if face == "asyncio":
        asyncio.run(_serve_asyncio(begin_asyncio, server))
    elif begin is not None:
        _serve(begin(server))


if __name__ == "__main__":
    main()
    sys.stdout.flush()
    os._exit(0)  # nothing is left to tell the servers, which end too
