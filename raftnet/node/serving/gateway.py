"""Gateway: client requests become one batch per turn, and what was applied becomes replies.

A leader admits exactly the next sequence of each session. A repeated request finds its waiter or
its kept reply; anything else is refused (protocol.md, Sessions and retries). NOT_LEADER means not
executed, LEADERSHIP_LOST means unknown. A client is any hashable token of its connection.
"""

import struct
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Collection, Iterator
from itertools import islice
from typing import Protocol

from raftnet.config import MIB, GatewayConfig, WireConfig
from raftnet.errors import ErrorCode
from raftnet.machine.cost import REPLY_BYTES, SIMPLE, guess, is_ack_and_lease
from raftnet.machine.machine import Applied, Machine
from raftnet.node.serving.costly import CostlyRequests
from raftnet.wire import commands, digests
from raftnet.wire.digests import DIGEST_MIN
from raftnet.wire.durations import QUICK_MS, Durations
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Memory, Operation, select
from raftnet.wire.requests import (
    INTERNAL_SESSION, NO_SESSION, REQUEST, REQUEST_HEAD_BYTES, encode_error, encode_request)

ERROR_TEXT_MAX = 1_000      # characters
_REPLY = int(Kind.REPLY)
_unpack_head = REQUEST.unpack_from
_OPERATION_AT = REQUEST_HEAD_BYTES + 4      # of the first command, behind its length
_INTERNAL_WORK = 250        # as machine/cost.py counts
_FEW_STEPS = 10
# What is not looked into where it has no more bytes than that: it brings few messages.
_SHORT_BYTES = 1_000
_QUICK = frozenset((int(Operation.ENQUEUE), *SIMPLE))
UNLIMITED_BYTES = 1 << 62
# No byte of a request takes more memory: an empty message with tags, for a hundred subscribers.
_GROWTH_FACTOR = 20_000
# The gate must see these: the estimates of later requests depend on them, it limits a PACK, and it
# checks the zone of a schedule.
_ALWAYS_WEIGHED = select(lambda row: row.is_list or row.memory in (
    Memory.LINKS, Memory.CONFIGURES, Memory.PACKS, Memory.PLANS))

# (client, request id, kind, body): a frame to send
Answer = tuple[object, int, int, bytes]


def refusal(client: object, request_id: int, code: ErrorCode, text: str,
            leader: str = "") -> Answer:
    """An ERROR; a text with foreign parts is cut to fit."""
    return client, request_id, Kind.ERROR, encode_error(code, text[:ERROR_TEXT_MAX], leader)


class Waiter:
    """Who waits for one request's reply. A retry puts its own connection in the place."""

    __slots__ = ("client", "request_id", "session", "first_sequence", "next_sequence", "before",
                 "after", "is_applied", "growth", "digest", "was_left")
    is_applied: bool        # set only for the leader's own commands
    digest: int             # set only if the request has one (wire/digests.py)
    was_left: bool          # set only if its connection had ended before a retry came

    def __init__(self, client: object, request_id: int, session: bytes, first_sequence: int,
                 next_sequence: int = 0, before: "Waiter | None" = None, growth: int = 0):
        self.client = client            # None: nobody (the leader's own command)
        self.request_id = request_id
        self.session = session
        self.first_sequence = first_sequence
        self.next_sequence = next_sequence      # of the request that may follow
        # Those of the session's other requests that are under way.
        self.before = before
        self.after: Waiter | None = None
        self.growth = growth            # bytes of memory that the request may take


class Gate(Protocol):
    """The admission of requests by the memory that they need (node/capacity/admission.py)."""

    def admits(self, waiter: Waiter, body: bytes) -> int | None: ...

    def holds(self, waiter: Waiter, body: bytes) -> bool: ...

    def drop(self, clients: Collection[object]) -> None: ...


