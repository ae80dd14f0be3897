"""Sorts the nodes of a server list by shard, because a list may name any shards of one store.

A shard's view is read from one node's own state, so a shard without a leader has one too.
"""

from collections.abc import Iterable

from raftnet.client.blocking.link import ask_node
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.shardsearch import LOCAL_MAP, read_view
from raftnet.errors import RaftnetError
from raftnet.report.clusterview import Look
from raftnet.report.statusview import ask_each, named_by
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from raftnet.wire.requests import NodeStatus
from raftnet.wire.shards import ShardMap, View


def has_view(status: NodeStatus) -> bool:
    """Return whether the node can tell its view."""
    return bool(status.members) and status.state_version >= Operation.SHARDS.row.since


def with_views(look: Look, endpoint: Endpoint, timeout_s: float, deadline: float) -> Look:
    """Return the look with the view of each cluster, from its leader or most advanced node."""

    def ask(address: str) -> View | None:
        try:
            return read_view(
                ask_node(
                    endpoint.only(address),
                    Kind.READ,
                    LOCAL_MAP,
                    Kind.READ_REPLY,
                    deadline,
                    timeout_s,
                )
            )
        except RaftnetError:
            return None  # other findings say why

    best = {
        status.cluster_id: address
        for address, status in sorted(
            look.answered.items(),
            key=lambda pair: (pair[1].role == "leader", pair[1].applied_index),
        )
        if has_view(status)
    }
    views = ask_each(list(best.values()), ask) if best else {}
    return look._replace(
        views={cluster_id: views[address] for cluster_id, address in best.items() if views[address]}
    )


def merged(newest: ShardMap | None, views: Iterable[View]) -> ShardMap | None:
    """Return the map merged with the views of its store. Without a map, the first shard's view
    decides which store that is."""
    for view in views:
        if view.number and (newest is None or view.map.store_id == newest.store_id):
            newest = view.map if newest is None else newest.learned(view)
    return newest


def split(look: Look) -> list[Look]:
    """Return a look for each shard in the server list, in that order, or the same look if there is
    none. The first shard that answers also gets the addresses that belong to no shard."""
    store = merged(look.store, look.views.values())
    if store is None:
        return [look]
    numbers = {shard.cluster_id: number for number, shard in enumerate(store.shards, 1)}
    running = {
        cluster_id: view.number
        for cluster_id, view in look.views.items()
        if view.number and view.map.store_id == store.store_id
    }
    numbers |= running
    cluster_of = _clusters(look.answered, store, numbers, running)
    listed = dict.fromkeys(cluster_of[address] for address in look.servers if address in cluster_of)
    first = min(listed, key=lambda cluster_id: cluster_id not in running, default=b"")
    parts = []
    for cluster_id in listed:
        own = {address for address in look.found if cluster_of.get(address, first) == cluster_id}
        asked = own.union(
            *(named_by(status) for address, status in look.answered.items() if address in own)
        )
        parts.append(
            _only(look, asked)._replace(
                servers=[address for address in look.servers if address in own],
                shard=numbers[cluster_id],
                store=store,
            )
        )
    lost = [
        number
        for number in sorted(store.lost)
        if not look.answered and {*store.shards[number - 1].addresses} & {*look.servers}
    ]
    return parts or [look._replace(shard=lost[0], store=store) if lost else look]


def _clusters(
    answered: dict[str, NodeStatus],
    store: ShardMap,
    numbers: dict[bytes, int],
    running: dict[bytes, int],
) -> dict[str, bytes]:
    """Return the shards' cluster ids by address. A node's own answer counts most, then the list of
    members of a shard, and then the map."""
    restored = {number: cluster_id for cluster_id, number in running.items()}
    found: dict[str, bytes] = {}
    for number in store.in_use():
        listed = store.shards[number - 1]
        found |= dict.fromkeys(
            listed.addresses,
            listed.cluster_id
            if listed.cluster_id in running
            else restored.get(number, listed.cluster_id),
        )
    for address, status in answered.items():
        if status.cluster_id in numbers:
            found |= dict.fromkeys(named_by(status), status.cluster_id)
        elif address in found:  # another cluster has taken a shard's address
            found = dict.fromkeys(named_by(status), found[address]) | found
    return found | {
        address: status.cluster_id
        for address, status in answered.items()
        if status.cluster_id in numbers
    }


def _only(look: Look, addresses: set[str]) -> Look:
    """Return the look without the answers of other addresses."""
    return look._replace(
        **{  # type: ignore[arg-type]
            name: {
                address: each
                for address, each in getattr(look, name).items()
                if address in addresses
            }
            for name in ("found", "said", "memory", "limits", "statistics")
        }
    )
