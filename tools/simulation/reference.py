"""Reference: the whole replicated state machine, naively: entries, sessions, waits, lists, time.

It gives to each committed entry the answers that a cluster must give, and to each read the answer
that it must give at that index. It shares no code with raftnet/machine; what the commands do is in
referencestate.py and the parts that it imports, how far sessions have come in referencesessions.py.
Nothing here is fast; everything is meant to be read.
"""

from dataclasses import dataclass

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import ErrorCode, MalformedError
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.membership import decode_membership
from raftnet.wire import commands, queueresults, requests, schedules, throttle, transactions
from raftnet.wire.commands import Status
from raftnet.wire.operations import OPERATION_SINCE, Operation
from raftnet.wire.queueresults import Outcome
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION
from raftnet.wire.watches import encode_sizes
from tools.simulation.referencereceives import encode_received
from tools.simulation.referencerequest import Result
from tools.simulation.referencesessions import Kept, ReferenceSessions, Session
from tools.simulation.referencestate import State

_RECEIPT_OPERATIONS = (Operation.ACK, Operation.NACK, Operation.RELEASE, Operation.REJECT,
                       Operation.EXTEND, Operation.ACK_WITH, Operation.SETTLE)
_LIST_OPERATIONS = (Operation.EXECUTE, Operation.TRANSACT)
_ROOM_BYTES_MIN = 1_024     # of a reply
_LIST_BYTES = 4             # what a list costs beside the results in it
# What undoes a list, which has the same status then; and what makes it ABORTED (STALE: any
# receipt is).
_FAILS = (Status.MALFORMED, Status.UNKNOWN, Status.LIMIT, Status.REPLY_FULL)
_ABORTS = (Status.STALE, Status.FULL, Status.CONFLICT, Status.IN_USE, Status.WRONG_STATE)
_READS = (Operation.PEEK, Operation.SIZE, Operation.QUEUES, Operation.DESCRIBE, Operation.LEASES,
          Operation.INSPECT, Operation.INSPECT_WITH, Operation.DESCRIBE_WITH, Operation.KV_GET,
          Operation.KV_LIST, Operation.TOKENS, Operation.SUBSCRIPTIONS, Operation.SCHEDULES,
          Operation.LIST_MESSAGES, Operation.WAITERS, Operation.SCHEDULE_GET)
_WAITING = (Operation.DEQUEUE, Operation.LEASE, Operation.LEASE_WITH, Operation.RECEIVE)


@dataclass(slots=True)
class Answered:
    """What one request was answered, and by which entry."""

    session: bytes
    first: int
    told: list[Result]      # of each command; or only (-code, nothing): the request is refused
    index: int
    leased_before: set[int]     # ids of the messages that were with somebody before that entry


