"""Reads many keys with their expiry times, which a listing of keys does not have."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from raftnet.client.client import Client
from raftnet.client.values.messages import KeyItem
from raftnet.errors import RefusedError
from raftnet.limits import MIB, MachineConfig
from raftnet.wire.auth import Role

_KEYS_MAX = MachineConfig().execute_operations_max
_KEY_BYTES = 300  # what a key adds to a request, apart from its value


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


def read_items(client: Client, names: list[bytes], role: Role) -> list[KeyItem | None]:
    """Read one batch of keys. `role` is that of the client's token."""
    if role != Role.READ:  # that role cannot send a transaction
        try:
            return client.execute([{"get": name} for name in names])
        except RefusedError:
            pass  # the values have grown, the keys have moved apart, or the nodes' memory is full
    return [client.kv_get(name) for name in names]
