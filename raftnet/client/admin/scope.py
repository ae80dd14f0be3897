"""Checks that a backup or a change of members concerns the shard that the user means.

A list of servers may name several shards, and these commands use that of the first address.
"""

import contextlib
import socket
from collections.abc import Iterable

from raftnet.client.core.nodes import Nodes
from raftnet.errors import ErrorCode, RefusedError
from raftnet.wire.address import parse_address


def check_first_address(nodes: Nodes) -> None:
    """Raise RefusedError if `nodes` may be of another shard than the first given address."""
    routes = nodes.routes
    if not nodes.shard or routes is None:
        return
    first, own = nodes.endpoint.address, routes.map.shards[nodes.shard - 1].addresses
    if first in routes.greeted:
        if routes.greeted[first] == nodes.cluster_id:
            return
    elif first in own or not _resolved([first]).isdisjoint(_resolved(own)):
        return
    raise RefusedError(
        ErrorCode.BAD_REQUEST,
        f"this command concerns the shard of the first "
        f"server, but {first} is not known as a node of shard {nodes.shard}, which "
        "has answered: list only nodes of the intended shard",
    )


def check_no_other_shard(nodes: Nodes, addresses: Iterable[str], members: Iterable[str]) -> None:
    """Raise RefusedError if an address that is not among the members belongs to another shard."""
    for address in sorted(set(addresses) - set(members)) if nodes.shard else ():
        number = nodes.routes.number_at(address)
        if number not in (0, nodes.shard):
            raise RefusedError(
                ErrorCode.BAD_REQUEST,
                f"{address} is a node of shard {number}, but the first "
                f"server is of shard {nodes.shard}: list a node of shard {number} first, or run "
                "`raftnet shards sync` if that node has left its shard",
            )


def _resolved(addresses: Iterable[str]) -> set[object]:
    found: set[object] = set()
    for address in addresses:
        with contextlib.suppress(OSError, UnicodeError):
            found.update(place[4][:2] for place in socket.getaddrinfo(*parse_address(address)))
    return found
