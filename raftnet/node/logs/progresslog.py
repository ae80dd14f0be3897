"""Log lines about a node's progress: executed entries, acknowledgements and heartbeats.

These texts are for the action log, and are built only if a line is written.
"""

import re

from raftnet.node.logs.actionlog import INFO, WARNING
from raftnet.node.state import NodeState
from raftnet.raft.core import Raft
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.types import Role
from raftnet.wire.operations import Operation
from raftnet.wire.text.describe import describe_batch

_DESCRIBED_BYTES_MAX = 4096  # a larger entry is not decoded
_TEXT_MAX = 100  # characters in an entry's summary
_NEVER_MS = 1 << 62
_SILENT_MS = 2_000  # a member that is silent this long is logged
_ELECTIONS = 4  # without a leader, nodes send only when they start an election
_NO_COMMANDS = frozenset((Operation.CLOSE.name.lower(),))
# The count of a single dequeue is omitted, to keep the line short.
_DEQUEUE_ONE = re.compile(r"^(dequeue .+) count 1(?=$| wait \w+$)")


def _raft(state: NodeState) -> Raft:
    assert state.raft is not None, "asked where there is a cluster"
    return state.raft


def executed_text(state: NodeState, entry: Entry) -> str:
    """Describe an applied entry, on the leader with who acknowledged it; "" if it is internal."""
    summary = _summary(entry)
    if not summary:
        return ""
    text = f"executed entry {entry.index}: {summary}"
    if not state.leads:
        return text if entry.kind == EntryKind.BATCH else ""
    raft = _raft(state)
    voters = raft.membership.voters
    holders = [
        state.address_of(node_id) if node_id != state.node_id else state.address
        for node_id in voters
        if (
            raft.log.stable_index
            if node_id == state.node_id
            else raft.progress[node_id].match_index
        )
        >= entry.index
    ]
    return (
        f"{text}; acknowledged by {len(holders)} of {len(voters)} "
        f"({', '.join(_short(holders))}), {raft.membership.quorum} needed"
    )


def _summary(entry: Entry) -> str:
    if entry.kind != EntryKind.BATCH:
        return "membership change" if entry.kind == EntryKind.MEMBERSHIP else "start of a new term"
    if len(entry.payload) > _DESCRIBED_BYTES_MAX:
        return f"{len(entry.payload)} bytes of commands"
    commands = [
        text for text in describe_batch(entry.payload, readable=True) if text not in _NO_COMMANDS
    ]
    if not commands:
        return ""
    text = commands[0] if len(commands[0]) <= _TEXT_MAX else commands[0][:_TEXT_MAX] + "..."
    text = _DEQUEUE_ONE.sub(r"\1", text)
    more = len(commands) - 1
    return text + (f" and {more} more command{'s' if more > 1 else ''}" if more else "")


def _short(addresses: list[str]) -> list[str]:
    """Return only the ports if all hosts are equal, or only the hosts if all ports are."""
    parts = [address.rpartition(":")[::2] for address in addresses]
    hosts, ports = {host for host, _ in parts}, {port for _, port in parts}
    if len(hosts) == 1:
        return [port for _, port in parts]
    return [host for host, _ in parts] if len(ports) == 1 else addresses


def count_answering(state: NodeState, timeouts: int = 1) -> int:
    """Count the voters heard within `timeouts` election timeouts, this node included."""
    raft = _raft(state)
    return sum(
        node_id == state.node_id or _silent_ms(state, node_id) < timeouts * raft.timeout_of(node_id)
        for node_id in raft.membership.voters
    )


def reachable_text(state: NodeState, timeouts: int = _ELECTIONS) -> str:
    """Return `count_answering` in words, such as "1 of 3 nodes is reachable"."""
    membership, count = _raft(state).membership, count_answering(state, timeouts)
    noun = "nodes" if len(membership.voters) == len(membership.members) else "voters"
    return f"{count} of {len(membership.voters)} {noun} {'is' if count == 1 else 'are'} reachable"


def count_nodes(count: int) -> str:
    """Return "1 node", "2 nodes" and so on."""
    return "1 node" if count == 1 else f"{count} nodes"


def _silent_ms(state: NodeState, node_id: int) -> int:
    silent_ms = state.known.silent_ms(node_id, state.now_ms)
    if silent_ms is None or state.address_of(node_id) in state.gone:
        return _NEVER_MS
    return silent_ms


def _unanswered_ms(state: NodeState, node_id: int) -> int:
    """Return, on the leader, the time since a member last answered or was added."""
    raft = _raft(state)
    return raft.now_ms - raft.progress[node_id].heard_ms


def heartbeat_text(state: NodeState) -> str:
    """Describe the current state of heartbeats."""
    raft = state.raft
    if raft is None:
        why = state.why_not_serving()
        return why[1] if why is not None else ""
    if state.is_removed:
        return "removed from the cluster: press Ctrl-C to stop"
    if raft.role is Role.LEADER:
        others = [m.node_id for m in raft.membership.members if m.node_id != state.node_id]
        if not others:
            return "single-node cluster: no heartbeats needed"
        answering = sum(
            raft.progress[n].heard_within(raft.timeout_of(n), raft.now_ms) for n in others
        )
        return (
            f"heartbeats: {_rate(raft.heartbeat_ms)} to {count_nodes(len(others))}, "
            f"{answering} responding"
        )
    silent_s = state.leaderless_ms / 1_000
    if raft.leader_id:
        return f"heartbeat from {state.leader_address} {silent_s:.1f} s ago"
    return (
        f"no leader for {silent_s:.0f} s: {count_answering(state, _ELECTIONS)} of "
        f"{len(raft.membership.voters)} reachable, {raft.membership.quorum} needed"
    )


def _rate(interval_ms: int) -> str:
    if interval_ms <= 1_000:
        return f"{1_000 / interval_ms:.0f} per second"
    return f"every {interval_ms / 1_000:g} s"


def log_silence(state: NodeState, told: frozenset[int]) -> frozenset[int]:
    """Log, on the leader, the members that have become silent or answer again compared with `told`.
    Returns the members that are silent now."""
    raft = state.raft
    if raft is None or raft.role is not Role.LEADER:
        return frozenset()
    silent = frozenset(
        m.node_id
        for m in raft.membership.members
        if m.node_id != state.node_id
        and _unanswered_ms(state, m.node_id) >= max(_SILENT_MS, raft.timeout_of(m.node_id))
    )
    for node_id in sorted(silent ^ told):
        member = raft.membership.member(node_id)
        if member is not None and node_id in silent:
            state.actions.say(
                "reachability",
                "%s has not responded for %d s",
                member.address,
                _unanswered_ms(state, node_id) // 1_000,
            )
        elif member is not None:
            state.actions.say("reachability", "%s is reachable again", member.address)
    return silent


def log_paging(state: NodeState, before: str) -> str:
    """Log when a backlog is first paged, and when its pages cannot be written. `before` is what
    the last call returned."""
    pager = state.machine.executor.pager
    if pager.store is None or not pager.has_pages:
        return ""
    failure = pager.store.failure
    text = (
        "the queues hold a backlog: message bodies are moved to page files"
        if failure is None
        else f"{failure}; new message bodies stay in memory"
    )
    if text != before:
        state.actions.say("paging", "%s", text, level=INFO if failure is None else WARNING)
    return text
