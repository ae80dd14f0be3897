"""Log lines about a node's progress: executed entries, acknowledgements and heartbeats.

These texts are for the *action log*, the log that a node writes for its operator. They are built
only if a line is written. A BATCH is a Raft entry that holds clients' commands.
"""

import re

from raftnet.node.logs.actionlog import INFO, WARNING
from raftnet.node.state import NodeState
from raftnet.raft.core import Raft
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.types import Role
from raftnet.wire.addressorder import address_order
from raftnet.wire.operations import Operation
from raftnet.wire.text.describe import describe_batch

_DESCRIBED_BYTES_MAX = 4096  # a larger entry is not decoded
_TEXT_MAX = 100  # characters in an entry's summary
_NEVER_MS = 1 << 62
_SILENT_MS = 2_000  # a member that is silent this long is logged
# A voter counts as reachable for this many election timeouts after it was heard. It is more than
# one, because without a leader, nodes send only when they start an election.
_REACHABLE_TIMEOUT_FACTOR = 4
# The commands that a summary leaves out.
_NO_COMMANDS = frozenset((Operation.CLOSE.name.lower(),))
# The count of a single dequeue is omitted, to keep the line short.
_DEQUEUE_ONE = re.compile(r"^(dequeue .+) count 1(?=$| wait \w+$)")


def _raft(state: NodeState) -> Raft:
    assert state.raft is not None, "asked where there is a cluster"
    return state.raft


def executed_text(state: NodeState, entry: Entry) -> str:
    """Describe an applied entry, or return "" if it is internal and needs no line.

    On the leader, the text also names the voters that have acknowledged the entry.
    """
    summary = _summary(entry)
    if not summary:
        return ""
    text = f"executed entry {entry.index}: {summary}"
    if not state.leads:  # a follower logs only clients' commands
        if entry.kind == EntryKind.BATCH:
            return text
        return ""

    raft = _raft(state)
    voters = raft.membership.voters
    acknowledged_by = []
    for node_id in voters:
        if node_id == state.node_id:
            if raft.log.stable_index >= entry.index:  # the entry is on this node's disk
                acknowledged_by.append(state.address)
        elif raft.progress[node_id].match_index >= entry.index:
            acknowledged_by.append(state.address_of(node_id))
    acknowledged_by.sort(key=address_order)
    return (
        f"{text}; acknowledged by {len(acknowledged_by)} of {len(voters)} "
        f"({', '.join(_shorten_addresses(acknowledged_by))}), {raft.membership.quorum} needed"
    )


def _summary(entry: Entry) -> str:
    """Describe an entry by its first command, or return "" if it has none worth logging."""
    if entry.kind != EntryKind.BATCH:
        if entry.kind == EntryKind.MEMBERSHIP:
            return "membership change"
        return "start of a new term"
    if len(entry.payload) > _DESCRIBED_BYTES_MAX:
        return f"{len(entry.payload)} bytes of commands"
    commands = [
        text for text in describe_batch(entry.payload, readable=True) if text not in _NO_COMMANDS
    ]
    if not commands:
        return ""
    text = commands[0]
    if len(text) > _TEXT_MAX:
        text = text[:_TEXT_MAX] + "..."
    text = _DEQUEUE_ONE.sub(r"\1", text)  # drop " count 1" from a dequeue
    more = len(commands) - 1
    if more:
        text += f" and {more} more command"
        if more > 1:
            text += "s"
    return text


def _shorten_addresses(addresses: list[str]) -> list[str]:
    """Return only the ports if all hosts are equal, or only the hosts if all ports are."""
    hosts = []
    ports = []
    for address in addresses:
        host, _, port = address.rpartition(":")
        hosts.append(host)
        ports.append(port)
    if len(set(hosts)) == 1:
        return ports
    if len(set(ports)) == 1:
        return hosts
    return addresses


def count_answering(state: NodeState, timeouts: int = 1) -> int:
    """Count the voters heard within `timeouts` election timeouts, this node included."""
    raft = _raft(state)
    count = 0
    for node_id in raft.membership.voters:
        is_this_node = node_id == state.node_id
        if is_this_node or _silent_ms(state, node_id) < timeouts * raft.timeout_of(node_id):
            count += 1
    return count


