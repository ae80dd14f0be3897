"""Refuses messages that no node of ours would send to this one in its present state.

Anybody who greets with the cluster's id is heard as a peer; with a secret, only root may do so.
wire/raftmessages.py refuses what the layout forbids. This module refuses what only the log and the
role can tell, before the core sees it, and the sender loses its connection. In the core the same is
an assertion: there it would be our own fault. A lie that an honest node could have told is not
found out.
"""

from raftnet.errors import MalformedError
from raftnet.node.replicatedtime import stamp_of
from raftnet.node.state import NodeState
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.membership import decode_membership
from raftnet.raft.types import (
    Append, AppendReply, Heartbeat, HeartbeatReply, Message, Role, Snapshot)
from raftnet.wire.address import check_address

# Of terms, indexes and stamps: what is counted on from there has a place in 8 bytes still. Nobody
# gets there in one step: who stood at the very end would leave no next term to all others.
NUMBER_MAX = 2**63 - 1
TERMS_AT_ONCE_MAX = 2**32       # an election a millisecond for fifty days
_BATCH = int(EntryKind.BATCH)
STAMP_STEP_MAX = 2**40          # milliseconds: 34 years


def check(state: NodeState, message: Message) -> None:
    """Raises MalformedError with the reason."""
    raft, term = state.raft, message.term
    if term != raft.current_term:
        # A node with an empty log catches up with whatever has been.
        if term > NUMBER_MAX or (raft.log.last_index
                                 and term > raft.current_term + TERMS_AT_ONCE_MAX):
            raise MalformedError(f"the jump from term {raft.current_term} to term {term} is too "
                                 "large")
        if term < raft.current_term:
            return          # it means nothing
    rule = _RULES.get(type(message))
    if rule is not None:
        rule(state, message)


def _check_leader(state: NodeState, message) -> None:
    """A term has one leader (Raft 5.2)."""
    raft = state.raft
    if raft.role is Role.LEADER and message.term == raft.current_term:
        raise MalformedError(f"this node is the leader of term {message.term}, but another node "
                             "claims to be")


def _check_snapshot(state: NodeState, message: Snapshot) -> None:
    _check_leader(state, message)
    if message.index > NUMBER_MAX:
        raise MalformedError(f"snapshot index {message.index} is too large")


def _check_append(state: NodeState, message: Append) -> None:
    """What is committed never changes (Raft 5.4.3), and time in the log never goes back."""
    _check_leader(state, message)
    log = state.raft.log
    prev = message.prev_log_index
    if prev == log.last_index and message.prev_log_term == log.last_term:
        if message.entries:                     # nearly always they go on there
            _check_new(state, message.entries)
        return
    if prev >= log.base_index and log.term_at(prev) != message.prev_log_term:
        _check_uncommitted(log, prev)
        return          # the core refuses it, whatever it holds
    for place, entry in enumerate(message.entries):
        if entry.index >= log.base_index and log.term_at(entry.index) != entry.term:
            _check_uncommitted(log, entry.index)
            _check_new(state, message.entries[place:])
            return


def _check_uncommitted(log, index: int) -> None:
    if index <= log.commit_index:
        raise MalformedError(f"entry {index} is already committed on this node with a different "
                             "term")


def _check_new(state: NodeState, entries: list[Entry]) -> None:
    """Entries that will be appended."""
    stamp = -1
    for entry in entries:
        if entry.kind == _BATCH:
            before = stamp if stamp >= 0 else _stamp_before(state, entries[0].index)
            stamp = stamp_of(entry)
            if not before <= stamp <= before + STAMP_STEP_MAX or stamp > NUMBER_MAX:
                raise MalformedError(f"entry {entry.index} has the invalid timestamp {stamp} (the "
                                     f"previous one is {before})")
        elif entry.kind == EntryKind.MEMBERSHIP:
            _check_membership(state, entry)
        if entry.index == 1 and entry.kind != EntryKind.MEMBERSHIP:
            raise MalformedError("the first log entry must be the initial membership")


def _stamp_before(state: NodeState, index: int) -> int:
    """The last stamp in the log before that index, as far as it is in memory or applied."""
    log, machine = state.raft.log, state.machine
    place, lowest = index - 1, max(log.memory_from, machine.applied_index + 1)
    while place >= lowest:
        entry = log.entry(place)
        if entry.kind == _BATCH:
            return stamp_of(entry)
        place -= 1
    return machine.time_ms


def _check_membership(state: NodeState, entry: Entry) -> None:
    membership = decode_membership(entry.payload)
    if membership.cluster_id != state.cluster_id or not membership.voters:
        raise MalformedError(f"entry {entry.index} is not a valid membership of this cluster")
    if not membership.members[0].node_id:       # they are in order
        raise MalformedError(f"entry {entry.index} lists a node without an id")
    for address in (*[member.address for member in membership.members], *membership.target):
        check_address(address)


def _check_append_reply(state: NodeState, message: AppendReply) -> None:
    raft = state.raft
    if (raft.role is Role.LEADER and message.term == raft.current_term and message.success
            and message.match_index > raft.log.last_index):
        raise MalformedError(f"entry {message.match_index} was acknowledged, but the leader's log "
                             f"ends at entry {raft.log.last_index}")


def _check_heartbeat_reply(state: NodeState, message: HeartbeatReply) -> None:
    raft = state.raft
    if (raft.role is Role.LEADER and message.term == raft.current_term
            and message.round > raft.read_round):
        raise MalformedError(f"read round {message.round} was confirmed, but the latest round is "
                             f"{raft.read_round}")


_RULES = {
    Append: _check_append,
    AppendReply: _check_append_reply,
    Heartbeat: _check_leader,
    HeartbeatReply: _check_heartbeat_reply,
    Snapshot: _check_snapshot,
}
