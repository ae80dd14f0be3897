"""Broken variants of the algorithm: raftnet/raft, and how the replica uses it.

Each function takes the real code and gives the broken one; VARIANTS lists them. What a variant is,
and how it is run, is in breaking.py; variants of files, machine and gateway are in broken_node.py.
"""

from collections import deque
from dataclasses import replace
from unittest.mock import patch

from raftnet.node.replica import Replica
from raftnet.node.serving.reads import Reads
from raftnet.raft import changes, core, election, leader, timing
from raftnet.raft.core import Raft
from raftnet.raft.entry import EntryKind
from raftnet.raft.log import RaftLog
from raftnet.raft.progress import Progress
from raftnet.raft.types import Append, AppendReply, EntryId, Outgoing, Role, Vote, VoteReply
from raftnet.storage import store
from tests.tools.simulation.breaking import Variant, wrapped

_CRASHES = ({"delay_ms": 5, "jitter_ms": 5}, 1_200, ("power loss", "all crash", "slow disk",
                                                     "crash"))
_SPLITS = ({"delay_ms": 5, "jitter_ms": 5}, 600, ("isolate", "isolate", "halves", "pause", "crash",
                                                 "one way"))
_SLOW = ({"delay_ms": 5, "jitter_ms": 5}, 1_000, ("slow disk", "slow disk", "slow disk",
                                                  "all crash"))
_SLEEPS = ({"delay_ms": 5, "jitter_ms": 5}, 700, ("pause", "pause", "isolate"))
_LATE = ({"delay_ms": 20, "jitter_ms": 20, "reorder": 5, "duplicate": 10}, 800,
         ("isolate", "halves", "slow link", "slow link", "pause", "crash"))
_JOINS = ({"delay_ms": 20, "jitter_ms": 20, "loss": 3}, 400,
          ("join", "crash", "slow link", "halves", "power loss", "isolate"))


def _step(kind, make):
    """A patch of what `Raft.step` does with a message of that class."""
    return patch.dict(core._STEP, {kind: make(core._STEP[kind])})


# --- promises before their sync


def _early(kind):
    def make(real):
        def send_after_sync(raft, to, message):
            if isinstance(message, kind):
                raft.send(to, message)
            else:
                real(raft, to, message)
        return send_after_sync
    return lambda: [wrapped(Raft, "send_after_sync", make)]


def _trust_disk(real):
    def _write(replica, jobs):
        goes_on = real(replica, jobs)
        replica.durable(jobs[-1].number)
        return goes_on
    return _write


def _own_copy(real):
    def maybe_commit(raft):
        stable, raft.log.stable_index = raft.log.stable_index, raft.log.last_index
        real(raft)
        raft.log.stable_index = stable
    return maybe_commit


def _any_epoch(real):
    def durable(raft, number):
        last = raft.log.last_index
        raft._jobs = deque((job, when, raft.log.epoch, min(index, last), *rest)
                           for job, when, _, index, *rest in raft._jobs)
        real(raft, number)
    return durable


def _to_whoever_leads(real):
    def durable(raft, number):
        before = raft.messages
        raft.messages = []
        real(raft, number)
        for to, message in raft.messages:
            if isinstance(message, AppendReply) and message.success and raft.leader_id:
                to, message = raft.leader_id, replace(message, term=raft.current_term)
            before.append(Outgoing(to, message))
        raft.messages = before
    return durable


# --- votes


def _recount(real):
    def on_vote_reply(raft, sender, message):
        if message.granted and message.term == raft.current_term and sender in raft.votes:
            sender = next((v for v in raft.membership.voters if v not in raft.votes), sender)
        real(raft, sender, message)
    return on_vote_reply


def _many_votes(real):
    def on_vote(raft, sender, message):
        if message.term == raft.current_term and raft.role is not Role.LEADER:
            raft.voted_for = 0
        real(raft, sender, message)
    return on_vote


def _no_promise_check():
    return patch.object(store, "_check_promise", lambda old, new: None)


def _note_own_vote(real):
    def begin(raft, node_id, *rest):
        real(raft, node_id, *rest)
        raft.resumes = raft.voted_for == node_id
    return begin


def _campaign_again(real):
    def timeout(raft):
        if not raft.resumes or len(raft.membership.voters) == 1 or raft.leader_id:
            real(raft)
            return
        raft.resumes = False
        raft.role, raft.campaign_term = Role.CANDIDATE, raft.current_term
        raft.votes = {raft.node_id}
        election._retry_timer(raft)
        for voter in raft.membership.voters:
            if voter != raft.node_id:
                raft.send(voter, Vote(raft.current_term, raft.log.last_index, raft.log.last_term))
    return timeout


