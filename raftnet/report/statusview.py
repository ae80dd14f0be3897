"""`status` and `members`: every node asked directly, at the same time; tables, JSON and texts.

The keys of the JSON form are fixed: other programs read them. A node that did not answer has null
for what only it knows.
"""

import math
from collections.abc import Callable, Mapping

from raftnet.client.admin.progress import sending_text, share_text, target_text
from raftnet.client.blocking.link import ask_node
from raftnet.client.blocking.lookups import ip_addresses
from raftnet.client.core.choice import CHOICE_S
from raftnet.client.core.endpoint import Endpoint
from raftnet.errors import ErrorCode, RaftnetError, RefusedError
from raftnet.raft.membership import QUORUM_RULE_NAMES, quorum
from raftnet.report.rollcall import NODES_ASKED_AT_ONCE, RollCall
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NO_CLUSTER, UNKNOWN_AGE, MemberStatus, NodeStatus, decode_status

# `role` has four values outside; what a node does before it belongs to a cluster, or when it no
# longer does, is `state`
_ROLE_OUTSIDE = {"joining": "learner", "founding": "follower", "removed": "learner"}
# Nodes send these reasons for their election timeout, and --json has them as they are sent.
_TIMING = {"the floor": "the minimum",
           "the network was slower a moment ago": "raised because the network was slow recently"}


class Refusal(str):
    """The reason why a node that runs gives no status: its secret or this client's token."""

    leader: str | None = None       # if the node named one


class IpOfServer(str):
    """An address that was asked because a host name among the servers resolves to it."""


def ask_all(endpoint: Endpoint, timeout_s: float, follow: bool, deadline: float = math.inf,
            earlier: Mapping[str, NodeStatus | str] | None = None) -> dict[str, NodeStatus | str]:
    """Each node's status, or why there is none. With `follow`, also the nodes that they name:
    members, what `members --set` asked for, and whom nodes without a cluster come back to. Each has
    that time, or twice what others took, and no longer than until `deadline`. A node has much less
    if it gave no status `earlier`, or if its leader cannot reach it (rollcall.py)."""
    def ask(address: str, usual_s: float) -> NodeStatus | str:
        return _ask(endpoint.only(address), deadline, usual_s)

    def further(answer: NodeStatus | str) -> list[str]:
        if follow and isinstance(answer, NodeStatus):
            return named_by(answer)
        if follow and isinstance(answer, Refusal) and answer.leader:
            return [answer.leader]
        return []

    found = RollCall(ask, further, timeout_s, earlier or {}).run(endpoint.servers)
    limit_s = min(timeout_s, CHOICE_S)
    if follow and (ips := _ips_of_lone_servers(endpoint, found, limit_s)):
        node_ids = {each.node_id for each in found.values() if isinstance(each, NodeStatus)}
        for address, status in RollCall(ask, further, limit_s, {}).run(ips).items():
            if isinstance(status, NodeStatus) and status.node_id not in node_ids:
                node_ids.add(status.node_id)
                found[IpOfServer(address) if address in ips else address] = status
    return found


def _ips_of_lone_servers(endpoint: Endpoint, found: Mapping[str, NodeStatus | str],
                         limit_s: float) -> list[str]:
    """Return the IP addresses of each host name that has several, and whose answer names no other
    member. Further nodes may be there."""
    ips = []
    for server in dict.fromkeys(endpoint.servers):
        status = found[server]
        if isinstance(status, NodeStatus) and len(status.members) <= 1:
            ips_of_server = ip_addresses(server, limit_s)
            if len(ips_of_server) > 1:
                ips += ips_of_server
    return ips


def named_by(status: NodeStatus) -> list[str]:
    """Return the addresses of the members, and of any other nodes that a status names."""
    return [*(member.address for member in status.members), *status.target,
            *status.healing_contacts]


