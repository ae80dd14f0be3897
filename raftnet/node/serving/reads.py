"""Client frames other than commands: reads, the log, watches, waits for locks and the status.

Rules: READ and LOG are linearizable and the leader's alone, by a read round (ReadIndex, thesis 6.4)
shared by all reads of a turn; with the local flag any node answers from its own applied state. So
does a watch begin (watches.py). STATUS is answered by any node.

A turn answers for a limited time. A single reading command that takes long is done in the
background, and meanwhile the machine is lent to it (applier.py).
"""

from collections.abc import Callable
from contextlib import suppress

from raftnet import VERSION
from raftnet.errors import DamagedError, ErrorCode, MalformedError
from raftnet.machine import cost
from raftnet.machine.machine import Machine
from raftnet.machine.sharding.table import RESTORED_TEXT
from raftnet.node.auth.connectionrights import ConnectionRights
from raftnet.node.auth.prefixes import read_within
from raftnet.node.auth.rights import ForbiddenError
from raftnet.node.capacity.memory import Memory
from raftnet.node.logs.raftevents import timing_text
from raftnet.node.ports import Task
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.locklines import LockLines
from raftnet.node.serving.watches import Watches
from raftnet.node.snapshots.snapshots import Snapshots
from raftnet.node.state import REPAIRING, NodeState
from raftnet.raft.install import Incoming
from raftnet.raft.membership import Member
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.wire import listings, moves, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.locklines import decode_line_up
from raftnet.wire.operations import Operation, select
from raftnet.wire.requests import READ_LOCAL, READ_PARTIAL, UNKNOWN_AGE, MemberStatus, NodeStatus
from raftnet.wire.shards import SET_BYTES
from raftnet.wire.slots import subjects_of
from raftnet.wire.snapshots import decode_read_snapshot, decode_take_snapshot
from raftnet.wire.watches import decode_unwatch, decode_watch

_LOG_LIMIT_MAX = 10_000
_TO_BE_DONE = (Kind.REQUEST, Kind.TAKE_SNAPSHOT)    # with these the next turn begins
_ONLY_ANSWERED = (Kind.READ, Kind.LOG, Kind.READ_SNAPSHOT)
_READ_BYTES_MAX = 1_024         # a reading command has at most three texts and some numbers
_OPERATION_AT = 4               # in a command, after its length
_TIMED = select(lambda row: row.timed)
_SIZES = int(Operation.SIZES)
_CONTACTS_SHOWN_MAX = 5         # in a text, and in a status
_GONE_MAX = 100                 # clients whose questions are passed over; then these are dropped
_STATUS_MAX = 100               # made in a millisecond; the last one serves for all others


