"""Handles many keys at once: reads them with their expiry times, and splits them into batches."""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import batched

from raftnet.client.aio.client import AsyncClient
from raftnet.client.client import Client
from raftnet.client.values.messages import KeyItem
from raftnet.limits import MIB, MachineConfig

_KEYS_MAX = MachineConfig().execute_operations_max
_KEY_BYTES = 300  # what a key adds to a request, apart from its value
_READS_IN_FLIGHT = 50  # each reply may have 1 MiB

# Yields the item of each named key, or None if the key is absent.
type ReadItems = Callable[[Iterable[bytes]], Iterator[KeyItem | None]]


@contextlib.contextmanager
def item_reader(client: Client) -> Iterator[ReadItems]:
    """Yield a function that reads keys from the client's cluster.

    A listing of keys lacks their expiry times, and a transaction would need the role `write`. So
    each key is read by itself, through an asyncio client, which keeps many reads in flight.
    """
    with asyncio.Runner() as runner:
        reader = AsyncClient(client.endpoint, client.longest_s)

        async def read_together(names: Iterable[bytes]) -> list[KeyItem | None]:
            return await asyncio.gather(*map(reader.kv_get, names))

        def read_items(names: Iterable[bytes]) -> Iterator[KeyItem | None]:
            for batch in batched(names, _READS_IN_FLIGHT):
                yield from runner.run(read_together(batch))

        try:
            yield read_items
        finally:
            runner.run(reader.close())


def batches[Item](
    client: Client, items: Iterable[Item], name_and_value: Callable[[Item], tuple[bytes, bytes]]
) -> Iterator[list[Item]]:
    """Split some keys into batches that fit into one transaction: each has one shard's keys."""
    by_shard = defaultdict[int, list[Item]](list)
    sizes = defaultdict[int, int](int)
    for item in items:
        name, value = name_and_value(item)
        shard = client.shard_of(name)
        size = _KEY_BYTES + len(value)
        if by_shard[shard] and (len(by_shard[shard]) == _KEYS_MAX or sizes[shard] + size > MIB):
            yield by_shard.pop(shard)
            del sizes[shard]
        by_shard[shard].append(item)
        sizes[shard] += size
    yield from by_shard.values()