def ask_each(addresses: list[str], ask: Callable[[str], object]) -> dict:
    """What `ask` gives for each address; they are asked at the same time."""
    from concurrent.futures import ThreadPoolExecutor   # slow to load, seldom needed
    with ThreadPoolExecutor(min(len(addresses), NODES_ASKED_AT_ONCE)) as pool:
        return dict(zip(addresses, pool.map(ask, addresses)))


def _ask(node: Endpoint, deadline: float, usual_s: float) -> NodeStatus | str:
    try:
        return decode_status(ask_node(node, Kind.STATUS, b"", Kind.STATUS_REPLY, deadline, usual_s))
    except RaftnetError as error:
        return reason_of(error)


def reason_of(error: RaftnetError) -> str:
    """Return why a node gave no status, as a Refusal if the credential is the cause."""
    if not isinstance(error, RefusedError) or error.code != ErrorCode.UNAUTHENTICATED:
        return str(error)
    refusal = Refusal(error)
    refusal.leader = error.leader
    return refusal


def check_credential(found: dict[str, NodeStatus | str]) -> None:
    """Raise RefusedError if a node refuses this client's credential, and none accepts it."""
    refusals = [each for each in found.values() if isinstance(each, Refusal)]
    if refusals and not any(isinstance(each, NodeStatus) for each in found.values()):
        # A refusal that names a leader is not the last word.
        raise RefusedError(ErrorCode.UNAUTHENTICATED, min(refusals, key=lambda r: bool(r.leader)))


def status_object(found: dict[str, NodeStatus | str], error: str | None = None) -> dict:
    """The object of `status --json`. `error` is ClusterView.split_text."""
    answered = [status for status in found.values() if isinstance(status, NodeStatus)]
    term = max((status.term for status in answered), default=0)
    newest = [status for status in answered if status.term == term]
    leading = [status.address for status in newest if status.role == "leader"]
    leading += [status.leader for status in newest if status.leader]
    leader = leading[0] if leading else None
    # the leader's view of the members first, then whoever knows any
    views = sorted(answered, key=lambda s: (s.address != leader, -s.term))
    nodes = []
    for address, status in found.items():
        node = _node_object(address, status, _find_member(views, address, status))
        node["lag"] = _lag(status, answered) if isinstance(status, NodeStatus) else None
        nodes.append(node)
    view = views[0] if views else None
    return {"leader": leader, "term": term, "nodes": nodes,
            "membership_index": view.membership_index if view else None,
            "change_under_way": view.membership_index > view.commit_index if view else None,
            "target": view.target if view else None, "error": error}


def _lag(status: NodeStatus, answered: list[NodeStatus]) -> int:
    """Return how many committed entries a node is behind its own cluster's leader.

    The leader has 0: a follower that answered a moment later may know of a newer commit."""
    peers = [other for other in answered if status.cluster_id in (other.cluster_id, NO_CLUSTER)]
    if status.role == "leader" and status.term == max(other.term for other in peers):
        return 0
    return max(other.commit_index for other in peers) - status.applied_index


def _find_member(views: list[NodeStatus], address: str,
                 status: NodeStatus | str) -> MemberStatus | None:
    """The member that this node is; by its address where it did not say who it is."""
    members = [member for view in views for member in view.members]
    if isinstance(status, NodeStatus):
        found = next((m for m in members if m.node_id == status.node_id), None)
        if found is not None:
            return found
    return next((m for m in members if m.address == address), None)


