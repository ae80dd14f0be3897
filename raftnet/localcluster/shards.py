"""Joins local clusters into one sharded store, for `raftnet cluster --shards`, tools and tests.

Each cluster is one *shard* of the store, and shards are numbered from 1. The names of queues and
keys are hashed into *slots*, and each slot belongs to one shard.
"""

from collections.abc import Sequence

from raftnet import shards
from raftnet.client.client import Client
from raftnet.errors import RaftnetError
from raftnet.localcluster.processes import LocalCluster


def form_store(clusters: Sequence[LocalCluster]) -> list[dict]:
    """Make the running clusters the shards of one store, and return each shard's status.

    The slots are rebalanced only if some shard has none, so a restart moves no data.
    """
    with Client(clusters[0].endpoint) as client:
        _, listed = shards.listed(client)
        for number, cluster in enumerate(clusters[1:], start=2):  # the first cluster is shard 1
            was_removed = number <= len(listed) and listed[number - 1].is_removed
            if was_removed:
                continue
            actual_number, _ = shards.add(client, cluster.addresses)
            if actual_number != number:
                raise RaftnetError(
                    f"{cluster.addresses[0]} is shard {actual_number}, not {number}: "
                    "use the same --nodes as before, or another --data"
                )
        rows = shards.table(client)
        if not all(row["slots"] for row in rows):
            shards.rebalance(client)
            rows = shards.table(client)
        return rows


def count_shards(cluster: LocalCluster) -> int:
    """Return how many shards the store of a running cluster has; 0 if it is unsharded."""
    with Client(cluster.endpoint) as client:
        _, listed = shards.listed(client)
        return len([shard for shard in listed if not shard.is_removed])