def reachable_text(state: NodeState, timeouts: int = _REACHABLE_TIMEOUT_FACTOR) -> str:
    """Return a text such as "1 of 3 nodes is reachable".

    A voter is reachable if it has been silent for less than `timeouts` times the election timeout.
    """
    membership = _raft(state).membership
    count = count_answering(state, timeouts)
    noun = "nodes"
    if len(membership.voters) != len(membership.members):  # there are learners
        noun = "voters"
    verb = "is" if count == 1 else "are"
    return f"{count} of {len(membership.voters)} {noun} {verb} reachable"


def count_nodes(count: int) -> str:
    """Return "1 node", "2 nodes" and so on."""
    if count == 1:
        return "1 node"
    return f"{count} nodes"


def _silent_ms(state: NodeState, node_id: int) -> int:
    """Return the time since a node was last heard, or _NEVER_MS if it never was or is down."""
    silent_ms = state.known.silent_ms(node_id, state.now_ms)
    if silent_ms is None or state.address_of(node_id) in state.gone:  # nobody listens there
        return _NEVER_MS
    return silent_ms


def _unanswered_ms(state: NodeState, node_id: int) -> int:
    """Return, on the leader, the time since a member last answered or was added."""
    raft = _raft(state)
    return raft.now_ms - raft.progress[node_id].heard_ms


def heartbeat_text(state: NodeState) -> str:
    """Return a status line about the heartbeats that this node sends or receives.

    If there can be none, the line says why.
    """
    raft = state.raft
    if raft is None:  # this node is not in a cluster yet
        refusal = state.why_not_serving()
        if refusal is None:
            return ""
        return refusal[1]  # the text, after the error code
    if state.is_removed:
        return "removed from the cluster: press Ctrl-C to stop"
    if raft.role is Role.LEADER:
        others = [
            member.node_id for member in raft.membership.members if member.node_id != state.node_id
        ]
        if not others:
            return "single-node cluster: no heartbeats needed"
        answering = 0
        for node_id in others:
            if raft.progress[node_id].heard_within(raft.timeout_of(node_id), raft.now_ms):
                answering += 1
        return (
            f"heartbeats: {_rate(raft.heartbeat_ms)} to {count_nodes(len(others))}, "
            f"{answering} responding"
        )
    silent_s = state.leaderless_ms / 1_000  # since any leader was last heard
    if raft.leader_id:
        return f"heartbeat from {state.leader_address} {silent_s:.1f} s ago"
    reachable = count_answering(state, _REACHABLE_TIMEOUT_FACTOR)
    return (
        f"no leader for {silent_s:.0f} s: {reachable} of "
        f"{len(raft.membership.voters)} reachable, {raft.membership.quorum} needed"
    )


def _rate(interval_ms: int) -> str:
    """Return a text such as "10 per second" or "every 2 s"."""
    if interval_ms <= 1_000:
        return f"{1_000 / interval_ms:.0f} per second"
    return f"every {interval_ms / 1_000:g} s"


def log_silence(state: NodeState, told: frozenset[int]) -> frozenset[int]:
    """On the leader, log each member that has become silent or is reachable again.

    Return the ids of the members that are silent now. `told` is the result of the previous call.
    """
    raft = state.raft
    if raft is None or raft.role is not Role.LEADER:
        return frozenset()
    silent = set()
    for member in raft.membership.members:
        if member.node_id != state.node_id:
            limit_ms = max(_SILENT_MS, raft.timeout_of(member.node_id))
            if _unanswered_ms(state, member.node_id) >= limit_ms:
                silent.add(member.node_id)

    for node_id in sorted(silent.symmetric_difference(told)):
        changed = raft.membership.member(node_id)
        if changed is None:  # it was removed from the cluster
            continue
        if node_id in silent:
            state.actions.say(
                "reachability",
                "%s has not responded for %d s",
                changed.address,
                _unanswered_ms(state, node_id) // 1_000,
            )
        else:
            state.actions.say("reachability", "%s is reachable again", changed.address)
    return frozenset(silent)


def log_paging(state: NodeState, before: str) -> str:
    """Log when a backlog is first moved to page files, and when these cannot be written.

    Page files hold message bodies on disk instead of in memory. Return the text for the current
    state, or "" if no body is in such a file. `before` is the result of the previous call; a text
    is logged only if it differs from that.
    """
    pager = state.machine.executor.pager
    if pager.store is None or not pager.has_pages:
        return ""
    failure = pager.store.failure
    if failure is None:
        text = "the queues hold a backlog: message bodies are moved to page files"
        level = INFO
    else:
        text = f"{failure}; new message bodies stay in memory"
        level = WARNING
    if text != before:
        state.actions.say("paging", "%s", text, level=level)
    return text
