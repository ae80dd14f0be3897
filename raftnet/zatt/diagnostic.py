"""What a node says of itself and of the members, in zatt's forms. No I/O."""

from typing import Any

from raftnet.wire.address import parse_address
from raftnet.wire.requests import MemberStatus, NodeStatus
from raftnet.wire.statistics import Statistics

Diagnostic = dict[str, Any]
Node = list[str | int]  # [host, port]


def node_of(address: str) -> Node | None:
    """None for no address."""
    return list(parse_address(address)) if address else None


def members_of(members: list[MemberStatus]) -> list[Node]:
    """What the key `cluster` has."""
    return [list(place) for place in sorted({parse_address(each.address) for each in members})]


def are_members(value: object, members: list[Node]) -> bool:
    """Whether the value names these, in any order."""
    if not isinstance(value, (list, tuple)) or not all(
        isinstance(each, (list, tuple)) for each in value
    ):
        return False
    return sorted(map(repr, map(list, value))) == sorted(map(repr, members))


def describe(status: NodeStatus, told: Statistics) -> Diagnostic:
    """The names are zatt's, also `netIndex`. `stats` counts since the node's start: reads, writes
    that it answered as the leader, and entries of its log."""
    numbers = told.numbers
    addresses = {member.node_id: member.address for member in status.members}
    found: Diagnostic = {
        "status": status.role.capitalize(),
        "persist": {
            "votedFor": node_of(addresses.get(numbers.get("voted_for", 0), "")),
            "currentTerm": status.term,
        },
        "volatile": {
            "leaderId": node_of(status.leader),
            "cluster": members_of(status.members),
            "address": node_of(status.address),
        },
        "log": {"commitIndex": status.commit_index},
        "stats": {
            name: {"current": count, "past": []}
            for name, count in (
                ("read", numbers.get("reads_answered", 0)),
                ("write", numbers.get("requests_executed", 0)),
                ("append", status.last_index),
            )
        },
    }
    if status.role == "leader":
        own = [node_of(status.address), status.stable_index]
        peers = [
            (node_of(peer.address), peer.match_index or 0, peer.next_index or 0)
            for peer in told.peers
        ]
        found["leaderStatus"] = {
            "netIndex": [[own[0], status.last_index + 1], *([at, next_] for at, _, next_ in peers)],
            "matchIndex": [own, *([at, match] for at, match, _ in peers)],
            "waiting_clients": {status.last_index: numbers["requests_pending"]}
            if numbers.get("requests_pending")
            else {},
        }
    return found
