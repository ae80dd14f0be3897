"""Checks that a snapshot or a change of members concerns the shard that the user means.

A list of servers may name several shards. These commands are meant for the shard of the first
address. Shards are numbered from 1, and `nodes.shard` is 0 for an unsharded cluster.
"""

import contextlib
import socket
from collections.abc import Iterable

from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, RefusedError
from raftnet.wire.address import parse_address


def check_first_address(nodes: Nodes) -> None:
    """Check that `nodes`, the shard that has answered, is the shard of the first given address.

    Raises RefusedError if it is not, or if that cannot be shown. Does nothing for an unsharded
    cluster.
    """
    routes = nodes.routes
    if not nodes.shard or routes is None:
        return
    first = nodes.endpoint.address
    shard_addresses = routes.map.shards[nodes.shard - 1].addresses
    if first in routes.greeted:  # the node there has told the client its cluster id
        is_same_shard = routes.greeted[first] == nodes.cluster_id
    elif first in shard_addresses:
        is_same_shard = True
    else:  # the map may list that node under another host name
        is_same_shard = not _resolved([first]).isdisjoint(_resolved(shard_addresses))
    if is_same_shard:
        return
    raise RefusedError(
        ErrorCode.BAD_REQUEST,
        f"this command concerns the shard of the first "
        f"server, but {first} is not known as a node of shard {nodes.shard}, which "
        "has answered: list only nodes of the intended shard",
    )


def check_no_other_shard(nodes: Nodes, addresses: Iterable[str], members: Iterable[str]) -> None:
    """Raise RefusedError if one of the `addresses` in a change of members belongs to another shard
    than `nodes`. The current `members` are not checked."""
    if not nodes.shard:
        return
    for address in sorted(set(addresses) - set(members)):
        number = nodes.routes.number_at(address)  # 0 if the map does not list the address
        if number not in (0, nodes.shard):
            raise RefusedError(
                ErrorCode.BAD_REQUEST,
                f"{address} is a node of shard {number}, but the first "
                f"server is of shard {nodes.shard}: list a node of shard {number} first, or run "
                "`raftnet shards sync` if that node has left its shard",
            )


def _resolved(addresses: Iterable[str]) -> set[object]:
    """Return the (IP address, port) pairs of these addresses, skipping those that do not
    resolve."""
    resolved: set[object] = set()
    for address in addresses:
        with contextlib.suppress(OSError, UnicodeError):
            for *_, socket_address in socket.getaddrinfo(*parse_address(address)):
                resolved.add(socket_address[:2])
    return resolved
