"""The replicated state machine: applies entries in order, one reply a request.

Rules: whatever the bytes of a batch are, each request gets a reply and the index moves on. Equal
entries give equal replies, equal state and an equal digest on every node, in every process; so
nothing here reads a clock, and time is the stamp in each batch. What is due by that time expires
first, at most `expiries_per_entry_max` an entry of each kind (waits, leases, delays, times to live,
deduplication ids, keys, sessions). Then the requests follow in the order of the batch.

Of each session exactly the next request is executed; a repeated one gets the reply that was kept.
That is checked before the commands of a request are decoded. Its sequences are used from then on,
even where the commands turn out to be malformed: the gateway has counted them, and a gap would stop
the session for ever.

The replicated state has a version, which the MEMBERSHIP entries carry. A program that knows a newer
one treats the commands that came with it as if it did not know them (versions.py), so that programs
of both versions agree. One that does not know the version stops at that very entry.
"""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from struct import Struct
from typing import overload
from zlib import crc32

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import ErrorCode, MalformedError, RaftnetError
from raftnet.machine import bulkenqueue, cost, lightrequests
from raftnet.machine.clients import keptleases
from raftnet.machine.clients.keptleases import Done
from raftnet.machine.clients.sessions import Session
from raftnet.machine.compaction import Compactor
from raftnet.machine.contents.kv import Change
from raftnet.machine.cost import Runs
from raftnet.machine.machinestate import SPARING_SINCE, MachineState
from raftnet.machine.operations import kvoperations
from raftnet.machine.operations.handlers import (CANCELLED, EMPTY, MALFORMED, OK, UNKNOWN,
                                                 handlers_of)
from raftnet.machine.operations.internal import InternalCommands
from raftnet.machine.operations.queueoperations import ONE_ACK
from raftnet.machine.paging.pager import Pager
from raftnet.machine.sharding.operations import ShardOperations
from raftnet.machine.versions import hide_newer
from raftnet.raft.entry import HEADER_BYTES, Entry, EntryKind
from raftnet.raft.membership import decode_membership
from raftnet.wire import commands, digests, operations, queueresults, requests
from raftnet.wire.operations import BOUNDED_SINCE, OPERATION_SINCE, Operation
from raftnet.wire.requests import (
    INTERNAL_SESSION, NO_SESSION, REQUEST, REQUEST_HEAD_BYTES, SESSION_BYTES)
from raftnet.wire.slots import slot_of_session

_STAMP_BYTES = 8
_CLOSE_COMMAND = bytes((Operation.CLOSE,))
_MAY_WAIT = operations.select(lambda row: row.waits)
_BATCH = int(EntryKind.BATCH)
_ENQUEUE, _DEQUEUE, _CLOSE = map(int, (Operation.ENQUEUE, Operation.DEQUEUE, Operation.CLOSE))
_CHANGE_SHARD = operations.select(lambda row: row.cost.per is operations.Per.STATE)
_LENGTH_BYTES = 4                           # before each request, and before each command
_REQUESTS_FROM = HEADER_BYTES + _STAMP_BYTES
# A request of one command: its head, the command's length and operation, length of a queue's name.
_unpack_single = Struct(">16sQQIIBB").unpack_from
_COMMAND_FROM = REQUEST_HEAD_BYTES + _LENGTH_BYTES      # of the request: its only command
_NAME_FROM = _COMMAND_FROM + 2                          # behind operation and length
_unpack_one_message = Struct(">II").unpack_from         # how many, and the size of the first
_ONE_MESSAGE_BYTES = 8
_ACK = int(Operation.ACK)
_SEQUENCE_BYTES = 8                         # at the start of a reply
# The rest of the reply to an ACK of one message.
_ONE_DONE = requests.encode_reply_results(
    0, [(OK, queueresults.encode_outcomes_result(b"\0"))])[_SEQUENCE_BYTES:]
