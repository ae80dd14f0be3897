"""Sorts the nodes of a server list by shard, because a list may name any shards of one store.

A *store* is a set of clusters, its *shards*, which are numbered from 1. Its *map* lists them with
their addresses. A shard is *lost* if an operator has given it up. A shard's *view* is its own
number and its own copy of the map. The view is read from one node's own state, so a shard without a
leader has one too.

A *look* is the result of one poll of the nodes. `servers` is the server list. `found` has a status
or an error text for each address that was asked, and `answered` only the statuses. `store` is the
newest known map, and `shard` the number of the shard that the look is about.
"""

from collections.abc import Iterable

from raftnet.client.blocking.link import ask_node
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.shardsearch import LOCAL_MAP, read_view
from raftnet.errors import RaftnetError
from raftnet.report.clusterview import Look
from raftnet.report.statusview import ask_each, named_by
from raftnet.wire.frames import Kind
from raftnet.wire.operations import SERVED_SINCE
from raftnet.wire.requests import NodeStatus
from raftnet.wire.shards import ShardMap, View


def has_view(status: NodeStatus) -> bool:
    """Return whether the node can report a view: it belongs to a cluster that is served."""
    return bool(status.members) and status.state_version >= SERVED_SINCE


def with_views(look: Look, endpoint: Endpoint, timeout_s: float, deadline: float) -> Look:
    """Return the look with the view of each cluster, from its leader or most advanced node. Each
    request gets `timeout_s`, or longer if its node is far away, but ends at the time `deadline`."""

    def ask(address: str) -> View | None:
        try:
            reply = ask_node(
                endpoint.only(address), Kind.READ, LOCAL_MAP, Kind.READ_REPLY, deadline, timeout_s
            )
            return read_view(reply)
        except RaftnetError:
            return None  # `why` reports a failing node from its status

    def preference(address: str) -> tuple[bool, int]:
        status = answered[address]
        return status.role == "leader", status.applied_index

    answered = look.answered
    best = {}  # the address to ask, by cluster id
    for address in sorted(answered, key=preference):  # a better node replaces an earlier one
        if has_view(answered[address]):  # not if it has no cluster yet
            best[answered[address].cluster_id] = address
    if not best:
        return look._replace(views={})
    views = ask_each(list(best.values()), ask)
    return look._replace(
        views={cluster_id: views[address] for cluster_id, address in best.items() if views[address]}
    )


def merged(newest: ShardMap | None, views: Iterable[View]) -> ShardMap | None:
    """Return the map `newest`, updated with the maps in these views. Views of other stores are
    ignored. If `newest` is None, start with the map of the first view that comes from a shard."""
    for view in views:
        if not view.number:  # the cluster is not a shard
            continue
        if newest is None:
            newest = view.map
        elif view.map.store_id == newest.store_id:
            newest = newest.learned(view)
    return newest


def split(look: Look) -> list[Look]:
    """Split a look into one for each shard in the server list, in the order of that list. If the
    list has no shard, the result is a single look with all answers.

    Addresses that belong to no shard go to the first listed shard that is running. Here a shard is
    *running* if it has reported a view."""
    store = merged(look.store, look.views.values())
    if store is None:
        return [look]
    # Both `running` and `numbers` map cluster ids to shard numbers.
    running = {
        cluster_id: view.number
        for cluster_id, view in look.views.items()
        if view.number and view.map.store_id == store.store_id
    }
    numbers = {shard.cluster_id: number for number, shard in enumerate(store.shards, 1)}
    numbers |= running  # a restored shard has a new id, which the map may lack
    cluster_of = _clusters(look.answered, store, numbers, running)
    # The cluster ids of the server list, in its order and without repeats.
    listed = dict.fromkeys(cluster_of[address] for address in look.servers if address in cluster_of)
    if not listed:
        # The list may name a lost shard. If so, the look is labelled with that shard's number.
        return [_as_lost_shard(look, store)]

    # The first listed cluster that is running, or else the first listed one.
    first = min(listed, key=lambda cluster_id: cluster_id not in running)
    shard_looks = []
    for cluster_id in listed:
        own = {address for address in look.found if cluster_of.get(address, first) == cluster_id}
        own_and_named = set(own)  # with the addresses that these nodes list, such as their peers
        for address, status in look.answered.items():
            if address in own:
                own_and_named.update(named_by(status))
        servers = [address for address in look.servers if address in own]
        shard_look = _only(look, own_and_named)
        shard_looks.append(
            shard_look._replace(servers=servers, shard=numbers[cluster_id], store=store)
        )
    return shard_looks


def _as_lost_shard(look: Look, store: ShardMap) -> Look:
    """If no node has answered and the server list has an address of a lost shard, return the look
    labelled with that shard's number. Otherwise return it unchanged."""
    if not look.answered:
        for number in sorted(store.lost):
            if set(store.shards[number - 1].addresses) & set(look.servers):
                return look._replace(shard=number, store=store)
    return look


def _clusters(
    answered: dict[str, NodeStatus],
    store: ShardMap,
    number_by_id: dict[bytes, int],
    running_number_by_id: dict[bytes, int],
) -> dict[str, bytes]:
    """Return, by address, the cluster id of the shard that the address belongs to.

    `number_by_id` maps the cluster id of every shard to the shard's number. `running_number_by_id`
    has only the shards that have reported a view."""
    running_id_of = {number: cluster_id for cluster_id, number in running_number_by_id.items()}
    cluster_of: dict[str, bytes] = {}
    for number in store.in_use():
        shard = store.shards[number - 1]
        cluster_id = shard.cluster_id
        # The shard may have been restored from a backup, which gives it a new cluster id.
        if cluster_id not in running_number_by_id:
            cluster_id = running_id_of.get(number, cluster_id)
        cluster_of |= dict.fromkeys(shard.addresses, cluster_id)

    # The addresses that a shard's node lists, such as its members, override the map.
    for address, status in answered.items():
        if status.cluster_id in number_by_id:
            cluster_of |= dict.fromkeys(named_by(status), status.cluster_id)
        elif address in cluster_of:
            # A foreign cluster answers at a shard's address. Its other nodes go into the same
            # shard's look, unless they already belong to a shard.
            for member in named_by(status):
                cluster_of.setdefault(member, cluster_of[address])

    # A node's own answer overrides both.
    for address, status in answered.items():
        if status.cluster_id in number_by_id:
            cluster_of[address] = status.cluster_id
    return cluster_of


def _only(look: Look, addresses: set[str]) -> Look:
    """Return the look with only the answers of these addresses. `answered` is computed from
    `found`, so it needs no filter."""

    def kept[Value](by_address: dict[str, Value]) -> dict[str, Value]:
        return {address: value for address, value in by_address.items() if address in addresses}

    return look._replace(
        found=kept(look.found),
        said=kept(look.said),  # what each node without a cluster is waiting for
        memory=kept(look.memory),
        limits=kept(look.limits),
        statistics=kept(look.statistics),
    )