class Reads:
    """The questions under way at one node."""

    def __init__(self, state: NodeState, gateway: Gateway, watches: Watches, lock_lines: LockLines,
                 snapshots: Snapshots, memory: Memory, access: ConnectionRights,
                 clock: Callable[[], float]):
        self._state = state
        self._gateway = gateway
        self._watches = watches
        self._lock_lines = lock_lines
        self._snapshots = snapshots
        self._memory = memory
        self._access = access
        self._token = 0
        # By token: (client, request id, kind, what to read), until the round is confirmed.
        self._asked: dict[int, tuple] = {}
        self.to_answer: list[tuple[int, tuple]] = []    # (index, question), until it is applied
        self._beginning: dict[tuple, tuple] = {}    # (client, request id) -> question: each WATCH
        # A turn's time or bytes were used up, and the next goes on; or there is anything `beside`.
        self.cut_short = False
        self._gone: set = set()         # clients that need no answers, since `_asked` was looked at
        # What the background reads: of which machine, the answer once it is there, who asked.
        self.beside: tuple[Machine, list[tuple[int, bytes]], Task, tuple] | None = None
        self._clock = clock             # seconds of any origin; see Replica
        self._slice_s = state.config.gateway.reads_slice_ms / 1000
        self._handlers = {
            int(Kind.READ): self._read, int(Kind.LOG): self._log, int(Kind.STATUS): self._status,
            int(Kind.TAKE_SNAPSHOT): self._take_snapshot, int(Kind.WATCH): self._watch,
            int(Kind.READ_SNAPSHOT): self._read_snapshot, int(Kind.UNWATCH): self._unwatch,
            int(Kind.LINE_UP): self._line_up}
        self.answered = 0               # questions, since the process began
        self._statuses = 0, 0, b""      # when the last was made, how many in that time, its bytes

    def frame(self, client, request_id: int, kind: int, body: bytes) -> None:
        """A frame of a client that is not a REQUEST."""
        handler = self._handlers.get(kind)
        if handler is None:
            self._state.refuse(client, request_id, ErrorCode.UNKNOWN_KIND,
                               f"unknown request kind {kind}")
            return
        try:
            handler(client, request_id, body)
        except MalformedError as error:
            self._state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error))
        except ForbiddenError as error:
            self._state.refuse(client, request_id, ErrorCode.FORBIDDEN, str(error))

    def _read(self, client, request_id: int, body: bytes) -> None:
        mode, command = requests.decode_read(body)
        if len(command) > _READ_BYTES_MAX:
            raise MalformedError(f"a READ of {len(command)} bytes is too large")
        prefix = b""
        if client in self._access.rights:
            rights = self._access.rights[client]
            command, prefix = rights.checked_read(command), rights.prefix
        self._ask(mode & READ_LOCAL,
                  (client, request_id, Kind.READ, (command, prefix, mode & READ_PARTIAL)))

    def _log(self, client, request_id: int, body: bytes) -> None:
        local, from_index, limit = requests.decode_log(body)
        self._ask(local, (client, request_id, Kind.LOG, (max(1, from_index), limit)))

    def _take_snapshot(self, client, request_id: int, body: bytes) -> None:
        local = decode_take_snapshot(body)
        self._ask(local, (client, request_id, Kind.TAKE_SNAPSHOT, None))

    def _read_snapshot(self, client, request_id: int, body: bytes) -> None:
        # Small questions with large answers: bounded like all of them, in `answer`.
        self._ask(True, (client, request_id, Kind.READ_SNAPSHOT, decode_read_snapshot(body)))

    def _watch(self, client, request_id: int, body: bytes) -> None:
        asked = decode_watch(body)
        if client in self._access.rights:
            asked = self._access.rights[client].checked_watch(asked)
        if (client, request_id) in self._beginning:
            raise MalformedError("a watch with this request id is already starting")
        question = (client, request_id, Kind.WATCH, asked)
        if self._ask(asked.local, question):
            self._beginning[client, request_id] = question

    def _unwatch(self, client, request_id: int, body: bytes) -> None:
        watched = decode_unwatch(body)
        self._beginning.pop((client, watched), None)
        self._watches.unwatch(client, watched)
        self._lock_lines.leave(client, watched)

    def _line_up(self, client, request_id: int, body: bytes) -> None:
        key, waited_ms = decode_line_up(body)
        if client in self._access.rights:
            self._access.rights[client].check_lock(key)
        self._lock_lines.line_up(client, request_id, key, waited_ms)
        if not self._gateway.is_live(client):       # its connection has ended meanwhile
            self._lock_lines.client_gone(client)

    def _is_wanted(self, question: tuple) -> bool:
        """Whether it is no WATCH that an UNWATCH has overtaken; it is about to be answered."""
        if question[2] != Kind.WATCH:
            return True
        if self._beginning.get(question[:2]) is not question:
            return False
        del self._beginning[question[:2]]
        return True

    def _ask(self, local: bool, question: tuple) -> bool:
        """Note it; False where it is refused at once."""
        state = self._state
        refusal = state.why_not_serving() if not local or state.raft is None else None
        if refusal is None and self.waiting >= state.config.gateway.reads_waiting_max:
            refusal = (ErrorCode.BUSY, f"{state.config.gateway.reads_waiting_max} reads are "
                       "already waiting (reads_waiting_max): retry later")
        if refusal is not None:
            state.refuse(*question[:2], *refusal)
            return False
        if local:
            self.to_answer.append((0, question))
            return True
        self._token += 1
        self._asked[self._token] = question
        state.raft.read(self._token)
        return True

    @property
    def waiting(self) -> int:
        """How many questions have no answer yet."""
        return len(self._asked) + len(self.to_answer)

    def confirm_request(self, client, request_id: int, body: bytes) -> None:
        """A REQUEST whose refusal would be wrong if another node leads by now: hear a quorum."""
        self._ask(False, (client, request_id, Kind.REQUEST, body))

    def confirmed(self, token: int, index: int) -> None:
        """The core's answer: readable once `index` is applied; 0: no longer leader."""
        question = self._asked.pop(token, None)
        if question is None:
            return                      # forgotten
        if index:
            self.to_answer.append((index, question))
        elif self._is_wanted(question):
            self._state.refuse(*question[:2], ErrorCode.NOT_LEADER, "this node is no longer the "
                               "leader")

    def forget(self, client) -> None:
        """Its connection is closed: nobody hears the answers, and each may take long to make."""
        if self._asked or self.to_answer:
            self._gone.add(client)
            if len(self._gone) > _GONE_MAX:
                self._drop_gone()

    def _is_heard(self, question: tuple) -> bool:
        return question[0] not in self._gone or question[2] not in _ONLY_ANSWERED

    def _drop_gone(self) -> None:
        self._asked = {token: each for token, each in self._asked.items() if self._is_heard(each)}
        self.to_answer = [each for each in self.to_answer if self._is_heard(each[1])]
        self._gone.clear()

    def refuse_all(self) -> None:
        """This node leaves its cluster: who asked must ask elsewhere."""
        for question in [*self._asked.values(), *(question for _, question in self.to_answer)]:
            if self._is_wanted(question):
                self._state.refuse(*question[:2], ErrorCode.NOT_LEADER, "this node is no longer "
                                   "the leader")
        self._asked.clear()
        self.to_answer.clear()
        self.cut_short = False

    def answer(self) -> None:
        """Answer the reads whose index is applied; called once a turn. Up to a number of bytes: a
        small question may have a large answer, and thousands of them may come at once."""
        self.cut_short = self.beside is not None
        if self.cut_short or not self.to_answer:    # `beside` may still read a replaced machine
            return
        machine, clock = self._state.machine, self._clock
        applied = machine.applied_index
        left = self._state.config.gateway.reads_turn_bytes_max
        until = clock() + self._slice_s
        waiting, asked = [], False
        if self._gone:
            self._drop_gone()
        for index, question in self.to_answer:
            if index <= applied and left > 0:
                left -= self._answer(question)
                asked = asked or question[2] in _TO_BE_DONE
                if machine.is_lent or clock() > until:
                    left = 0
            else:
                waiting.append((index, question))
        self.answered += len(self.to_answer) - len(waiting)
        self.to_answer = waiting
        self.cut_short = left <= 0 and bool(waiting) or asked or self.beside is not None
        if self.cut_short and not machine.is_lent:
            self._state.due_ms = 0

    def _read_beside(self, question: tuple) -> None:
        """Have the background carry out a reading command that takes long."""
        state = self._state
        machine, found = state.machine, []
        machine.is_lent = True

        def work() -> None:
            with suppress(DamagedError):
                found.append(read_within(machine, *question[3][:2]))
        task = state.background.run(work)
        self.beside = machine, found, task, question
        self.end_beside()

    def end_beside(self) -> bool:
        """Answer the read that is `beside` if it has finished, and return whether it has."""
        machine, found, task, question = self.beside
        if not task.done:
            return False
        if task.error is not None:
            raise task.error
        self.beside, machine.is_lent = None, False
        if found:
            self._answer_read(question, machine, *found[0])
        else:
            self._refuse_damaged(question)
        return True

    def _refuse_damaged(self, question: tuple) -> int:
        """A read changes nothing, so the node keeps running and repairs the page."""
        self._state.refuse(*question[:2], ErrorCode.NOT_READY, REPAIRING)
        self._state.due_ms = 0
        return 0

    def _answer(self, question: tuple) -> int:
        """The bytes of the answer."""
        client, request_id, kind, what = question
        state = self._state
        if kind == Kind.READ:
            machine, (command, prefix, _) = state.machine, what
            if machine.shards.number and not self._is_served_here(question):
                return 0
            if cost.of_read(command, machine.executor) > state.config.gateway.apply_work_max:
                self._read_beside(question)
                return 0
            try:
                found = read_within(machine, command, prefix) if prefix else machine.read(command)
            except DamagedError:
                return self._refuse_damaged(question)
            return self._answer_read(question, machine, *found)
        if kind == Kind.REQUEST:
            if self._access.has_ended(client):
                return 0
            before = len(state.answers)
            self._gateway.request(client, request_id, what, confirmed=True)
            return sum([len(body) for _, _, _, body in state.answers[before:]])
        if kind == Kind.TAKE_SNAPSHOT:
            self._snapshots.take(client, request_id)
            return 0
        if kind == Kind.READ_SNAPSHOT:
            return self._snapshots.read(client, request_id, *what)
        if kind == Kind.WATCH:
            return self._begin_watch(question)
        try:
            body = self._log_reply(*what)
        except BAD_FILE_ERRORS:
            state.refuse(client, request_id, ErrorCode.NOT_READY, "this node is replacing its "
                         "damaged log: retry")
            return 0
        state.answers.append((client, request_id, Kind.LOG_REPLY, body))
        state.actions.say("request_log", "sent the log from index %d to a client", what[0])
        return len(body)

    def _is_served_here(self, question: tuple) -> bool:
        """Return whether this shard executes a READ. If not, answer it."""
        machine, (command, _, is_partial) = self._state.machine, question[3]
        piece, shards = command[_OPERATION_AT:], machine.shards
        if shards.is_restored and subjects_of(piece):
            self._state.refuse(*question[:2], ErrorCode.NOT_READY, RESTORED_TEXT)
            return False
        slot = None if is_partial else shards.missing_slot([piece])
        if slot is not None:
            self._answer_read(question, machine, Status.MOVED, shards.why_moved(slot).encode())
        return slot is None

    def _answer_read(self, question: tuple, machine: Machine, status: int, payload: bytes) -> int:
        index, state = machine.applied_index, self._state
        if status == Status.OK:
            command, _, is_partial = question[3]
            if command[_OPERATION_AT] in _TIMED:
                # The time of the last entry is old if the cluster is idle.
                payload = listings.with_time(payload, state.replicated_ms)
            elif command[_OPERATION_AT] == _SIZES:
                payload = moves.with_room(payload, self._memory.room())
            if is_partial:
                payload = machine.shards.owned.to_bytes(SET_BYTES) + payload
        body = requests.encode_read_reply(machine.shards.first_index + index, status, payload)
        state.answers.append((*question[:2], Kind.READ_REPLY, body))
        state.actions.say("read", "served a read at index %d", index)
        return len(body)

    def _begin_watch(self, question: tuple) -> int:
        client, request_id, _, asked = question
        state = self._state
        if not self._is_wanted(question):
            return 0
        if not asked.local and not state.serving_term:
            # Confirmed, and lost since: nobody would end it.
            state.refuse(client, request_id, ErrorCode.NOT_LEADER, "this node is no longer the "
                         "leader")
            return 0
        state.actions.say("watch", "a client started a watch from index %d", asked.from_index)
        return self._watches.begin(client, request_id, asked)

    def _log_reply(self, from_index: int, limit: int) -> bytes:
        """Committed and applied entries only, in one bounded piece."""
        state = self._state
        log = state.raft.log
        first, last = log.base_index + 1, log.applied_index
        index = max(first, from_index)
        bytes_max = state.config.gateway.log_reply_bytes_max
        entries = []
        if index <= last:
            if index >= log.memory_from:
                entries = log.entries(index, last, bytes_max)
            else:
                # Above, the file may still show what this node has replaced in memory.
                entries = state.store.read_entries(index, bytes_max, log.memory_from - 1)
            entries = [e for e in entries if e.index <= last][:max(1, min(limit, _LOG_LIMIT_MAX))]
        return requests.encode_log_reply(first, last, index + len(entries),
                                         [entry.data for entry in entries])

    # --- status

    def _status(self, client, request_id: int, body: bytes) -> None:
        if body:
            raise MalformedError("STATUS must have an empty body")
        now_ms = self._state.now_ms
        made_ms, count, reply = self._statuses
        if made_ms != now_ms:
            count = 0
        if count < _STATUS_MAX:
            reply = requests.encode_status(self.status())
        self._statuses = now_ms, count + 1, reply
        self._state.answers.append((client, request_id, Kind.STATUS_REPLY, reply))

    def status(self) -> NodeStatus:
        """What this node knows of itself and of its cluster."""
        state = self._state
        raft, machine = state.raft, state.machine
        if raft is None:
            return NodeStatus(state.cluster_id, state.node_id, state.store.start_count,
                              state.role_name, 0, 0, 0, 0, 0, 0, 0, False,
                              state.start.quorum_rule, state.address, "", VERSION, [],
                              log_bytes=state.store.log_bytes, disk_full=state.disk_full,
                              note=self._note(), healing_contacts=self._healing_contacts())
        log, membership = raft.log, raft.membership
        members = [self._member_status(member) for member in membership.members]
        return NodeStatus(state.cluster_id, state.node_id, state.store.start_count,
                          state.role_name, raft.current_term, log.commit_index,
                          machine.applied_index, log.last_index, self._snapshots.index,
                          log.stable_index, machine.digest, membership.founded,
                          membership.quorum_rule,
                          state.address, state.leader_address, VERSION, members,
                          log.membership_index, membership.state_version,
                          list(membership.target), raft.heartbeat_ms, raft.election_timeout_ms,
                          timing_text(state), state.store.log_bytes, state.disk_full,
                          *self._received(), self._note())

    def _healing_contacts(self) -> list[str]:
        """Whom a node asks whose damaged files were set aside; others ask because they are new."""
        healing = self._state.store.healing
        return list(healing.contacts[:_CONTACTS_SHOWN_MAX]) if healing is not None else []

    def _incoming(self) -> Incoming | None:
        """A snapshot that comes, or waits to be installed; not one that the log has overtaken."""
        raft = self._state.raft
        incoming = raft.incoming
        if incoming is None or (incoming.identity.index <= raft.log.commit_index
                                and not incoming.is_fetched):
            return None
        return incoming

    def _received(self) -> tuple[int, int]:
        """(bytes that are here, size) of it."""
        incoming = self._incoming()
        return (0, 0) if incoming is None else (incoming.next_offset, incoming.identity.size)

    def _note(self) -> str:
        """What this node does beside its role, or waits for."""
        state = self._state
        raft, healing = state.raft, state.store.healing
        if raft is None and healing is not None:
            more = len(healing.contacts) - _CONTACTS_SHOWN_MAX
            return ("set aside its damaged files; recovering the data from "
                    f"{', '.join(self._healing_contacts())}{f' and {more} more' * (more > 0)}")
        if raft is None:
            return state.why_not_serving()[1]
        notes = [state.damage.note] if state.damage.pages else []
        if state.store.damaged_files:
            notes.append("writing damaged files again from memory: keep this node running")
        if self._snapshots.replay.failure:
            notes.append(self._snapshots.replay.failure)
        if self._snapshots.making:
            notes.append(f"taking a snapshot up to entry {self._snapshots.making}")
        incoming = self._incoming()
        if incoming is not None:
            doing = "verifying" if incoming.written else "receiving"
            notes.append(f"{doing} a snapshot up to entry {incoming.identity.index}")
        notes += [note for note in (state.memory_note, state.disk_note, state.limits_note,
                                    state.mover_note) if note]
        return "; ".join(notes)

    def _member_status(self, member: Member) -> MemberStatus:
        state = self._state
        raft, log, node_id = state.raft, state.raft.log, member.node_id
        if node_id == raft.node_id:
            received, size = self._received()
            return MemberStatus(node_id, member.address, member.voter, True, log.stable_index, 0,
                                member.stays, snapshot_bytes=received, snapshot_size=size)
        progress = raft.progress.get(node_id)
        silent = state.known.silent_ms(node_id, state.now_ms)
        link = raft.timing.links.get(node_id)
        measured = ((link.usual_ms, link.slow_ms, link.loss_permille)
                    if link is not None and link.samples else (UNKNOWN_AGE, UNKNOWN_AGE, 0))
        sent = ((progress.snapshot_offset, progress.snapshot.size)
                if progress is not None and progress.snapshot is not None else (0, 0))
        return MemberStatus(node_id, member.address, member.voter,
                            silent is not None and silent < raft.timeout_of(node_id),
                            progress.match_index if progress is not None else 0,
                            UNKNOWN_AGE if silent is None else min(silent, UNKNOWN_AGE - 1),
                            member.stays, *measured, *sent)