class Reference:
    """The state of the cluster as of `index`."""

    def __init__(self, config: MachineConfig, wire: WireConfig | None = None):
        self.index = 0
        self.version = 1                # of the replicated state
        self.state = State(config, wire or WireConfig())
        self.sessions = ReferenceSessions(config)
        # The statuses of each of the leader's own requests in the last entry.
        self.internal: list[list[int]] = []
        self._answered: list[Answered] = []
        self._leased_before: set[int] = set()

    def apply(self, entry: Entry) -> list[Answered]:
        """All answers that the next entry gives, also to those that waited."""
        assert entry.index == self.index + 1
        self.index = self.state.index = entry.index
        self.state.state_version = self.version
        self._answered, self.internal = [], []
        self._leased_before = self.leased()
        if entry.kind == EntryKind.MEMBERSHIP:
            self.version = max(self.version, decode_membership(entry.payload).state_version)
        elif entry.kind == EntryKind.BATCH:
            self._apply_batch(entry.payload)
            self.state.check()
        return self._answered

    def read(self, command: bytes) -> Result:
        """A read, its length before it; changes nothing."""
        (command,) = commands.split_commands(command, 0)
        if self._operation(command) not in _READS:
            return int(Status.UNKNOWN), b""
        self.state.state_version = self.version
        self.state.stored_room = self.state.result_bytes_max
        self.state.begin_request()
        return self._perform(command)

    def ids_of(self, names: tuple[bytes, ...]) -> list[int]:
        """The ids of all messages that came into these queues."""
        return sorted(number for number, name in self.state.came.items() if name in names)

    def sizes(self, name: bytes) -> tuple[int, bytes]:
        """What who watches a queue is told: how many are ready, and the rest."""
        state = self.state
        queue = state.queue(name)
        return len(queue.ready), encode_sizes(len(state.leased(name)), len(queue.delayed),
                                              sum(len(m.body) for m in queue.ready))

    def leased(self) -> set[int]:
        """The ids of the messages that are with somebody."""
        return {lease.message.id for lease in self.state.leases.values()}

    def _apply_batch(self, payload: bytes) -> None:
        stamp_ms = commands.batch_stamp(payload)
        assert stamp_ms >= self.state.now_ms, "replicated time never goes back"
        self.state.now_ms = stamp_ms
        self.state.stored_room = self._stored_room()
        self.state.end_waits()
        self.state.expire()
        self.state.expire_keys()
        self.state.serve()
        self.state.wake()
        self._complete()
        self.sessions.expire(stamp_ms)
        for body in commands.decode_batch(payload):
            session, first, acknowledged, count = requests.decode_request_head(body)
            pieces = commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
            assert len(pieces) == count, "simulated clients send whole requests"
            self.state.begin_request()
            if session == INTERNAL_SESSION:
                self.internal.append([self._perform_internal(piece) for piece in pieces])
            elif session == NO_SESSION:
                self._answer(session, first, self._perform_all(pieces))
            else:
                self._apply_request(session, first, acknowledged, pieces)
            self._complete()

    # --- sessions

    def _stored_room(self) -> int:
        """Return the room of a reply: a quarter of what is left for stored ones."""
        state, most = self.state, self.state.config.kept_reply_bytes_max
        if self.version < 5:
            return state.result_bytes_max
        if state.allowance.few:
            most = min(most, state.allowance.reply_bytes)
        room = max((most - self.sessions.kept_bytes()) // 4, _ROOM_BYTES_MIN)
        return min(state.result_bytes_max, room)

    def _apply_request(self, name: bytes, first: int, acknowledged: int,
                       pieces: list[bytes]) -> None:
        """Exactly the next request of its session is performed; the others are told why not."""
        sessions, now_ms = self.sessions, self.state.now_ms
        last = sessions.last(name)
        if last is None and first != 1:
            self._refuse(name, first, ErrorCode.SESSION_EXPIRED)
            return
        last = last or 0
        has_digest = self.version >= 7 and first == 1 and acknowledged >= 2**63
        digest = acknowledged // 2 if has_digest else 0
        if first != last + 1:
            session = sessions.open.get(name)
            if session is not None and digest and session.digest not in (0, digest):
                self._refuse(name, first, ErrorCode.DIFFERENT_REQUEST)
                return
            if session is not None:
                sessions.use(name, now_ms)
            kept = None if session is None else session.kept.get(first)
            if first > last:
                self._refuse(name, first, ErrorCode.OUT_OF_ORDER)
            elif kept is None or len(kept.pieces) != len(pieces):
                self._refuse(name, first, ErrorCode.ALREADY_ACKNOWLEDGED)
            elif kept.told is not None:
                self._answer(name, first, self._as_now(kept))
            return
        if name not in sessions.open and sessions.is_full(self.version, self._operation(pieces[0])):
            self._refuse(name, first, ErrorCode.SESSION_LIMIT)
            return
        session = sessions.begin(name)
        session.digest = session.digest or digest
        sessions.use(name, now_ms)
        session.forget_acknowledged(acknowledged)
        session.last += len(pieces)
        before = self.state.next_number
        kept = session.kept[first] = Kept(pieces, self.version)
        kept.told = self._perform_request(name, first, pieces)
        kept.is_brief = self.state.next_number - before == _enqueued(pieces, kept.told)
        if kept.told is not None:
            self._answer(name, first, kept.told)
        if any(self._operation(piece) == Operation.CLOSE for piece in pieces):
            self._close(name, session)

    def _close(self, name: bytes, session: Session) -> None:
        """A wait that is still open is cancelled, and nothing is kept."""
        self._complete()
        for wait in [wait for wait in self.state.waits if wait.session == name]:
            self.state.end_wait(wait, (int(Status.CANCELLED), b""))
        self._complete()
        session.kept.clear()
        self.sessions.close(name, self.version)

    def told_again(self, name: bytes, first: int) -> list[Result] | None:
        """What a retry is told now; None: no reply is kept."""
        session = self.sessions.open.get(name)
        kept = None if session is None else session.kept.get(first)
        return None if kept is None or kept.told is None else self._as_now(kept)

    def _as_now(self, kept: Kept) -> list[Result]:
        """Since version 3 nobody is given a message once more whose lease has ended."""
        return (kept.told if kept.version < 3 else
                [self._lasting(piece, result) for piece, result in zip(kept.pieces, kept.told)])

    def _lasting(self, piece: bytes, result: Result) -> Result:
        """The result of that command, without leases that have ended."""
        status, payload = result
        operation = self._operation(piece)
        if status != Status.OK:
            return result
        if operation == Operation.RECEIVE:      # a lease that has resumed is in it again
            now_ms, received = queueresults.decode_lease_with_result(payload)
            active = [lease for one in received if (lease := self.state.find(one.id, one.delivery))]
            return (status, encode_received(now_ms, active)) if active else (
                int(Status.CANCELLED), b"")
        if operation == Operation.LEASE_WITH:
            now_ms, leases = queueresults.decode_lease_with_result(payload)
            rows = [(leased.id, leased.delivery, leased.deliveries, leased.sent_ms, leased.message,
                     queueresults.encode_tags(leased.group, leased.keep_ms))
                    for leased in leases if self.state.find(leased.id, leased.delivery) is not None]
            return (status, queueresults.encode_lease_with_result(now_ms, rows)) if rows else (
                int(Status.CANCELLED), b"")
        if operation == Operation.LEASE:
            rows = [leased for leased in queueresults.decode_lease_result(payload)
                    if self.state.find(leased.id, leased.delivery) is not None]
            return (status, queueresults.encode_lease_result(rows)) if rows else (
                int(Status.CANCELLED), b"")
        if operation in _LIST_OPERATIONS:
            inner = zip(self._listed(piece)[1], commands.decode_execute_result(payload))
            return status, commands.encode_execute_result([self._lasting(*one) for one in inner])
        return result

    def _refuse(self, name: bytes, first: int, code: ErrorCode) -> None:
        self._answer(name, first, [(-code, b"")])

    def _answer(self, session: bytes, first: int, told: list[Result]) -> None:
        self._answered.append(Answered(session, first, told, self.index, self._leased_before))

    def _complete(self) -> None:
        """Answer the waits that have ended."""
        for wait, result in self.state.ended:
            self.sessions.open[wait.session].kept[wait.first].told = [result]
            self.sessions.use(wait.session, self.state.now_ms)
            self._answer(wait.session, wait.first, [result])
        self.state.ended = []

    # --- requests

    def _operation(self, command: bytes) -> int:
        """0 where there is none, or one that is newer than the replicated state."""
        operation = command[0] if command else 0
        return operation if OPERATION_SINCE.get(operation, 1) <= self.version else 0

    def _perform_request(self, session: bytes, first: int,
                         pieces: list[bytes]) -> list[Result] | None:
        """None: it waits from now on."""
        if len(pieces) == 1 and self._operation(pieces[0]) in _WAITING:
            try:
                result = self.state.take_or_wait(pieces[0], session, first)
            except MalformedError:
                result = int(Status.MALFORMED), b""
            self.state.serve()
            return None if result is None else [self.state.explained(result)]
        return self._perform_all(pieces)

    def _perform_all(self, pieces: list[bytes]) -> list[Result]:
        results = []
        self.state.is_alone = len(pieces) == 1
        for piece in pieces:
            if self._operation(piece) == Operation.CLOSE and len(piece) == 1:
                results.append((int(Status.OK), b""))
            elif self._operation(piece) in _LIST_OPERATIONS:
                results.append(self._perform_list(piece))
            else:
                results.append(self._perform(piece))
            results[-1] = self.state.explained(results[-1])
            self.state.serve()
        return results

    def _perform(self, command: bytes) -> Result:
        status, action = self._prepare(command)
        return action() if status == Status.OK else self.state.text(status, action)

    def _prepare(self, command: bytes) -> tuple:
        """(OK, what performs it), or (status, text) where it cannot be performed."""
        operation = self._operation(command)
        try:
            return self.state.prepare(operation, command)
        except MalformedError:
            return int(Status.MALFORMED), b""

    def _perform_internal(self, command: bytes) -> int:
        """Execute a command of the leader: CANCEL, TICK, THROTTLE or TIME. Returns its status."""
        if command[0] == Operation.CANCEL:
            session, first = commands.decode_cancel(command)
            for wait in self.state.waits:
                if (wait.session, wait.first) == (session, first):
                    self.state.end_wait(wait, (int(Status.CANCELLED), b""))
                    self.state.settle()
                    return Status.OK
            return Status.EMPTY
        if command[0] == Operation.TICK:
            status = self.state.tick(schedules.decode_tick(command))
            self.state.serve()
            return status
        if command[0] == Operation.THROTTLE:
            self.state.allowance, self.state.credits = throttle.decode_throttle(command), {}
        return Status.OK

    # --- lists

    def _listed(self, command: bytes) -> tuple[list, list[bytes]]:
        """(conditions, commands) of a list."""
        if self._operation(command) == Operation.TRANSACT:
            return transactions.decode_transact(command)
        return [], commands.decode_execute(command)

    def _perform_list(self, command: bytes) -> Result:
        """EXECUTE and TRANSACT: all of it, or nothing."""
        try:
            conditions, pieces = self._listed(command)
        except MalformedError:
            return int(Status.MALFORMED), b""
        for piece in pieces:
            status, why_not = self._prepare(piece)
            if status != Status.OK:
                return self.state.text(status, why_not)
        if not self.state.spend(_LIST_BYTES):
            return int(Status.REPLY_FULL), b""
        for position, condition in enumerate(conditions):
            if not self.state.holds(condition):
                return int(Status.CONFLICT), transactions.encode_conflict_result(position)
        before = self.state.copy()
        self.state.in_list = True
        results = []
        for position, piece in enumerate(pieces):
            status, payload = self._perform(piece)
            if (piece[0] in _RECEIPT_OPERATIONS and status == Status.OK
                    and Outcome.STALE in queueresults.decode_outcomes_result(payload)):
                status = int(Status.STALE)
            if status in _FAILS or status in _ABORTS:
                self.state.undo(before)
                if status in _FAILS:
                    return status, payload
                return int(Status.ABORTED), transactions.encode_aborted_result(
                    position, status, payload)
            results.append((status, payload))
        self.state.in_list = False
        return int(Status.OK), commands.encode_execute_result(results)


def _enqueued(pieces: list[bytes], told: list[Result] | None) -> int:
    """How many messages came, where all commands were ENQUEUEs and were done; else -1."""
    if told is None or any(piece[:1] != bytes((Operation.ENQUEUE,)) or status != Status.OK
                           for piece, (status, _) in zip(pieces, told)):
        return -1
    return sum(len(commands.decode_enqueue(piece)[1]) for piece in pieces)