_LIGHT_OPERATIONS, _WAITS = lightrequests.OPERATIONS, lightrequests.WAITS
_ENQUEUE_BYTE = bytes((Operation.ENQUEUE,))
_PUT_BYTE = bytes((Operation.KV_PUT,))
_REQUEST_WORK = 100                         # of any, beside its commands
_SIMPLE_WORK = 350                          # of a single simple command, all in all
_SIMPLE = cost.SIMPLE
_SHORT_BYTES = 1_000                        # too few for 257 commands, so that
_COUNT_AT = REQUEST_HEAD_BYTES - 1          # ... the last byte of their number tells all
_LARGE_BYTES = 300 * 1024                   # a larger request is counted before it is decoded
_unpack_u64 = Struct(">Q").unpack_from
_READS = operations.select(lambda row: row.reads)
_SENT_SINCE = 3                             # version in which messages keep when they were sent


@dataclass(slots=True)
class Applied:
    """What an entry brought about."""

    # For each request of a batch, in order: the body of its REPLY; None: it waits from now on.
    replies: list[bytes | None]
    # Waits that ended with this entry, in order: (session, first sequence, REPLY body).
    completions: list[tuple[bytes, int, bytes]]
    # What changed in the keys, in order: (type, key, version, value), see kv.py.
    changes: Sequence[Change] = ()


