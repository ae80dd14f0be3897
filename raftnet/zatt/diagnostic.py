"""Converts a node's status and its list of members into the forms that zatt uses. No I/O.

zatt is an older replicated dictionary, whose interface raftnet offers. It writes a node as
[host, port], and shows the list of members as the dictionary's key `cluster`.
"""

from typing import Any

from raftnet.wire.address import parse_address
from raftnet.wire.requests import MemberStatus, NodeStatus
from raftnet.wire.statistics import Statistics

Diagnostic = dict[str, Any]
Node = list[str | int]  # [host, port]


def node_of(address: str) -> Node | None:
    """Return an address as [host, port], or None if the address is empty."""
    if not address:
        return None
    return list(parse_address(address))


def members_of(members: list[MemberStatus]) -> list[Node]:
    """Return the value of the key `cluster`: [host, port] of each member, sorted."""
    places = {parse_address(member.address) for member in members}
    return [list(place) for place in sorted(places)]


def are_members(value: object, members: list[Node]) -> bool:
    """Return whether a user's value lists exactly these members, in any order."""
    if not isinstance(value, (list, tuple)):
        return False
    if not all(isinstance(node, (list, tuple)) for node in value):
        return False
    # Compare the nodes as text, because a user's items may be of types that cannot be sorted.
    given = [repr(list(node)) for node in value]
    actual = [repr(node) for node in members]
    return sorted(given) == sorted(actual)


def describe(status: NodeStatus, told: Statistics) -> Diagnostic:
    """Return the answer to a `diagnostic` request. `told` has the node's statistics.

    The names in the answer are zatt's. In `stats`, "read" counts the reads that the node has
    answered since it started, and "write" the writes that it has executed as the leader in that
    time. "append" is the index of its last log entry.
    """
    numbers = told.numbers
    addresses = {member.node_id: member.address for member in status.members}
    voted_for_address = addresses.get(numbers.get("voted_for", 0), "")
    diagnostic: Diagnostic = {
        "status": status.role.capitalize(),
        "persist": {"votedFor": node_of(voted_for_address), "currentTerm": status.term},
        "volatile": {
            "leaderId": node_of(status.leader),
            "cluster": members_of(status.members),
            "address": node_of(status.address),
        },
        "log": {"commitIndex": status.commit_index},
        "stats": {
            "read": {"current": numbers.get("reads_answered", 0), "past": []},
            "write": {"current": numbers.get("requests_executed", 0), "past": []},
            "append": {"current": status.last_index, "past": []},
        },
    }
    if status.role == "leader":
        diagnostic["leaderStatus"] = _leader_status(status, told)
    return diagnostic


def _leader_status(status: NodeStatus, statistics: Statistics) -> dict[str, Any]:
    """Return a leader's replication progress for itself and each peer, and its pending requests."""
    leader = node_of(status.address)
    next_indexes = [[leader, status.last_index + 1]]
    match_indexes = [[leader, status.stable_index]]  # the last entry that is durable on its disk
    for peer in statistics.peers:
        node = node_of(peer.address)
        next_indexes.append([node, peer.next_index or 0])
        match_indexes.append([node, peer.match_index or 0])
    waiting_clients = {}  # by log index; all pending requests are shown at the last one
    pending_requests = statistics.numbers.get("requests_pending")
    if pending_requests:
        waiting_clients[status.last_index] = pending_requests
    return {
        "netIndex": next_indexes,  # zatt spells the name this way
        "matchIndex": match_indexes,
        "waiting_clients": waiting_clients,
    }