def _own_vote(real):
    def become_candidate(raft):
        real(raft)
        raft.votes.add(raft.node_id)
    return become_candidate


def _grant_always(real):
    def on_pre_vote(raft, sender, message):
        with patch.object(election, "is_withheld", lambda raft: False):
            real(raft, sender, message)
    return on_pre_vote


# --- appends


def _cut_behind(real):
    def on_append(raft, sender, message):
        log = raft.log
        end = message.prev_log_index + len(message.entries)
        if (message.term == raft.current_term and log.commit_index <= end < log.last_index
                and log.term_at(message.prev_log_index) == message.prev_log_term):
            log.truncate(end + 1)
        real(raft, sender, message)
    return on_append


def _rewinds_if_any(real):
    return lambda number, state, entries, rewound, *rest: real(number, state, entries,
                                                               rewound and bool(entries), *rest)


def _no_hint(real):
    """Where the logs part is sought from the beginning: slow, and as right as any other way."""
    def on_append(raft, sender, message):
        def reply(term, success, match, *_):
            return AppendReply(term, success, match)
        with patch.object(election, "AppendReply", reply):
            real(raft, sender, message)
    return on_append


def _commit_beyond(real):
    def on_append(raft, sender, message):
        real(raft, sender, message)
        log = raft.log
        if (message.term == raft.current_term
                and log.term_at(message.prev_log_index) == message.prev_log_term):
            log.commit_to(min(message.leader_commit, log.last_index))
    return on_append


def _own_end(real):
    def on_append(raft, sender, message):
        def reply(term, success, match, *hint):
            return AppendReply(term, success, raft.log.last_index if success else match, *hint)
        with patch.object(election, "AppendReply", reply):
            real(raft, sender, message)
    return on_append


def _believe(real):
    """The leader does not check that nobody holds more than it sent."""
    def on_append_reply(raft, sender, message):
        if message.success:
            message.match_index = min(message.match_index, raft.log.last_index)
        real(raft, sender, message)
    return on_append_reply


def _write_again(real):
    def on_append(raft, sender, message):
        log = raft.log
        last = log.last_index
        real(raft, sender, message)
        if (message.entries and message.entries[-1].index <= last == log.last_index
                and log.handed_index == last and message.entries[0].index > log.commit_index):
            log.again = message.entries
            log.handed_index -= 1
            log.rewound = True
    return on_append


def _hand_again(real):
    def hand_to_disk(log):
        again, log.again = getattr(log, "again", []), []
        if again and log.handed_index == log.last_index - 1:
            log.handed_index, log.rewound = log.last_index, False
            return list(again)
        return real(log)
    return hand_to_disk


def _any_term(real):
    def _heard(raft, sender, term):
        return real(raft, sender, raft.current_term)
    return _heard


def _match_back(real):
    def acknowledged(progress, match_index, now_ms):
        grew = real(progress, match_index, now_ms)
        progress.match_index = match_index
        return grew
    return acknowledged


def _send_commit(real):
    def make(term, leader_commit, *others):
        raft = _send_commit.leader
        return real(term, raft.log.commit_index, *others)
    return make


def _note_leader(real):
    def _heartbeat(raft):
        _send_commit.leader = raft
        real(raft)
    return _heartbeat


def _count_old(raft):
    log, membership = raft.log, raft.membership
    match = sorted((log.stable_index if node_id == raft.node_id
                    else raft.progress[node_id].match_index for node_id in membership.voters),
                   reverse=True)
    log.commit_to(match[membership.quorum - 1])


def _count_learners(real):
    def maybe_commit(raft):
        real(raft)
        match = sorted([raft.log.stable_index] + [p.match_index for p in raft.progress.values()],
                       reverse=True)
        index = match[raft.membership.quorum - 1]
        if raft.log.term_at(index) == raft.current_term:
            raft.log.commit_to(index)
    return maybe_commit


def _no_empty_entry(real):
    def append(raft, kind, payload):
        if kind == EntryKind.EMPTY:
            return EntryId(raft.log.last_index + 1, raft.current_term)
        return real(raft, kind, payload)
    return append


def _never_again(raft):
    if raft.now_ms >= leader.quorum_deadline_ms(raft) or raft.disk_overdue:
        raft.become_follower(raft.current_term, 0)
    elif raft.now_ms >= raft.heartbeat_deadline_ms:
        leader._heartbeat(raft)