class Machine(MachineState):
    """The replicated state, and the applying of entries to it."""

    def __init__(self, machine_config: MachineConfig, wire_config: WireConfig,
                 pager: Pager | None = None):
        super().__init__(machine_config, wire_config, pager)
        self.executor.add_handlers(ShardOperations(self))
        self._internal_handlers = handlers_of(InternalCommands(self.executor))
        self.compactor = Compactor(self.executor.queues.by_name, self.executor.pager)
        # Another thread uses it: nobody else may look at more than `applied_index`, `digest`,
        # `time_ms`, and how much there is (node/serving/figures.py). Who lends it takes it back.
        self.is_lent = False
        # Of an entry that is applied in part, and where the rest of it begins; see `apply`.
        self.unfinished: Applied | None = None
        self._rest: tuple[bytes, int] = b"", 0
        self._due_ms = 0            # nothing is due before this
        self._work_left = 0         # that the running `_apply_batch` may still do
        self._config = machine_config
        self._message_bytes_max = wire_config.message_bytes_max
        self._state_version_max = operations.STATE_VERSION

    @overload
    def apply(self, entry: Entry) -> Applied: ...

    @overload
    def apply(self, entry: Entry, work_max: int) -> Applied | None: ...

    def apply(self, entry: Entry, work_max: int | None = None) -> Applied | None:
        """Apply the next entry. Never raises for anything that a client can send.

        None: what is left of it is more than `work_max` (cost.py). Then call `go_on`, and this
        again for the end. In between it is lent to who does.

        Raises RaftnetError, with nothing changed, at a membership whose state version this program
        does not know: the node must stop. So must it after a StorageError from a paged body.
        """
        index, data = entry.index, entry.data
        assert index == self.applied_index + 1, "entries are applied in order"
        if self.unfinished is not None:
            applied, self.unfinished, self.is_lent = self.unfinished, None, False
        else:
            applied = Applied([], [])
            if entry.kind == _BATCH:
                executor = self.executor
                executor.index, pager = index, executor.pager
                pager.unchecked_bytes_left -= len(data)
                if pager.unchecked_bytes_left < 0:
                    self.compactor.check()
                rest = self._apply_batch(data, applied, 0, work_max)
                if rest:
                    self.unfinished, self._rest, self.is_lent = applied, (data, rest), True
                    return None
                if self.compactor.sweep is not None:
                    self.compactor.advance(len(data))
            elif entry.kind == EntryKind.MEMBERSHIP:
                self._follow_version(entry)
        replies = applied.replies
        self.applied_index = index
        if applied.completions:
            replies = replies + [reply for _, _, reply in applied.completions]
        self.digest = crc32(b"".join(filter(None, replies)), crc32(data, self.digest))
        return applied

    def go_on(self) -> Sequence[Change]:
        """Do what is left of the unfinished entry, in any thread; what it changes in the keys."""
        data, rest = self._rest
        self._rest = b"", 0
        self._apply_batch(data, self.unfinished, rest, None)
        if self.compactor.sweep is not None:
            self.compactor.advance(len(data))
        return self.unfinished.changes

    # --- what the gateway asks

    def last_sequence(self, session: bytes) -> int | None:
        """The highest sequence of the session that was executed; None: unknown session."""
        known = self.sessions.by_id.get(session)
        return self.sessions.closed.last(session) if known is None else known.last

    def request_digest(self, session: bytes) -> int:
        """The digest of the session's first request; 0: none, or unknown session."""
        known = self.sessions.by_id.get(session)
        return 0 if known is None else known.digest

    def kept_reply(self, session: bytes, first_sequence: int) -> bytes | None:
        """The REPLY body of the frame that began there, where it is kept."""
        return self._sent_again(self._kept(session, first_sequence))

    def keeps_leases(self, session: bytes, first_sequence: int) -> bool:
        """That reply gives leases: it is made anew each time, which may take milliseconds, and is
        as they are then."""
        kept = self._kept(session, first_sequence)
        return kept is not None and keptleases.is_kept(kept)

    def _kept(self, session: bytes, first_sequence: int) -> bytes | None:
        known = self.sessions.by_id.get(session)
        at = None if known is None else known.find(first_sequence)
        return None if at is None else known.replies[at]

    def is_waiting(self, session: bytes, first_sequence: int) -> bool:
        """That request is a dequeue that still waits."""
        return (session, first_sequence) in self.executor.waits.pending

    def waits(self) -> list[tuple[bytes, int, int]]:
        """(session, first sequence, deadline in replicated ms) of all waits, in order of asking."""
        return [(wait.session, wait.first_sequence, wait.deadline_ms)
                for wait in self.executor.waits.pending.values()]

    def next_deadline_ms(self) -> int | None:
        """Replicated time at which something is due next: the end of a wait, lease, delay, time to
        live, deduplication id, key or session; None: never. It lies in the past while more was due
        than one entry may carry out."""
        executor = self.executor
        wait = executor.waits.earliest()
        times = (None if wait is None else wait.deadline_ms, executor.deliveries.earliest_ms(),
                 executor.kv.earliest_ms(), self.sessions.next_expiry_ms())
        return min([time_ms for time_ms in times if time_ms is not None], default=None)

    def read(self, command: bytes) -> tuple[int, bytes]:
        """(status, result) of a command that only looks (_READS), its length before it; changes
        nothing."""
        try:
            pieces = commands.split_commands(command, 0)
        except MalformedError:
            return MALFORMED, b""
        if len(pieces) != 1 or not pieces[0]:
            return MALFORMED, b""
        operation = pieces[0][0]
        if operation not in _READS or OPERATION_SINCE[operation] > self.state_version:
            return UNKNOWN, b""
        self.executor.now_ms, self.executor.state_version = self.time_ms, self.state_version
        self.executor.withheld_each = 0         # its reply is not stored
        self.executor.begin_request()
        return self.executor.perform(pieces[0])

    # --- a batch

    def _apply_batch(self, data: bytes, applied: Applied, rest: int, work_max: int | None) -> int:
        """`data` is the whole entry: read in place, because its payload would be a copy. `rest`:
        where an earlier call stopped, or 0. Where this one does, as all that follows would be more
        than `work_max`; 0: everything is done."""
        looks, executor = True, self.executor
        if not rest:
            if len(data) < _REQUESTS_FROM:
                return 0
            stamp_ms = _unpack_u64(data, HEADER_BYTES)[0]
            assert stamp_ms >= self.time_ms, "stamps never decrease along a log"
            self.time_ms = executor.now_ms = stamp_ms
            executor.state_version = version = self.state_version
            executor.sent_ms = stamp_ms if version >= _SENT_SINCE else 0
            executor.withheld_each = self.withheld_bytes() if (
                self.sessions.kept_bytes > self.kept_bytes_plenty or executor.throttle.is_on) else 0
            # What has ended may be due for nothing. Unless it sets `may_be_due`, the short way
            # below makes nothing that is ever due but a session's use, which comes later.
            looks = stamp_ms >= self._due_ms
            if looks:
                self._expire(applied)
            rest = _REQUESTS_FROM
        self._work_left = sys.maxsize if work_max is None else work_max
        for stop in commands.ends_of(data, rest):
            reply = self._apply_short(data, rest + _LENGTH_BYTES, stop)
            if reply is _WAITS:
                reply = None
            elif reply is None:
                looks, work_left = True, self._work_left
                body = data[rest + _LENGTH_BYTES:stop]
                if self.state_version < self._state_version_max:
                    body = hide_newer(body, self.state_version)
                runs, size = None, len(body)
                if (_COMMAND_FROM < size < _SHORT_BYTES and body[_COUNT_AT] == 1
                        and body[_COMMAND_FROM] in _SIMPLE):
                    asked = _SIMPLE_WORK
                else:
                    if work_max is not None and size > _LARGE_BYTES and (
                            cost.of_request(body, executor, work_left) > work_left):
                        return rest
                    if body[_COMMAND_FROM:_COMMAND_FROM + 1] == _ENQUEUE_BYTE:
                        runs = commands.decode_enqueues(body, REQUEST_HEAD_BYTES,
                                                        self._message_bytes_max)
                    asked = 0 if work_max is None else self._work_of(body, runs, work_left)
                if asked > work_left:
                    return rest
                self._work_left = work_left - asked
                reply = self._apply_request(body, runs, applied)
            applied.replies.append(reply)
            if executor.ended:
                self._complete(applied)
            rest = stop
        if looks or executor.may_be_due:
            executor.may_be_due = False
            self._due_ms = min(self.sessions.due_ms, executor.waits.due_ms(),
                               executor.deliveries.due_ms(), executor.kv.due_ms())
            if executor.kv.changes:
                applied.changes = executor.kv.take_changes()
        return 0

    def _work_of(self, body: bytes, runs: tuple[Runs, int] | None, enough: int) -> int:
        """How much a request asks for that is no simple one; more than `enough` is not counted to
        the end."""
        found = None if runs is None else cost.of_runs(runs[0], self.executor)
        if found is None:
            found = cost.of_request(body, self.executor, enough)
        session = self.sessions.by_id.get(body[:SESSION_BYTES])
        if session is not None and session.waiting:
            found += cost.SERVED * session.waiting      # a CLOSE among them ends all that waits
        return found + _REQUEST_WORK

    def _apply_short(self, data: bytes, offset: int, stop: int) -> bytes | None:
        """The reply to a request from `offset` to `stop` of a session in step, if it is an ENQUEUE
        of one message, a DEQUEUE as the one before it, an ACK of one message that affects no other,
        or light (lightrequests.py). None, and nothing was done, where it is anything else:
        `_apply_request` does the same and more.
        A log of single requests is replayed at three times the speed.
        """
        name_at = offset + _NAME_FROM
        if name_at > stop:
            return None
        session_id, first, acknowledged, count, length, operation, name_bytes = _unpack_single(
            data, offset)
        session = self.sessions.by_id.get(session_id)
        if session is None or first != session.last + 1 or session.waiting:
            return None
        if count != 1 or name_at + length - 2 != stop:
            return self._apply_light(data, offset, stop) if operation in _LIGHT_OPERATIONS else None
        executor = self.executor
        if operation == _ENQUEUE:
            behind = name_at + name_bytes
            start = behind + _ONE_MESSAGE_BYTES
            size = stop - start
            if (size < 0 or size > self._message_bytes_max or not name_bytes
                    or _unpack_one_message(data, behind) != (1, size)):
                return None
            name = data[name_at:behind]
            queue = executor.queues.by_name.get(name)
            if queue is None:
                if self.shards.number and not self.shards.owns(name):
                    return None
                queue = executor.queues.make(name)
            elif not queue.ordinary:
                return self._apply_light(data, offset, stop)
            message_id = executor.next_message_id
            executor.next_message_id = message_id + 1
            if queue.sent[-1] != executor.sent_ms:
                queue.sent.extend((message_id, executor.sent_ms))
            queue.ids.append(message_id)
            queue.messages.append(executor.pager.page_out(name, data[start:stop])
                                  if executor.pager.is_paging else data[start:stop])
            queue.size_bytes += size
            if (watched := executor.queue_watch) is not None:
                watched.add(name)
            reply = requests.encode_reply_enqueued(first, 1, message_id)
        elif operation == _DEQUEUE:
            result = executor.dequeue_single(data[name_at - 2:stop])
            if result is None:
                return None
            reply = requests.encode_reply_results(first, [result])
        elif operation == _ACK and length == ONE_ACK.size:
            _, receipts, message_id, delivery = ONE_ACK.unpack_from(data, offset + _COMMAND_FROM)
            if receipts != 1 or not executor.deliveries.acknowledge_simple(message_id, delivery):
                return self._apply_light(data, offset, stop)
            reply = first.to_bytes(_SEQUENCE_BYTES) + _ONE_DONE
        else:
            return self._apply_light(data, offset, stop) if operation in _LIGHT_OPERATIONS else None
        self.sessions.step(session_id, session, acknowledged, reply, self.time_ms)
        return reply

    def _apply_light(self, data: bytes, offset: int, stop: int) -> bytes | None:
        """As `_apply_short`, which has checked the session, for a request that may be light."""
        if (stop - offset > lightrequests.BYTES_MAX or self._work_left <= 0
                or self.state_version < self._state_version_max):
            return None
        body = data[offset:stop]
        if self.shards.number and self.shards.moved_reply(body):
            return None
        done = lightrequests.ack_and_lease(self, body) or lightrequests.perform(self, body)
        if done is None:
            return None
        reply, work = done
        self._work_left -= work
        return reply

    def _follow_version(self, entry: Entry) -> None:
        try:
            version = decode_membership(entry.payload).state_version
        except MalformedError:
            return                  # the core lets none in; and no entry may stop the machine
        if version > self._state_version_max:
            raise RaftnetError(
                f"entry {entry.index} upgrades the cluster to state version {version}, but this "
                f"raftnet only supports up to version {self._state_version_max}: upgrade raftnet "
                "and restart with the same data directory")
        self.state_version = max(self.state_version, version)

    def _expire(self, applied: Applied) -> None:
        waits, sessions, now_ms = self.executor.waits, self.sessions, self.time_ms
        for _ in range(self._config.expiries_per_entry_max):
            wait = waits.earliest()
            if wait is None or wait.deadline_ms > now_ms:
                break
            self.executor.end_wait(wait, EMPTY)
        self.executor.deliveries.carry_out()
        self.executor.kv.expire(now_ms, self._config.expiries_per_entry_max)
        # Settle first. Otherwise an outdated note, which only some nodes have, could make `wake`
        # serve a queue that has just changed, out of order.
        self.executor.settle_touched()
        if self.executor.limits.due.noted:
            self.executor.limits.wake()
            self.executor.settle_touched()
        # First the replies of the waits: that counts as a use of their sessions.
        self._complete(applied)
        for _ in range(self._config.expiries_per_entry_max):
            expiry_ms = sessions.next_expiry_ms()
            if expiry_ms is None or expiry_ms > now_ms:
                break
            sessions.expire_one()
        if sessions.closed:
            sessions.expire_closed(now_ms)
        sessions.update_due(now_ms)

    def _complete(self, applied: Applied) -> None:
        """Encode and keep the replies of the waits that the executor ended."""
        for wait, status, payload in self.executor.ended:
            first = wait.first_sequence
            reply = kept = requests.encode_reply_results(first, [(status, payload)])
            if wait.lease_ms and self.state_version >= SPARING_SINCE:
                kept = keptleases.keep_single(reply, wait.tells_sent)
            self.sessions.complete(wait.session, first, kept, self.time_ms)
            applied.completions.append((wait.session, first, reply))
        self.executor.ended.clear()

    # --- a request

    def _apply_request(self, body: bytes, runs: tuple[Runs, int] | None,
                       applied: Applied) -> bytes | None:
        if len(body) < REQUEST_HEAD_BYTES:
            return _refused(0, 0, ErrorCode.BAD_REQUEST, "the head is cut short")
        session_id, first, acknowledged, count = REQUEST.unpack_from(body)
        if not count:
            return _refused(first, 0, ErrorCode.BAD_REQUEST, "no commands")
        if session_id == INTERNAL_SESSION:
            return self._perform_internal(body, first, count)
        moved = self.shards.moved_reply(body, runs) if self.shards.number else None
        if session_id == NO_SESSION:
            return moved or self._perform_request(body, runs, first, count, None)[0]
        session = self.sessions.by_id.get(session_id)
        if session is None:
            if moved and slot_of_session(session_id) is not None:
                return moved
            refusal = self._why_not_open(session_id, first, count, body)
            if refusal is not None:
                return refusal
            session = self.sessions.open(session_id, self.time_ms)
            session.digest = digests.digest_in(first, acknowledged, self.state_version)
        elif first != session.last + 1:
            if digests.differ(session.digest,
                              digests.digest_in(first, acknowledged, self.state_version)):
                return _refused(first, count, ErrorCode.DIFFERENT_REQUEST, "the digests differ")
            self.sessions.use(session_id, session, self.time_ms)
            at = session.find(first, count)
            return (_not_next(first, count, session.last) if at is None
                    else self._sent_again(session.replies[at]))
        if moved:
            return self._answer_moved(session_id, session, acknowledged, count, moved)
        leases = self.executor.leases
        next_delivery = leases.next_delivery
        if count == 1 and not session.waiting:
            reply = self._single_reply(body, first)
            if reply is not None:
                self.sessions.step(
                    session_id, session, acknowledged, reply if leases.next_delivery
                    == next_delivery else self._to_keep(body, reply), self.time_ms)
                return reply
        self.sessions.use(session_id, session, self.time_ms)
        self.sessions.acknowledge(session, acknowledged)    # while the kept frames end at `last`
        session.last += count
        reply, close, done = self._perform_request(body, runs, first, count, session_id)
        if close:
            self._close(session_id, session, applied)
        else:
            self.sessions.keep(session_id, session, first, reply if leases.next_delivery
                               == next_delivery else self._to_keep(body, reply, done))
        return reply

    def _answer_moved(self, session_id: bytes, session: Session, acknowledged: int, count: int,
                      moved: bytes) -> bytes:
        """Keep the reply in a shard session. The client sends the commands to the owner as new
        ones, so a late copy must not be executed here if the slot comes back."""
        if slot_of_session(session_id) is None:
            self.sessions.use(session_id, session, self.time_ms)
            self.sessions.acknowledge(session, acknowledged)
            self.sessions.keep(session_id, session, session.last + 1, moved)
            session.last += count
        return moved

    def _why_not_open(self, session_id: bytes, first: int, count: int,
                      body: bytes) -> bytes | None:
        """The refusal of a request whose session is not open; None: it opens."""
        last = self.sessions.closed.last(session_id)
        if first != (last or 0) + 1:
            return (_refused(first, count, ErrorCode.SESSION_EXPIRED, "unknown session")
                    if last is None else _not_next(first, count, last))
        if self.state_version >= BOUNDED_SINCE:
            text = self.sessions.why_full_for(body[_COMMAND_FROM:_COMMAND_FROM + 1], self.time_ms)
        elif self.state_version >= SPARING_SINCE:
            text = self.sessions.why_full(self.time_ms)
        else:
            text = "no room for a session" if self.sessions.full() else ""
        return _refused(first, count, ErrorCode.SESSION_LIMIT, text) if text else None

    def _to_keep(self, body: bytes, reply: bytes | None, done: Done | None = None) -> bytes | None:
        """What is kept of the reply to a request that leased something, or had others do so."""
        if reply is None or self.state_version < SPARING_SINCE:
            return reply
        return keptleases.keep(body, reply, done)

    def _sent_again(self, kept: bytes | None) -> bytes | None:
        """What a retry is told; None: it waits, or nothing is kept."""
        if kept is None or not keptleases.is_kept(kept):
            return kept
        return keptleases.sent_again(kept, self.executor.leases, self.time_ms)

    def _single_reply(self, body: bytes, first: int) -> bytes | None:
        """The reply to a request of one command, where that is whole and neither enqueues nor may
        wait nor closes its session nor changes the shard; None: nothing was done."""
        if len(body) <= _COMMAND_FROM or _COMMAND_FROM + int.from_bytes(
                body[REQUEST_HEAD_BYTES:_COMMAND_FROM], "big") != len(body):
            return None
        operation = body[_COMMAND_FROM]
        if operation == _ENQUEUE or operation == _CLOSE or operation in _CHANGE_SHARD:
            return None
        command = body[_COMMAND_FROM:]
        if operation in _MAY_WAIT and commands.may_wait(command):
            return None
        executor = self.executor
        executor.begin_request()
        return requests.encode_reply_results(first, [executor.perform(command)])

    def _perform_request(self, body: bytes, runs: tuple[Runs, int] | None, first: int, count: int,
                         session_id: bytes | None) -> tuple[bytes | None, bool, Done | None]:
        """(REPLY body or None where it waits, whether it closes its session, what was done where
        that is at hand). `runs`: where it has only ENQUEUEs, these."""
        executor = self.executor
        if runs is not None and runs[1] == count:
            first_id = executor.enqueue_runs(runs[0])
            if first_id is None and count > 1 and len(runs[0]) == 1:
                first_id = bulkenqueue.enqueue(executor, *runs[0][0])
            if first_id is not None:
                return requests.encode_reply_enqueued(first, count, first_id), False, None
        elif count > 1 and body.startswith(bulkenqueue.WITH_OPTIONS, _COMMAND_FROM):
            added = bulkenqueue.enqueue_with(executor, body, REQUEST_HEAD_BYTES, count)
            if added is not None:
                return requests.encode_reply_alike(first, added), False, None
        elif count > 1 and body.startswith(_PUT_BYTE, _COMMAND_FROM):
            if versions := kvoperations.put_all(executor, body, REQUEST_HEAD_BYTES, count):
                return requests.encode_reply_numbers(first, versions), False, None
        try:
            pieces = commands.split_commands(body, REQUEST_HEAD_BYTES)
        except MalformedError as error:
            return _refused(first, count, ErrorCode.BAD_REQUEST, str(error)), False, None
        if len(pieces) != count:
            refusal = _refused(first, count, ErrorCode.BAD_REQUEST, "the count does not fit")
            return refusal, False, None
        executor.begin_request()
        next_id = executor.next_message_id
        if count == 1 and session_id is not None and pieces[0] and pieces[0][0] in _MAY_WAIT:
            result = executor.begin_wait(pieces[0], session_id, first, self.time_ms)
            if result is None:
                return None, False, None
            return requests.encode_reply_results(first, [result]), False, None
        close = False
        results = []
        executor.is_alone = count == 1 and (not session_id or slot_of_session(session_id) is None)
        for piece in pieces:
            if piece == _CLOSE_COMMAND and session_id is not None:
                close = True
                results.append((OK, b""))
            else:
                results.append(executor.perform(piece))
        executor.is_alone = True
        if (runs is not None and all(status == OK for status, _ in results)
                and executor.next_message_id - next_id == sum(len(run[1]) for run in runs[0])):
            return requests.encode_reply_enqueued(first, count, next_id), close, None
        return requests.encode_reply_results(first, results), close, (pieces, results)

    def _close(self, session_id: bytes, session: Session, applied: Applied) -> None:
        """Drop what is kept; a wait that is still open is cancelled."""
        self._complete(applied)
        pending = self.executor.waits.pending
        waiting = [first for first, reply in zip(session.firsts, session.replies) if reply is None]
        for first in waiting:
            self.executor.end_wait(pending[session_id, first], CANCELLED)
        self._complete(applied)
        if self.state_version >= SPARING_SINCE:
            self.sessions.close_for_good(session_id, session, self.time_ms)
        else:
            self.sessions.close(session)

    def _perform_internal(self, body: bytes, first: int, count: int) -> bytes:
        """The leader's own commands, without a session's guard: a repetition finds nothing."""
        try:
            pieces = commands.split_commands(body, REQUEST_HEAD_BYTES)
        except MalformedError as error:
            return _refused(first, count, ErrorCode.BAD_REQUEST, str(error))
        if len(pieces) != count:
            return _refused(first, count, ErrorCode.BAD_REQUEST, "the count does not fit")
        results = [(self._internal_status(piece), b"") for piece in pieces]
        return requests.encode_reply_results(first, results)

    def _internal_status(self, command: bytes) -> int:
        handler = self._internal_handlers.get(command[0] if command else 0)
        try:
            return UNKNOWN if handler is None else handler(command)
        except MalformedError:
            return MALFORMED


def _not_next(first: int, count: int, last: int) -> bytes:
    """The refusal of a request that is not its session's next, and whose reply is not kept for
    exactly the frame that was sent first. It is not kept either."""
    if first > last:
        return _refused(first, count, ErrorCode.OUT_OF_ORDER, f"next is {last + 1}")
    return _refused(first, count, ErrorCode.ALREADY_ACKNOWLEDGED, "no reply is kept")


def _refused(first: int, count: int, code: ErrorCode, text: str) -> bytes:
    return requests.encode_reply_refused(first, count, code, text)
