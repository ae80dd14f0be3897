"""Broken variants around the algorithm: files, machine, gateway, replicated time and founding.

As in broken_raft.py, which has those of raftnet/raft: functions from the real code to the broken
one, and VARIANTS.
"""

from unittest.mock import patch
from zlib import crc32

from raftnet.errors import StorageError
from raftnet.machine import machine as machines
from raftnet.machine.clients.closedsessions import ClosedSessions
from raftnet.machine.clients.sessions import Sessions
from raftnet.machine.contents.queue import Queue
from raftnet.machine.executor import Executor
from raftnet.machine.machine import Machine
from raftnet.node.applier import Applier
from raftnet.node.membership.bootstrap import founders_checksum
from raftnet.node.membership.knownpeers import KnownPeers
from raftnet.node.membership.lifecycle import Lifecycle
from raftnet.node.membership.phases import Phase
from raftnet.node.replicatedtime import ReplicatedTime
from raftnet.node.serving.gateway import Gateway, Waiter
from raftnet.node.state import NodeState
from raftnet.storage import logfile
from raftnet.storage.logfile import LogFile
from raftnet.storage.metafile import SLOT_OFFSETS, MetaFile, encode_slot
from raftnet.storage.store import Store
from raftnet.wire.requests import NO_SESSION, decode_request_head
from tests.tools.simulation.breaking import Variant, wrapped

_CRASHES = ({"delay_ms": 5, "jitter_ms": 5}, 1_200, ("power loss", "all crash", "slow disk",
                                                     "crash"))
_SLOW = ({"delay_ms": 5, "jitter_ms": 5}, 1_000, ("slow disk", "slow disk", "slow disk",
                                                  "all crash"))
_DAMAGE = ({"delay_ms": 5, "jitter_ms": 5}, 1_000, ("bit flip", "pause", "isolate", "crash",
                                                    "halves"))
_LOSSES = ({"delay_ms": 10, "jitter_ms": 10, "loss": 10}, 800, ("crash", "pause", "isolate"))
_SPLITS = ({"delay_ms": 5, "jitter_ms": 5}, 1_000, ("isolate", "halves", "pause", "one way"))


# --- files


def _vote_dropped(real):
    def _write_slot(meta, slot, state):
        real(meta, slot, state._replace(voted_for=0))
    return _write_slot


def _vote_then_term(real):
    def set_hard_state(meta, hard_state):
        meta._change(meta.state._replace(voted_for=hard_state.voted_for))
        real(meta, hard_state)
    return set_hard_state


def _one_sync(meta, state, _synced=None):
    state = state._replace(sequence=meta.state.sequence + 1)
    for offset in SLOT_OFFSETS:
        meta._disk.write_at(meta._handle, offset, encode_slot(state))
    meta._disk.sync(meta._handle)
    meta.state = state


def _entries_first(real):
    def perform(self, jobs):
        later = []
        with patch.object(self._meta, "set_hard_state", later.append):
            real(self, jobs)
        for hard_state in later:
            self._meta.set_hard_state(hard_state)
    return perform


def _forgiving(real):
    def append(log, *arguments):
        sync = log._disk.sync

        def forgive(handle):
            try:
                sync(handle)
            except StorageError:
                pass
        with patch.object(log._disk, "sync", forgive):
            real(log, *arguments)
    return append


def _not_settled(log, report):
    if log._end < log._disk.size(log._handle):
        log._disk.truncate(log._handle, log._end)


def _always_damage(log, size, offset, reason):
    raise logfile.CorruptFileError(log._disk.path("log"), offset, reason)


def _old_identity(real):
    def open_store(disk, make_node_id, *rest):
        return real(disk, lambda: crc32(disk.directory.encode()) + 1, *rest)
    return open_store


def _founders_for_ever(lifecycle):
    state = lifecycle._state
    if state.phase is Phase.FOUNDING:
        return state.founders.checksum
    if state.raft is None:
        return 0
    membership = state.raft.membership
    return founders_checksum([m.address for m in membership.members], membership.quorum_rule)


# --- machine


def _note_replayed(real):
    def _run(lifecycle, log):
        lifecycle._state.machine.replayed = log.last_index
        real(lifecycle, log)
    return _run


def _apply_twice(real):
    def _apply_batch(machine, *arguments):
        rest = real(machine, *arguments)
        if machine.applied_index < getattr(machine, "replayed", 0):
            rest = real(machine, *arguments)
        return rest
    return _apply_batch