def _node_object(address: str, status: NodeStatus | str, member: MemberStatus | None) -> dict:
    node = {
        "address": address,
        "node_id": f"{member.node_id:016x}" if member else None,
        "cluster_id": None, "role": None, "term": None, "leader": None, "commit_index": None,
        "applied_index": None, "last_index": None, "snapshot_index": None, "digest": None,
        "voter": member.voter if member else None,
        "stays": member.stays if member else None,
        "silent_ms": _silent_ms(member) if member else None,
        "snapshot_bytes": member.snapshot_bytes if member else None,
        "snapshot_size": member.snapshot_size if member else None,
        "log_bytes": None, "disk_full": None, "note": None, "healing_contacts": None,
        "reachable": False,
    }
    if not isinstance(status, NodeStatus):
        return node | {"error": status}
    if status.snapshot_size and not node["snapshot_size"]:      # no leader's view of it at hand
        node |= {"snapshot_bytes": status.snapshot_bytes, "snapshot_size": status.snapshot_size}
    elif node["snapshot_size"] is None:
        node |= {"snapshot_bytes": 0, "snapshot_size": 0}
    return node | {
        "node_id": f"{status.node_id:016x}",
        "cluster_id": status.cluster_id.hex() if any(status.cluster_id) else None,
        "role": _ROLE_OUTSIDE.get(status.role, status.role),
        "state": status.role,
        "term": status.term,
        "leader": status.leader or None,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "last_index": status.last_index,
        "snapshot_index": status.snapshot_index,
        "stable_index": status.stable_index,
        "digest": f"{status.digest:08x}",
        "log_bytes": status.log_bytes,
        "disk_full": status.disk_full,
        "note": status.note,
        "healing_contacts": status.healing_contacts,
        "reachable": True,
        "version": status.version,
        "state_version": status.state_version,
        "membership_index": status.membership_index,
        "founded": status.founded,
        "heartbeat_ms": status.heartbeat_ms,
        "election_timeout_ms": status.election_timeout_ms,
        "timing": status.timing,
    }


def _silent_ms(member: MemberStatus) -> int | None:
    """Since the leader, or whoever was asked, last heard it."""
    return _measured(member.silent_ms)


def status_lines(view: dict, readable: bool = False) -> list[str]:
    """The table of status_object's result. `readable` selects the words for a terminal."""
    rows = [("ADDRESS", "ROLE", "TERM", "COMMIT", "APPLIED", "LAST", "LAG", "DIGEST", "REACHABLE")]
    for node in view["nodes"]:
        role = node.get("state") or node["role"]
        if node["voter"] is False and role in ("follower", "learner"):
            role = _learner(node["stays"], readable)
        values = (role, node["term"], node["commit_index"], node["applied_index"],
                  node["last_index"], node["lag"], node["digest"])
        rows.append((node["address"], *("-" if value is None else str(value) for value in values),
                     "yes" if node["reachable"] else "no"))
    return table(rows) + timing_lines(view) + _doing_lines(view)


def timing_lines(view: dict) -> list[str]:
    """The leader's times in a line, with the reason; [] where no leader answered."""
    return [f"heartbeat interval {duration(node['heartbeat_ms'])}, election timeout "
            f"{node['election_timeout_ms'] / 1000:g}-{node['election_timeout_ms'] / 500:g} s "
            f"({_TIMING.get(node['timing'], node['timing'])})"
            for node in view["nodes"] if node.get("election_timeout_ms")
            and node["address"] == view["leader"] and node["role"] == "leader"]


def version_lines(view: dict) -> list[str]:
    """Return a line for each version of raftnet that nodes run; [] if all run the same."""
    addresses: dict[str, list[str]] = {}
    for node in view["nodes"]:
        if node["reachable"]:
            addresses.setdefault(node["version"], []).append(node["address"])
    return [f"version {version} runs on {', '.join(some)}"
            for version, some in sorted(addresses.items()) if len(addresses) > 1]


def _doing_lines(view: dict) -> list[str]:
    """What nodes do beside their roles, or wait for, a line each."""
    lines = []
    for node in view["nodes"]:
        notes = [node["note"]] if node["note"] else []
        if node["snapshot_size"]:
            notes.append(f"{share_text(node['snapshot_bytes'], node['snapshot_size'])} of the "
                         "snapshot received")
        if node["disk_full"]:
            notes.append("the disk is full")
        if notes:
            lines.append(f"{node['address']}: {'; '.join(notes)}")
    return lines


