"""Joins local clusters into one sharded store, for `raftnet cluster --shards`, tools and tests."""

from collections.abc import Sequence

from raftnet.client.admin import shards
from raftnet.client.client import Client
from raftnet.errors import RaftnetError
from raftnet.localcluster.processes import LocalCluster


def form_store(clusters: Sequence[LocalCluster]) -> list[dict]:
    """Make the running clusters the shards of one store, and return its table. Slots are dealt only
    while some shard has none, so a restart keeps the map."""
    with Client(clusters[0].endpoint) as client:
        _, listed = shards.listed(client)
        for number, cluster in enumerate(clusters[1:], 2):
            if number > len(listed) or not listed[number - 1].is_removed:
                added, _ = shards.add(client, cluster.addresses)
                if added != number:
                    raise RaftnetError(
                        f"{cluster.addresses[0]} is shard {added}, not {number}: "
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
        return sum(not shard.is_removed for shard in shards.listed(client)[1])