def _note_clock(real):
    def _execute(applier, entry):
        state = applier._state
        state.machine.local_ms = state.now_ms
        return real(applier, entry)
    return _execute


def _expire_locally(real):
    def _expire(machine, applied):
        stamp_ms = machine.time_ms
        machine.time_ms = getattr(machine, "local_ms", stamp_ms)    # none: rebuilt for a snapshot
        real(machine, applied)
        machine.time_ms = stamp_ms
    return _expire


def _no_guard(real):
    def _apply_request(machine, body, runs, applied):
        if len(body) >= machines.REQUEST_HEAD_BYTES:
            session, first, _, count = machines.REQUEST.unpack_from(body)
            last = machine.last_sequence(session)
            if last is not None and first <= last and not machine.is_waiting(session, first):
                return machine._perform_request(body, runs, first, count, None)[0]
        return real(machine, body, runs, applied)
    return _apply_request


def _admit_again(real):
    def request(gateway, client, request_id, body, confirmed=False):
        session, first, _, _ = decode_request_head(body)
        last = gateway._machine.last_sequence(session)
        if (session != NO_SESSION and last is not None and first <= last
                and session not in gateway._sessions
                and not gateway._machine.is_waiting(session, first)):
            gateway._append(body, Waiter(client, request_id, NO_SESSION, first), 0)
            return True
        return real(gateway, client, request_id, body, confirmed)
    return request


def _without_quorum(real):
    return lambda gateway, client, request_id, body, _=False: real(gateway, client, request_id,
                                                                   body, True)


def _serve_again(real):
    def _serve(executor, name, queue):
        first = queue.first_waiter()
        real(executor, name, queue)
        is_pending = (first.session, first.first_sequence) in executor.waits.pending
        if not is_pending and not getattr(executor, "served", None):
            executor.queues.make(name)
            if not executor.queues.by_name[name].messages:
                executor.queues.by_name[name].add_waiter(first)
                executor.waits.pending[first.session, first.first_sequence] = first
    return _serve


def _complete_again(real):
    def complete(sessions, session_id, first, reply, now_ms):
        session = sessions.by_id.get(session_id)
        at = None if session is None else session.find(first)
        if at is None:
            return
        if session.replies[at] is not None:
            session.replies[at] = None
            session.waiting += 1
        real(sessions, session_id, first, reply, now_ms)
    return complete


def _newest_first(real):
    def append(queue, first_id, messages):
        real(queue, first_id, messages)
        queue.ids.rotate(len(messages))
        queue.messages.rotate(len(messages))
    return append


def _left_in_place(real):
    def take(queue, count, room, *overhead):
        taken, room = real(queue, count, room, *overhead)
        if len(taken) > 2:
            queue.undo_take(taken[-1:])
        return taken, room
    return take


def _drop_replies(real):
    def acknowledge(sessions, session, acknowledged):
        real(sessions, session, session.last)
    return acknowledge


def _drop_replies_in_step(real):
    def step(sessions, session_id, session, acknowledged, reply, now_ms):
        real(sessions, session_id, session, session.last, reply, now_ms)
    return step


# --- gateway and time


def _keep_proposed(real):
    def close(gateway, leader_address):
        kept = dict(gateway._proposed)
        gateway._proposed.clear()
        real(gateway, leader_address)
        gateway._proposed.update(kept)
    return close


def _any_entry(real):
    def applied(gateway, index, term, outcome, now_ms):
        if index in gateway._proposed and outcome.replies:
            _, waiters, since_ms = gateway._proposed[index]
            waiters = waiters[:len(outcome.replies)]
            del outcome.replies[len(waiters):]
            gateway._proposed[index] = (term, waiters, since_ms)
        return real(gateway, index, term, outcome, now_ms)
    return applied


def _serve_unfounded(real):
    def why_not_serving(state):
        founded, state.founded = state.founded, True
        refusal = real(state)
        state.founded = founded
        return refusal
    return why_not_serving