# --- reads


def _release_all(raft):
    while raft.reads_waiting:
        _, index, tokens = raft.reads_waiting.popleft()
        raft.reads_done += [core.ReadState(token, index) for token in tokens]


def _ask_early(real):
    def _ask(reads, local, question):
        state = reads._state
        if local or not (state.leads and state.founded):
            real(reads, local, question)
            return
        reads._token += 1
        reads._asked[reads._token] = question
        state.raft.read(reads._token)
    return _ask


# --- membership


def _committed_membership(log):
    return [m for index, m in log._memberships if index <= max(1, log.commit_index)][-1]


def _follow_first(real):
    def flush(raft):
        leader.follow_membership(raft)
        real(raft)
    return flush


def _before_own_entry(real):
    def maintain(raft):
        start, raft.term_start_index = raft.term_start_index, 0
        real(raft)
        raft.term_start_index = start
    return maintain


def _promote_all(real):
    def maintain(raft):
        log, membership = raft.log, raft.membership
        learners = [m for m in membership.members if not m.voter]
        if (len(learners) > 1 and log.commit_index >= raft.term_start_index
                and log.membership_index <= log.commit_index):
            for member in learners:
                membership = membership.with_member(
                    type(member)(member.node_id, member.address, True))
            changes.propose(raft, membership)
        else:
            real(raft)
    return maintain


