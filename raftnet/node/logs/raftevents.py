"""What a node's Raft does, as lines of the action log.

Messages get one line per kind and turn. Role, members and times get a line when they change. What
is executed, and how the heartbeats go, is in progresslog.py.
"""

from raftnet.node.logs.actionlog import DEBUG, WARNING
from raftnet.node.logs.progresslog import count_answering, count_nodes, reachable_text
from raftnet.node.state import NodeState
from raftnet.raft.types import (
    Append, AppendReply, Heartbeat, HeartbeatReply, Message, Outgoing, PreVote, PreVoteReply, Role,
    TimeoutNow, Vote, VoteReply)
from raftnet.wire.addressorder import address_order


def _name(state: NodeState, node_id: int) -> str:
    member = state.raft.membership.member(node_id)
    return member.address if member is not None else f"node {node_id:016x}"


def timing_text(state: NodeState, readable: bool = False) -> str:
    """Why heartbeat interval and election timeout are as they are. `readable` selects the words for
    the log. The others are in STATUS_REPLY and `status --json`, where programs may compare them."""
    raft = state.raft
    timing, floor = raft.timing, state.config.raft.election_timeout_ms
    if timing.announced_ms:
        return "set by the leader" if readable else "as the leader announced"
    link = timing.links.get(timing.bottleneck)
    if raft.election_timeout_ms <= floor:
        return "the minimum" if readable else "the floor"
    if link is None or link.need_ms < raft.election_timeout_ms * 3 // 4:
        return f"the network was {'slow recently' if readable else 'slower a moment ago'}"
    loss = f", {link.loss_permille / 10:g} % lost" if link.loss_permille else ""
    where = state.address_of(timing.bottleneck)
    if readable:
        return f"RTT to {where} is {link.usual_ms} ms, 90th percentile {link.slow_ms} ms{loss}"
    return (f"round trips to {where} take {link.usual_ms} ms, one in ten over {link.slow_ms} "
            f"ms{loss}")


def log_times(state: NodeState, told: tuple[int, int]) -> tuple[int, int]:
    """Heartbeat interval and election timeout, where they are others than those told last; gives
    those told now."""
    raft = state.raft
    times = raft.heartbeat_ms, raft.election_timeout_ms
    if times != told:
        kind = "announced times" if raft.timing.announced_ms else "times"
        state.actions.say(kind, "heartbeat interval %d ms, election timeout %d-%d ms (%s)",
                          times[0], times[1], 2 * times[1], timing_text(state, readable=True))
    return times


def log_role(state: NodeState, was_leader: bool) -> None:
    """The role that this node has now."""
    raft = state.raft
    if was_leader and raft.role is not Role.LEADER:
        needed = raft.membership.quorum
        if count_answering(state) < needed:
            state.actions.say("role lost", "stepping down as leader: only %s, and the quorum is %d",
                              reachable_text(state, 1), needed, level=WARNING)
    if raft.role is Role.LEADER:
        text = "elected leader"
    elif raft.role is Role.CANDIDATE:
        text = ("checking whether this node could win an election (pre-vote)" if raft.pre_voting
                else "starting an election")
    else:
        text = f"following {state.leader_address}" if state.leader_address else "no leader yet"
    # Each role is a kind of its own: an election's many steps must not hide its outcome.
    state.actions.say(f"role {raft.role.value}", "%s", text)


def log_membership(state: NodeState) -> None:
    """The newest membership in the log."""
    membership = state.raft.membership
    members = sorted(membership.members, key=lambda member: address_order(member.address))
    words = [f"{m.address}{'' if m.voter else ' (learner)'}" for m in members]
    state.actions.say("membership", "members at index %d: %s; quorum %d%s",
                      state.raft.log.membership_index, ", ".join(words), membership.quorum,
                      "" if membership.founded else "; waiting for all initial members to confirm")


def log_received(state: NodeState, sender: int, message: Message) -> None:
    """A message that came in."""
    say = state.actions.say
    kind = type(message)
    if kind is Append:
        say("append received", "append received: %d entries after entry %d, commit index %d",
            len(message.entries), message.prev_log_index, message.leader_commit)
    elif kind is AppendReply:
        if message.success and state.actions.level > DEBUG:
            return
        if message.success:
            say("acknowledgement received", "acknowledgement received up to entry %d",
                message.match_index, level=DEBUG)
        else:
            say("repair", "%s does not have entry %d: retrying from an earlier entry",
                _name(state, sender), message.match_index)
    elif kind is Heartbeat:
        say("heartbeat received", "heartbeat received from leader %s", _name(state, sender))
    elif kind is HeartbeatReply:
        say("heartbeat answer", "heartbeat acknowledged by %s", _name(state, sender), level=DEBUG)
    elif kind is PreVote:
        say("pre-vote", "%s requests a pre-vote for term %d", _name(state, sender), message.term)
    elif kind is Vote:
        say("vote request received", "%s requests a vote for term %d", _name(state, sender),
            message.term)
    elif kind in (PreVoteReply, VoteReply):
        say("vote received" if kind is VoteReply else "pre-vote", "%s %s its %s (term %d)",
            _name(state, sender),
            "granted" if message.granted else "refused",
            "vote" if kind is VoteReply else "pre-vote", message.term)
    elif kind is TimeoutNow:
        say("take over", "%s is transferring leadership to this node (term %d)",
            _name(state, sender), message.term)


def log_sent(state: NodeState, outgoing: list[Outgoing]) -> None:
    """The messages of one turn, told once a kind."""
    if len(outgoing) == 1 and type(outgoing[0][1]) is AppendReply and state.actions.level > DEBUG:
        return          # the usual ones of a follower
    say = state.actions.say
    counts: dict[type, list[Outgoing]] = {}
    for item in outgoing:
        counts.setdefault(type(item[1]), []).append(item)
    for kind, items in counts.items():
        first = items[0].message
        if kind is Heartbeat:
            say("heartbeat sent", "heartbeat sent to %s", count_nodes(len(items)))
        elif kind is Append:
            say("append sent", "append sent to %s: after entry %d, commit index %d",
                count_nodes(len(items)), first.prev_log_index, first.leader_commit)
        elif kind is PreVote:
            say("pre-vote", "requested pre-votes for term %d from %s", first.term,
                count_nodes(len(items)))
        elif kind is Vote:
            say("vote request sent", "requested votes for term %d from %s", first.term,
                count_nodes(len(items)))
        elif kind in (PreVoteReply, VoteReply):
            word = "vote" if kind is VoteReply else "pre-vote"
            say("vote sent" if kind is VoteReply else word, "%s %s to %s (term %d)", word,
                "granted" if first.granted else "refused", _name(state, items[0].to), first.term)
        elif kind is AppendReply:
            say("acknowledgement sent", "acknowledged up to entry %d", first.match_index,
                level=DEBUG)
        elif kind is TimeoutNow:
            say("hand over", "asked %s to take over as leader (term %d)", _name(state, items[0].to),
                first.term)