VARIANTS = [
    Variant("vote not persisted", "term is written, vote is not",
            lambda: [wrapped(MetaFile, "_write_slot", _vote_dropped)], profile=_CRASHES),
    Variant("term and vote in two steps", "the vote is written before the term that it is for",
            lambda: [wrapped(MetaFile, "set_hard_state", _vote_then_term)], profile=_SLOW),
    Variant("entries before their term", "the log is written before term and vote",
            lambda: [wrapped(Store, "perform", _entries_first)], profile=_SLOW,
            run_ms=20_000),
    Variant("sync error ignored", "a failed sync of the log is taken for done",
            lambda: [wrapped(LogFile, "append", _forgiving)],
            profile=({}, 500, ("failing disk", "power loss"))),
    Variant("replayed but not synced", "what a start read from the page cache counts as durable",
            lambda: [patch.object(LogFile, "settle", _not_settled)],
            profile=({"delay_ms": 5, "jitter_ms": 5}, 500, ("all crash", "power loss", "crash",
                                                            "slow disk"))),
    Variant("a record vouches for itself", "a record says that its own batch was durable",
            lambda: [wrapped(logfile, "_pack_synced", lambda real: lambda end: real(end + 1))],
            profile=_SLOW, run_ms=20_000),
    Variant("damage cut like a torn tail", "entries behind a flipped bit are silently dropped",
            lambda: [patch.object(LogFile, "_refuse_damage", lambda *_: None)], profile=_DAMAGE),
    Variant("torn tail taken for damage", "a node does not start after a torn write",
            lambda: [patch.object(LogFile, "_refuse_damage", _always_damage)], profile=_CRASHES),
    Variant("wiped node under its old id", "an emptied node comes back with its id, unnoticed",
            lambda: [patch.object(Store, "open", _old_identity(Store.open)),
                     patch.object(KnownPeers, "why_old_copy", lambda *_: ""),
                     patch.object(Lifecycle, "founders_checksum", _founders_for_ever)],
            profile=({}, 600, ("wipe", "isolate", "halves", "pause", "crash"))),
    Variant("serving before all founders", "clients are served before all founders hold entry 1",
            lambda: [wrapped(NodeState, "why_not_serving", _serve_unfounded)],
            profile=({"delay_ms": 20, "jitter_ms": 20, "loss": 50}, 150,
                     ("wipe", "isolate", "one way", "pause"))),
    Variant("applied twice after a restart", "entries read at the start are executed twice",
            lambda: [wrapped(Lifecycle, "_run", _note_replayed),
                     wrapped(Machine, "_apply_batch", _apply_twice)], profile=_CRASHES),
    Variant("expiry by the local clock", "waits and sessions end by the node's own clock",
            lambda: [wrapped(Applier, "_apply", _note_clock),
                     wrapped(Machine, "_expire", _expire_locally)]),
    Variant("time of another clock", "a leader stamps batches with its own clock since its start",
            lambda: [patch.object(ReplicatedTime, "at", lambda time, now_ms: now_ms)]),
    Variant("reply keyed by index alone", "whatever entry comes to stand there answers the waiters",
            lambda: [wrapped(Gateway, "close", _keep_proposed),
                     wrapped(Gateway, "applied", _any_entry)], profile=_SPLITS),
    Variant("retry executed again", "a request that comes twice is executed twice",
            lambda: [wrapped(Gateway, "request", _admit_again),
                     wrapped(Machine, "_apply_request", _no_guard)], profile=_LOSSES),
    Variant("session table lost", "a leader does not know how far the sessions are",
            lambda: [patch.object(Machine, "last_sequence", lambda machine, session: None)],
            profile=_LOSSES),
    Variant("closed session forgotten", "nothing is known of a session that was closed",
            lambda: [patch.object(ClosedSessions, "last", lambda closed, session: None)],
            profile=_CRASHES, workers=1),
    Variant("replies dropped too early", "a reply is kept only until the session's next request",
            lambda: [wrapped(Sessions, "acknowledge", _drop_replies),
                     wrapped(Sessions, "step", _drop_replies_in_step)], profile=_LOSSES),
    Variant("waiting dequeue forgotten", "a retry of a waiting dequeue is not recognised",
            lambda: [patch.object(Machine, "is_waiting", lambda *_: False)]),
    Variant("waiting dequeue answered twice", "who was served waits on, and is served again",
            lambda: [wrapped(Executor, "_serve", _serve_again),
                     wrapped(Sessions, "complete", _complete_again)]),
    Variant("stale leader says expired", "SESSION_EXPIRED is said without hearing a quorum",
            lambda: [wrapped(Gateway, "request", _without_quorum)], profile=_SPLITS),
    Variant("newest first", "a queue gives its newest message",
            lambda: [wrapped(Queue, "append", _newest_first)]),
    Variant("a dequeued message stays", "of three messages that are taken the last stays as well",
            lambda: [wrapped(Queue, "take", _left_in_place)]),
]

# As in broken_raft.py.
UNCAUGHT = [
    Variant("both copies before one sync", "both slots of meta are written, then synced together",
            lambda: [patch.object(MetaFile, "_change", _one_sync)], profile=_SLOW,
            run_ms=20_000),
]