def members_object(members: list[MemberStatus]) -> list[dict]:
    """The list of `members --json`."""
    return [{"address": member.address, "node_id": f"{member.node_id:016x}",
             "voter": member.voter, "reachable": member.reachable,
             "match_index": member.match_index, "silent_ms": _silent_ms(member),
             "stays": member.stays, "rtt_ms": _measured(member.rtt_ms),
             "rtt_slow_ms": _measured(member.rtt_slow_ms),
             "loss_permille": member.loss_permille, "snapshot_bytes": member.snapshot_bytes,
             "snapshot_size": member.snapshot_size}
            for member in members]


def _learner(stays: bool, readable: bool) -> str:
    if not stays:
        return "learner"
    return "permanent learner" if readable else "learner, stays"


def _measured(ms: int) -> int | None:
    return None if ms == UNKNOWN_AGE else ms


def _round_trip(member: dict) -> str:
    """`2012 ms (slow 4100 ms, 3 % lost)`."""
    if member["rtt_ms"] is None:
        return "-"
    lost = f", {member['loss_permille'] / 10:g} % lost" if member["loss_permille"] else ""
    return f"{member['rtt_ms']} ms (slow {member['rtt_slow_ms']} ms{lost})"


def members_lines(members: list[dict], leader: str, readable: bool = False) -> list[str]:
    """The table of members_object's result. `readable` selects the words for a terminal."""
    times = ("LAST SEEN", "RTT") if readable else ("SILENT", "ROUND TRIP")
    rows = [("ADDRESS", "NODE", "KIND", "MATCH", *times, "REACHABLE")]
    for member in members:
        kind = "voter" if member["voter"] else _learner(member["stays"], readable)
        silent = "-" if member["silent_ms"] is None else f"{member['silent_ms']} ms"
        reachable = "yes" if member["reachable"] else _unreachable(member["silent_ms"], readable)
        if member["address"] == leader:
            kind += ", leader"
        rows.append((member["address"], member["node_id"], kind, str(member["match_index"]),
                     silent, _round_trip(member), reachable))
    return table(rows)


def quorum_line(leader: NodeStatus) -> str:
    """How many voters decide."""
    voters = sum(member.voter for member in leader.members)
    return (f"quorum: {quorum(voters, leader.quorum_rule)} of {voters} voters "
            f"({QUORUM_RULE_NAMES.get(leader.quorum_rule, leader.quorum_rule)})")


def changes_lines(leader: NodeStatus, is_secured: bool = False) -> list[str]:
    """What is going on with the members, a line each; [] where nothing is."""
    lines = []
    if leader.membership_index > leader.commit_index:
        lines.append(f"a membership change is in progress: entry {leader.membership_index} is not "
                     f"committed yet (commit index {leader.commit_index})")
    lines += [f"{member.address} {sending_text(member)}" for member in leader.members
              if member.snapshot_size]
    if leader.target:
        lines.append(f"the members are changing to {', '.join(leader.target)} (members --set); "
                     f"{target_text(leader, is_secured)}")
    return lines


def table(rows: list[tuple[str, ...]]) -> list[str]:
    """Columns as wide as their widest cell, two spaces apart."""
    widths = [max(map(len, column)) for column in zip(*rows)]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip()
            for row in rows]


# --- texts for people, shared with findings.py and clusterview.py


def duration(ms: int) -> str:
    """A length of time in the two largest units that it has."""
    if ms < 1_000:
        return f"{ms} ms"
    seconds = ms // 1_000
    for unit, size, below, below_size in (("d", 86_400, "h", 3_600), ("h", 3_600, "min", 60),
                                          ("min", 60, "s", 1)):
        if seconds >= size:
            rest = seconds % size // below_size
            return f"{seconds // size} {unit}" + (f" {rest} {below}" if rest else "")
    return f"{seconds} s"


def _unreachable(silent_ms: int | None, readable: bool) -> str:
    """Return the cell REACHABLE of a member that does not respond."""
    if silent_ms is None or silent_ms == UNKNOWN_AGE:
        return "no, since the leader started" if readable else (
            "no, unreachable since the node that was asked started")
    return f"no, {'' if readable else 'silent '}for {duration(silent_ms)}"