VARIANTS = [
    Variant("append acknowledged before the sync", "a follower's acknowledgement leaves at once",
            _early(AppendReply), profile=_CRASHES),
    Variant("vote granted before the sync", "a granted vote leaves before it is durable",
            _early(VoteReply), profile=_SLOW, run_ms=20_000),
    Variant("vote asked before the sync", "a candidate asks, and counts its own vote, before its "
            "term is durable", lambda: [*_early(Vote)(),
                                        wrapped(Raft, "become_candidate", _own_vote)],
            profile=_SLOW, run_ms=20_000),
    Variant("own copy counted before the sync", "a leader counts its own copy once it is "
            "appended",
            lambda: [wrapped(leader, "maybe_commit", _own_copy)]),
    Variant("jobs durable once given", "a node takes for durable what its disk has yet to do",
            lambda: [wrapped(Replica, "_write", _trust_disk)], profile=_CRASHES),
    Variant("vote rule without the term", "the longer log wins, whatever the term of its end",
            lambda: [patch.object(RaftLog, "is_up_to_date",
                                  lambda log, index, term: index >= log.last_index)],
            profile=_SPLITS),
    Variant("vote rule without the length", "the later term wins, however short the log",
            lambda: [patch.object(RaftLog, "is_up_to_date",
                                  lambda log, index, term: term >= log.last_term)]),
    Variant("vote counted twice", "a second copy of a vote counts as somebody else's",
            lambda: [_step(VoteReply, _recount)], nodes=5,
            profile=({"delay_ms": 10, "jitter_ms": 10, "duplicate": 30}, 600,
                     ("isolate", "halves", "bridge", "crash", "pause"))),
    Variant("two votes in a term", "who has voted votes again for the next who asks",
            lambda: [_step(Vote, _many_votes), _no_promise_check()], profile=_SPLITS),
    Variant("candidate again after a restart", "who voted for itself asks again in the same term",
            lambda: [wrapped(Raft, "__init__", _note_own_vote),
                     wrapped(election, "timeout", _campaign_again)], profile=_SLOW,
            run_ms=20_000),
    Variant("pre-vote granted beside a live leader", "who hears its leader says that another would "
            "be elected", lambda: [wrapped(election, "on_pre_vote", _grant_always)]),
    Variant("stale append truncates", "an append drops what follows its last entry",
            lambda: [_step(Append, _cut_behind), wrapped(core, "Job", _rewinds_if_any)],
            profile=({"delay_ms": 5, "jitter_ms": 4, "duplicate": 10, "reorder": 5}, 700,
                     ("crash", "pause", "isolate", "halves"))),
    Variant("commit beyond the last new entry", "a follower commits up to leader_commit, or to "
            "its own end", lambda: [_step(Append, lambda real: _commit_beyond(_no_hint(real)))],
            limits={"append_bytes_max": 1}, profile=_SPLITS),
    Variant("heartbeat commits beyond the match", "a heartbeat carries the leader's whole "
            "commit_index", lambda: [wrapped(leader, "Heartbeat", _send_commit),
                                     wrapped(leader, "_heartbeat", _note_leader)]),
    Variant("reply with the follower's own end", "a success acknowledges all that the follower has",
            lambda: [_step(Append, _own_end), _step(AppendReply, _believe)], profile=_LATE),
    Variant("duplicate append written again", "a repeated append is written to the disk again and "
            "annuls there what follows", lambda: [
                _step(Append, _write_again), wrapped(RaftLog, "hand_to_disk", _hand_again)],
            profile=({"delay_ms": 20, "jitter_ms": 20, "reorder": 10, "duplicate": 20}, 500,
                     ("crash", "all crash", "power loss", "isolate"))),
    Variant("match_index goes back", "a late acknowledgement sets match_index back",
            lambda: [wrapped(Progress, "acknowledged", _match_back)]),
    Variant("learners counted", "a learner's acknowledgement counts towards the quorum",
            lambda: [wrapped(leader, "maybe_commit", _count_learners)], profile=_JOINS),
    Variant("no empty entry", "a new leader appends nothing of its own",
            lambda: [wrapped(leader, "append", _no_empty_entry)]),
    Variant("lost appends never sent again", "a leader waits for ever for the answer to a probe",
            lambda: [patch.object(leader, "tick", _never_again)]),
    Variant("read without a quorum", "a leader answers reads without hearing anybody",
            lambda: [patch.object(leader, "_release_reads", _release_all)], profile=_SLEEPS,
            run_ms=20_000),
    Variant("read before the term's own entry", "a new leader reads at the commit_index that it "
            "happens to know", lambda: [
                patch.object(Raft, "leads_ready", property(lambda raft: raft.role is Role.LEADER)),
                wrapped(Reads, "_ask", _ask_early)], run_ms=20_000,
            profile=({"delay_ms": 5, "jitter_ms": 5}, 500, ("slow disk", "slow disk", "crash",
                                                            "isolate"))),
    Variant("membership counted at commit", "a membership takes effect only when it is committed",
            lambda: [patch.object(RaftLog, "membership", property(_committed_membership)),
                     wrapped(leader, "flush", _follow_first)], profile=_JOINS),
    Variant("two changes at once", "a change begins before the last one is committed",
            lambda: [patch.object(RaftLog, "membership_index", property(
                lambda log: min(log._memberships[-1][0], log.commit_index)))], profile=_JOINS),
    Variant("two voters at once", "one change promotes all learners",
            lambda: [wrapped(changes, "maintain", _promote_all),
                     patch.object(changes, "voters_changed", lambda old, new: 0)], profile=_JOINS),
    Variant("a change before the term's own entry", "a new leader promotes before an entry of its "
            "term is committed", lambda: [
                wrapped(changes, "maintain", _before_own_entry)], profile=_JOINS),
    Variant("late sync of an overwritten entry", "the end of a disk job vouches for entries that "
            "were replaced meanwhile", lambda: [wrapped(Raft, "durable", _any_epoch)],
            run_ms=20_000,
            profile=({"delay_ms": 5, "jitter_ms": 5, "duplicate": 30, "loss": 10}, 500,
                     ("slow disk", "slow disk", "isolate", "halves"))),
    Variant("late acknowledgement of another term", "what was written for one leader is "
            "acknowledged to the next one", lambda: [wrapped(Raft, "durable", _to_whoever_leads)],
            nodes=5, run_ms=20_000,
            profile=(_SLOW[0], 1_000, ("minority", "slow disk", "slow disk", "slow disk"))),
    Variant("timeouts shrink in one step", "when the network becomes quick again, a leader that "
            "speaks rarely waits no longer than a quick one does at once",
            lambda: [patch.object(timing, "_SHRINK_HEARTBEATS", 0)],
            profile=({"delay_ms": 400, "jitter_ms": 50}, 2_000, ("crash",))),
]

# Some hundred seeds of each have shown nothing. A golden trace and a test of the core do
# (figure_8.txt, test_reply_with_a_stale_term_is_ignored).
UNCAUGHT = [
    Variant("old terms committed by counting", "an entry of an older term commits once a quorum "
            "has it", lambda: [patch.object(leader, "maybe_commit", _count_old)],
            limits={"append_bytes_max": 1}, profile=_SPLITS, run_ms=20_000),
    Variant("stale replies accepted", "answers of an earlier term count",
            lambda: [wrapped(leader, "_heard", _any_term)], nodes=5, run_ms=20_000,
            profile=({"delay_ms": 5, "jitter_ms": 5}, 1_500, ("deposed",))),
]