class Gateway:
    """One leader's term of service to clients; `close` ends it."""

    def __init__(self, config: GatewayConfig, wire: WireConfig, machine: Machine,
                 answers: list[Answer] | None = None):
        self._config = config
        self._wire = wire
        self._machine = machine
        # Admitted and not proposed: body, who waits, cost.
        self._bodies: deque[tuple[bytes, Waiter, int]] = deque()
        self.waiting_bytes = self._waiting_cost = 0
        self._room_bytes = config.waiting_bytes_max
        self.gate: Gate | None = None
        self.spare_bytes = UNLIMITED_BYTES      # of memory, for requests that the gate need not see
        # Admitted as well, but others go first. Their bytes count as waiting, their cost does not.
        self.costly: CostlyRequests[tuple[bytes, Waiter, int]] = CostlyRequests(config)
        self._costly_bytes = 0
        # index -> (term, waiters, when by the node's clock)
        self._proposed: dict[int, tuple[int, list[Waiter], int]] = {}
        self._sessions: dict[bytes, Waiter] = {}        # the newest of each with any under way
        self._waits: dict[tuple[bytes, int], Waiter] = {}       # dequeues that wait, replicated
        self._waits_of: dict[object, dict[tuple[bytes, int], None]] = {}    # the same, by client
        # What is done for very many at once: a step each, and only so many steps a turn.
        self.later: deque[Iterator[None]] = deque()
        # What came while nobody may look into the machine, by client: (request id, body).
        self.held: OrderedDict[object, deque[tuple[int, bytes]]] = OrderedDict()
        self._held_bytes = 0
        self.has_more = False           # there may be anything in one of these two, or elsewhere
                                        # (Replica._go_on)
        self._live: set = set()                                 # clients that are connected
        self.answers = [] if answers is None else answers       # to be sent, by whoever takes them
        # For STATISTICS, since the process began.
        self.refusals: Counter[int] = Counter()     # by ErrorCode
        self.executed = 0               # requests, as this node led
        self.commits = Durations(1_000)     # from a batch's proposal until it was applied

    # --- clients come and go

    def client_opened(self, client) -> None:
        """A connection that may send requests."""
        self._live.add(client)

    def is_live(self, client) -> bool:
        """Whether that connection may be sent something still."""
        return client in self._live

    def client_gone(self, client) -> None:
        """A connection ended: its waiting dequeues are cancelled through the log."""
        self._live.discard(client)
        waits = self._waits_of.pop(client, None)
        if waits:
            self._do(self._cancel_all(waits, client))

    def _cancel_all(self, waits: dict[tuple[bytes, int], None], client: object) -> Iterator[None]:
        """Those that still are this client's: nobody may have come back for them."""
        for key in waits:
            waiter = self._waits.get(key)
            if waiter is not None and waiter.client == client:
                self._cancel(*key)
            yield

    def dismiss(self, clients: Collection[object]) -> None:
        """As `client_gone` of each, but all their waits are cancelled before any request that comes
        later. That includes waits that are admitted and have not begun yet."""
        if self.gate is not None:
            self.gate.drop(clients)
        if any(waiter.client in clients for (_, waiter, _), *_ in self.costly.waiting):
            self._add_to_batch(self.costly.take_all())
        waiters = [*self._waits.values(), *self.admitted()]
        cancels = [commands.encode_cancel(waiter.session, waiter.first_sequence)
                   for waiter in waiters if waiter.client in clients]
        for at in range(0, len(cancels), self._config.steps_turn_max):
            self._internal(*cancels[at:at + self._config.steps_turn_max], is_urgent=True)
        for client in clients:
            self._live.discard(client)
            self._waits_of.pop(client, None)

    # --- what is done for very many at once

    def _do(self, steps: Iterator[None]) -> None:
        """Do it, or begin with it and leave the rest to `go_on`, where it is more than a few."""
        if sum(1 for _ in islice(steps, _FEW_STEPS)) == _FEW_STEPS:
            self.later.append(steps)
            self.has_more = True

    def go_on(self) -> None:
        """Once a turn, while there is anything `later`."""
        left = self._config.steps_turn_max
        while self.later and left:
            steps = self.later[0]
            done = sum(1 for _ in islice(steps, left))
            left -= done
            if left:
                self.later.popleft()

    # --- requests while an entry is applied beside the loop

    def hold(self, client: object, request_id: int, body: bytes) -> None:
        """Keep a REQUEST until the machine may be asked again."""
        if self._held_bytes > self._config.waiting_bytes_max:
            self._refuse_busy(client, request_id)
            return
        self.held.setdefault(client, deque()).append((request_id, body))
        self.has_more = True
        self._held_bytes += len(body)

    def hear_held(self, hear: Callable[[object, int, bytes], None], is_checked: bool) -> None:
        """Hear as many of them as a turn may, of one client after the other. Those of a client that
        asked for much meanwhile count as costly: who asked for little goes first.
        `is_checked`: `hear` checks rights, which takes time for every byte."""
        held = self.held
        taken = []
        left_bytes = self._held_bytes - self._wire.request_bytes_max if is_checked else -1
        while held and len(taken) < self._config.held_turn_max and self._held_bytes > left_bytes:
            client, requests = held.popitem(last=False)
            request_id, body = requests.popleft()
            taken.append((client, request_id, body))
            self._held_bytes -= len(body)
            if requests:
                held[client] = requests
                if len(requests) >= _FEW_STEPS:
                    self.costly.mark(client)
        for client, request_id, body in taken:
            hear(client, request_id, body)
        self.costly.unmark()

    # --- requests in

    def refuse(self, client, request_id: int, code: ErrorCode, text: str, leader: str = "") -> None:
        """Answer with an ERROR."""
        self.refusals[code] += 1
        self.answers.append(refusal(client, request_id, code, text, leader))

    def _refuse_busy(self, client, request_id: int) -> None:
        self.refuse(client, request_id, ErrorCode.BUSY,
                    f"{self._config.waiting_bytes_max / MIB:g} MiB of requests are already waiting "
                    "(waiting_bytes_max): retry later")

    def request(self, client, request_id: int, body: bytes, confirmed: bool = False) -> bool:
        """A REQUEST at a leader that may serve. False where nothing was done with it: ask again,
        `confirmed`, once a quorum was heard."""
        size = len(body)
        if size > self._wire.request_bytes_max:
            self.refuse(client, request_id, ErrorCode.TOO_LARGE,
                        f"the request has {size} bytes, but the maximum is "
                        f"{self._wire.request_bytes_max} (request_bytes_max): send fewer messages "
                        "at once")
            return True
        try:
            session, first, acknowledged, count = _unpack_head(body)
        except struct.error:
            self.refuse(client, request_id, ErrorCode.BAD_REQUEST,
                        f"REQUEST: expected at least {REQUEST_HEAD_BYTES} bytes, got {size}")
            return True
        if first < 1 or count < 1 or session == INTERNAL_SESSION:
            self.refuse(client, request_id, ErrorCode.BAD_REQUEST,
                        "REQUEST: the first sequence number and the count must be at least 1, and "
                        "the session id must not be the reserved internal one")
            return True
        if self.waiting_bytes > self._room_bytes:
            self._refuse_busy(client, request_id)
            return True
        if session == NO_SESSION:
            waiter = Waiter(client, request_id, session, first)
            if (reply_bytes := self.gate.admits(waiter, body) if self.gate else 0) is not None:
                self._append(body, waiter, reply_bytes)
            return True
        digest = acknowledged >= DIGEST_MIN and digests.digest_in(
            first, acknowledged, self._machine.state_version)
        if digest:
            acknowledged &= digests.LATE
        newest = self._sessions.get(session)
        if newest is None:
            last = self._machine.last_sequence(session)
            if last is None and self._has_moved(client, request_id, session):
                return True
            if last is None and acknowledged:
                # A leader must hear a quorum before it says that a session expired: another may
                # have opened it.
                if confirmed:
                    self.refuse(client, request_id, ErrorCode.SESSION_EXPIRED,
                                "the session has expired because it was idle for too long")
                return confirmed
            next_sequence = 1 if last is None else last + 1
        else:
            next_sequence = newest.next_sequence
        waiter = Waiter(client, request_id, session, first, first + count, newest,
                        size * _GROWTH_FACTOR)
        if digest:
            waiter.digest = digest
        if first != next_sequence:
            if first > next_sequence and self.gate is not None and self.gate.holds(waiter, body):
                return True
            return self._answer_otherwise(waiter, newest, next_sequence, confirmed)
        reply_bytes = 0
        if (waiter.growth > self.spare_bytes or count > 1 and not is_ack_and_lease(body)
                or size <= _OPERATION_AT
                or body[_OPERATION_AT] in _ALWAYS_WEIGHED) and self.gate is not None:
            reply_bytes = self.gate.admits(waiter, body)
            if reply_bytes is None:
                return True
        if newest is not None:
            newest.after = waiter
        self._sessions[session] = waiter
        self._append(body, waiter, reply_bytes)
        return True

    def _has_moved(self, client, request_id: int, session: bytes) -> bool:
        """Refuse a request in the session of a slot that is not here; False: it is another."""
        shards = self._machine.shards
        text = shards.number and shards.why_session_moved(session)
        if text:
            self.refuse(client, request_id, ErrorCode.MOVED, text)
        return bool(text)

    def admitted(self) -> list[Waiter]:
        """Return the waiters of all requests that are admitted and not applied."""
        return [*[waiter for _, waiter, _ in self._bodies],
                *[waiter for (_, waiter, _), _, _, _ in self.costly.waiting],
                *[waiter for _, some, _ in self._proposed.values() for waiter in some]]

    def _append(self, body: bytes, waiter: Waiter, reply_bytes: int) -> None:
        size = costs = len(body)
        self.waiting_bytes += size
        self.spare_bytes -= waiter.growth
        if size > _OPERATION_AT and (size > _SHORT_BYTES or body[_OPERATION_AT] not in _QUICK
                                     or self._machine.executor.configured or reply_bytes):
            costs = guess(body, self._machine.executor)
            if reply_bytes > costs * REPLY_BYTES:       # the guess looks only at the first command
                costs = reply_bytes // REPLY_BYTES
            if costs - size > self._config.costly_work:
                self._put_off(body, waiter, costs)
                return
        if self.costly.clients and (waiter.client in self.costly.clients
                                    or waiter.session in self.costly.sessions):
            self._put_off(body, waiter, costs)
            return
        self._bodies.append((body, waiter, costs))
        self._waiting_cost += costs

    def _put_off(self, body: bytes, waiter: Waiter, costs: int) -> None:
        """Others go first, but for those behind it in its session, and of its client."""
        self.costly.put((body, waiter, costs), costs, waiter.session, waiter.client)
        self._costly_bytes += len(body)

    def _answer_otherwise(self, waiter: Waiter, newest: Waiter | None, next_sequence: int,
                          confirmed: bool) -> bool:
        """A request that is not its session's next: admitted before, or too early. As `request`."""
        session, first = waiter.session, waiter.first_sequence
        if self._has_moved(waiter.client, waiter.request_id, session):
            return True
        if first > next_sequence:
            self.refuse(waiter.client, waiter.request_id, ErrorCode.OUT_OF_ORDER,
                        f"expected sequence number {next_sequence} in this session")
            return True
        earlier = newest
        while earlier is not None and earlier.first_sequence != first:
            earlier = earlier.before
        first_digest = getattr(earlier, "digest", 0) or self._machine.request_digest(session)
        if digests.differ(first_digest, getattr(waiter, "digest", 0)):
            self.refuse(waiter.client, waiter.request_id, ErrorCode.DIFFERENT_REQUEST,
                        "this session began with a request that has another digest")
        elif earlier is not None:                   # under way
            if earlier.client not in self._live:
                earlier.was_left = True
            earlier.client, earlier.request_id = waiter.client, waiter.request_id
        elif self._machine.is_waiting(session, first):
            self._let_wait(waiter)      # its client may be gone: a quorum was heard meanwhile
        elif not confirmed and self._machine.keeps_leases(session, first):
            return False        # the leases may have ended at another leader; and it takes a while
        else:
            kept = self._machine.kept_reply(session, first)
            if kept is None:
                self.refuse(waiter.client, waiter.request_id, ErrorCode.ALREADY_ACKNOWLEDGED,
                            "this request was already executed, and its reply is no longer stored")
            else:
                self.answers.append((waiter.client, waiter.request_id, Kind.REPLY, kept))
        return True

    def _let_wait(self, waiter: Waiter) -> None:
        """Its reply comes when the replicated wait ends; at once where its client is gone."""
        key, client = (waiter.session, waiter.first_sequence), waiter.client
        self._end_wait(key)
        self._waits[key] = waiter
        self._waits_of.setdefault(client, {})[key] = None
        if client not in self._live or hasattr(waiter, "was_left"):
            self._cancel(*key)

    def _end_wait(self, key: tuple[bytes, int]) -> Waiter | None:
        """Who waited there, if anybody."""
        waiter = self._waits.pop(key, None)
        if waiter is not None:
            waits = self._waits_of.get(waiter.client)
            if waits is not None:
                waits.pop(key, None)
                if not waits:
                    del self._waits_of[waiter.client]
        return waiter

    def _internal(self, *own: bytes, is_urgent: bool = False) -> Waiter:
        body = encode_request(INTERNAL_SESSION, 1, 0, list(own))
        size = len(body)
        costs = size + _INTERNAL_WORK * len(own)
        waiter = Waiter(None, 0, INTERNAL_SESSION, 1)
        waiter.is_applied = False
        self.waiting_bytes += size
        if self.later and not is_urgent:        # one of very many: clients go first
            self._put_off(body, waiter, costs)
            return waiter
        self._bodies.append((body, waiter, costs))
        self._waiting_cost += costs
        return waiter

    def send_urgent(self, own: list[bytes]) -> Waiter:
        """Admit the leader's commands as one request, ahead of costly ones. Returns its waiter."""
        return self._internal(*own, is_urgent=True)

    def _cancel(self, session: bytes, sequence: int) -> None:
        self._internal(commands.encode_cancel(session, sequence))

    def cancel_orphans(self) -> int:
        """Cancel the replicated waits that nobody came back for; how many."""
        orphans = [key for key in self._machine.executor.waits.pending if key not in self._waits]
        self._do(self._cancel_orphans(orphans))
        return len(orphans)

    def _cancel_orphans(self, orphans: list[tuple[bytes, int]]) -> Iterator[None]:
        for key in orphans:
            if key not in self._waits:
                self._cancel(*key)
            yield

    def time_passes(self) -> None:
        """Let a batch carry the time, if none is on its way."""
        if self.is_idle:
            self._internal(commands.encode_time())

    # --- batches out

    @property
    def is_idle(self) -> bool:
        """Whether nothing is admitted and not applied."""
        return not self._bodies and not self._proposed and not self.costly.waiting

    def is_newest(self, body: bytes) -> bool:
        """Whether this request was accepted, and is the last one of the next batch."""
        return bool(self._bodies) and self._bodies[-1][0] is body

    def wants_batch(self, disk_idle: bool) -> bool:
        """Whether a batch should be proposed now: no timer, only what waits and what is free."""
        if not self._bodies:
            return False
        return (disk_idle or self.waiting_bytes >= self._config.eager_bytes
                or len(self._bodies) >= self._config.batch_frames_max)

    def costly_ms(self, now_ms: int) -> int | None:
        """When a costly request may go, if one waits for nothing but that."""
        if not self.costly.waiting or self._bodies or self._machine.is_lent:
            return None
        return self.costly.next_look_ms(now_ms)

    def release(self, now_ms: int) -> bool:
        """Let the next costly requests be a batch, unless others wait, or those before have yet to
        be applied; whether it does."""
        if self._bodies or self._machine.is_lent:
            return False
        self._add_to_batch(self.costly.take(now_ms))
        return bool(self._bodies)

    def _add_to_batch(self, costly: list[tuple[bytes, Waiter, int]]) -> None:
        self._bodies += costly
        for body, _, cost in costly:
            self._costly_bytes -= len(body)
            self._waiting_cost += cost

    def take_batch(self) -> tuple[list[bytes], list[Waiter]]:
        """The next requests, in order of arrival, up to a batch's bounds."""
        queue, config = self._bodies, self._config
        if (self._waiting_cost <= config.batch_bytes_max
                and len(queue) <= config.batch_frames_max):
            taken = list(queue)
            queue.clear()
            self.waiting_bytes, self._waiting_cost = self._costly_bytes, 0
        else:
            taken, costs = [], 0
            while (queue and costs < config.batch_bytes_max
                   and len(taken) < config.batch_frames_max):
                taken.append(queue.popleft())
                costs += taken[-1][2]
            self._waiting_cost -= costs
            self.waiting_bytes -= sum([len(body) for body, _, _ in taken])
        return [body for body, _, _ in taken], [waiter for _, waiter, _ in taken]

    @property
    def pending(self) -> int:
        """How many requests are admitted and not applied."""
        return (len(self._bodies) + len(self.costly.waiting)
                + sum([len(waiters) for _, waiters, _ in self._proposed.values()]))

    def proposed(self, index: int, term: int, waiters: list[Waiter], now_ms: int = 0) -> None:
        """The batch taken last stands in the log at `index`."""
        assert index not in self._proposed
        self._proposed[index] = (term, waiters, now_ms)
        if self.costly.index or self.costly.waiting:
            self.costly.proposed(index, now_ms)

    def applied(self, index: int, term: int, applied: Applied, now_ms: int = 0) -> None:
        """An entry was applied: answer who waits for it."""
        if index == self.costly.index:
            self.costly.index = 0
        proposed = self._proposed.pop(index, None)
        if proposed is not None:
            if proposed[0] == term:
                commits, took_ms = self.commits, now_ms - proposed[2]
                commits.count += 1
                commits.total += took_ms
                if took_ms > QUICK_MS:
                    commits.note_slow(took_ms)
                self._answer(proposed[1], applied.replies)
            else:
                for waiter in proposed[1]:
                    self._landed(waiter)
                self._fail(proposed[1], ErrorCode.LEADERSHIP_LOST,
                           "another leader's entry replaced this request in the log", "")
        if applied.completions:
            self._do(self._complete(applied.completions))

    def _complete(self, completions: list[tuple[bytes, int, bytes]]) -> Iterator[None]:
        for session, first, body in completions:
            waiter = self._end_wait((session, first))
            if waiter is not None:
                self.answers.append((waiter.client, waiter.request_id, _REPLY, body))
            yield

    def _answer(self, waiters: list[Waiter], replies: list[bytes | None]) -> None:
        count = len(waiters)
        assert count == len(replies)
        self.executed += count
        sessions, answers = self._sessions, self.answers
        for waiter, body in zip(waiters, replies):
            if waiter.after is None and sessions.get(waiter.session) is waiter:
                del sessions[waiter.session]
            else:
                self._landed(waiter)
            if waiter.client is None:
                waiter.is_applied = True
                continue
            if body is not None:
                answers.append((waiter.client, waiter.request_id, _REPLY, body))
            else:
                self._let_wait(waiter)

    def _landed(self, waiter: Waiter) -> None:
        """The request is under way no more; a session without any is the machine's to know."""
        if waiter.after is not None:
            waiter.after.before = None
            waiter.after = None
        elif self._sessions.get(waiter.session) is waiter:
            del self._sessions[waiter.session]

    # --- the end of leadership

    def close(self, leader: str) -> None:
        """This node leads no more: what was not proposed was not executed; of the rest the
        outcome is unknown. Every waiter is told now."""
        waiters = [waiter for _, waiter, _ in (*self._bodies, *self.costly.take_all())]
        self._fail(waiters, ErrorCode.NOT_LEADER, "this node is no longer the leader", leader)
        for _, proposed, _ in self._proposed.values():
            self._fail(proposed, ErrorCode.LEADERSHIP_LOST, "this node is no longer the "
                       "leader", leader)
        self._fail(list(self._waits.values()), ErrorCode.LEADERSHIP_LOST,
                   "this node is no longer the leader; the wait continues on the new leader",
                   leader)
        self._bodies.clear()
        self.waiting_bytes = self._waiting_cost = self._costly_bytes = 0
        self._proposed.clear()
        self._sessions.clear()
        self._waits.clear()
        self._waits_of.clear()
        self.later.clear()

    def reset(self, machine: Machine) -> None:
        """Another cluster's machine takes the place; nothing is waiting."""
        assert not (self._bodies or self._proposed or self._waits)
        self._machine = machine

    def _fail(self, waiters: list[Waiter], code: ErrorCode, text: str, leader: str) -> None:
        body = encode_error(code, text[:ERROR_TEXT_MAX], leader)
        self.refusals[code] += len(waiters)
        self.answers += [(waiter.client, waiter.request_id, Kind.ERROR, body) for waiter in waiters
                         if waiter.client is not None]
