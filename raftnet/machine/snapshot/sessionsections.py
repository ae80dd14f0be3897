"""The sections of a snapshot about clients: waiting requests, sessions, digests, closed sessions.

A session stores the replies to its recent requests, for retries. A request is identified by its
session and its first sequence number, and the list `firsts` has that number for each reply. A
*wait* is a request that waits for a message, so it has no reply yet. Waits are numbered in the
order of their arrival.

A snapshot is a sequence of *pieces*, each with some *items* of one section. A loader's `item`
method reads one item from a piece, and `end` is called after the last one. Both raise
MalformedError if the data is invalid. sections.py states the rules for all sections.
"""

import struct
from collections.abc import Iterator
from itertools import islice

from raftnet.errors import MalformedError
from raftnet.machine.clients import keptleases
from raftnet.machine.clients.closedsessions import ROW
from raftnet.machine.clients.sessions import Session
from raftnet.machine.contents.waits import Wait
from raftnet.machine.machinestate import SPARING_SINCE, MachineState
from raftnet.machine.snapshot.queuesections import check_may_hold_back
from raftnet.machine.snapshot.sectionitems import (
    ascending,
    columns,
    name_item,
    take,
    take_column,
    take_name,
)
from raftnet.wire.digests import DIGEST_MIN, LATE
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION

_WAIT = struct.Struct(">16sQQQI")  # session, sequence, deadline, number, count; the queue follows
_SESSION = struct.Struct(">16sQQ")  # id, last sequence, used_ms; a column of replies follows
_DIGEST = struct.Struct(">16sQ")  # a session's id, and the digest of its first request


# --- waiting requests, in the order of their arrival


def wait_items(machine: MachineState) -> Iterator[bytes]:
    """Yield one item for each request that waits for a message."""
    for wait in machine.executor.waits.pending.values():
        head = _WAIT.pack(
            wait.session, wait.first_sequence, wait.deadline_ms, wait.number, wait.count
        )
        yield head + name_item(wait.queue)


class WaitLoader:
    """Loads the items of `wait_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._machine = machine
        self._queues = machine.executor.queues
        self._waits = machine.executor.waits
        self._previous_number = 0

    def item(self, piece: bytes, offset: int, _starts_piece: bool) -> int:
        """Load one waiting request, and return the offset after it."""
        session, first_sequence, deadline_ms, number, wanted_messages = take(_WAIT, piece, offset)
        name, offset = take_name(piece, offset + _WAIT.size)
        # The numbers must rise, and a wait must ask for a message. Both share one error text.
        if not self._previous_number < number < self._waits.next_number or not wanted_messages:
            raise MalformedError("invalid snapshot: waiting requests are out of order")
        if (session, first_sequence) in self._waits.pending:
            raise MalformedError("invalid snapshot: a waiting request appears twice")
        queue = self._queues.make(name)
        # A queue has both ready messages and waiters only if a pause or another delivery limit
        # holds the messages back. This raises if the snapshot's format predates such limits.
        if queue.messages:
            check_may_hold_back(self._machine)
        self._previous_number = number
        wait = Wait(session, first_sequence, deadline_ms, number, name, wanted_messages)
        self._waits.restore(wait)
        queue.add_waiter(wait)
        return offset

    def end(self) -> None:
        """Set the timer of each queue whose waiters are held back by its rate limit. SessionLoader
        checks that each wait has a session."""
        for name in {wait.queue for wait in self._waits.pending.values()}:
            self._machine.executor.limits.note(name, self._queues.by_name[name])


# --- sessions, in the order of Sessions.in_order; a waiting request has an empty reply


def session_items(machine: MachineState) -> Iterator[bytes]:
    """Yield each session with its stored replies. A large session takes several items."""
    for session_id, session in machine.sessions.in_order():
        replies = [reply or b"" for reply in session.replies]  # a wait gets an empty reply
        last_sequence = session.last
        head = _SESSION.pack(session_id, last_sequence, session.used_ms)
        # Split the replies into items that each fit into a piece, and each start with the head.
        yield from columns(head, session.firsts, replies)


class SessionLoader:
    """Loads the items of `session_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._machine = machine
        self._sessions = machine.sessions
        self._loaded_waits = machine.executor.waits.pending  # from the earlier section of waits
        self._snapshot_ms = machine.time_ms
        # (id, last sequence number, time of last use) of the last item. An item with the same head
        # continues that session.
        self._head: tuple[bytes, int, int] | None = None
        self._session: Session | None = None  # being loaded, and not yet added to the machine
        self._reply_bytes = 0  # the total size of that session's replies
        # The sort key of the previous session: (False, time of last use, b""), or (True, 0, id) if
        # it has waits.
        self._previous_order = (False, 0, b"")
        self._waits_in_sessions = 0  # how many of the loaded waits the sessions have claimed
        # Each lease has a *delivery number*. This is the highest one in any stored reply.
        self._highest_delivery = 0

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load a session with some of its replies, and return the offset after the item.

        `first` is true if the item starts its piece. Only such an item may continue the previous
        session with more replies.
        """
        head = take(_SESSION, piece, offset)
        session_id, last_sequence, last_used_ms = head
        # Each reply comes with the first sequence number of its request.
        request_numbers, stored_replies, offset = take_column(piece, offset + _SESSION.size)
        replies: list[bytes | None] = [*stored_replies]
        if head != self._head:  # a new session
            self._finish_session()
            self._head = head
            self._session = Session(last_used_ms)
            self._session.last = last_sequence
            self._reply_bytes = 0
        elif not (first and request_numbers):  # a continuation must start a piece, and have replies
            raise MalformedError("invalid snapshot: a session appears twice")
        session = self._session
        assert session is not None
        if request_numbers:
            previous_number = session.firsts[-1] if session.firsts else 0
            if (
                not ascending(request_numbers)
                or request_numbers[0] <= previous_number
                or request_numbers[-1] > session.last
            ):
                raise MalformedError("invalid snapshot: stored replies are out of order")
        self._reply_bytes += sum(map(len, stored_replies))
        if not all(replies):  # an empty reply stands for a wait
            self._mark_waiting(session_id, session, request_numbers, replies)
        for reply in stored_replies:
            is_short_form = keptleases.is_kept(reply)  # lease numbers replace its messages
            if is_short_form:
                self._check_leases(reply)
        session.firsts.extend(request_numbers)
        session.replies += replies
        return offset

    def _mark_waiting(
        self,
        session_id: bytes,
        session: Session,
        firsts: tuple[int, ...],
        replies: list[bytes | None],
    ) -> None:
        """Replace each empty reply by None, which marks a waiting request, and count those."""
        for index, reply in enumerate(replies):
            if not reply:
                # The section of waits names the queue of each wait, and must have listed this one.
                if (session_id, firsts[index]) not in self._loaded_waits:
                    raise MalformedError("invalid snapshot: a waiting request has no queue")
                replies[index] = None
                session.waiting += 1

    def _check_leases(self, reply: bytes) -> None:
        """Check a reply in the short form, which has the *delivery numbers* of its leases in place
        of the messages. Record the highest of those numbers."""
        if self._machine.state_version < SPARING_SINCE:  # the version that added the short form
            raise MalformedError("invalid snapshot: a stored reply needs a newer state version")
        # One command can lease as many messages as it can dequeue.
        leases_per_command_max = self._machine.executor.config.dequeue_count_max
        highest = keptleases.highest_delivery(reply, leases_per_command_max)
        self._highest_delivery = max(self._highest_delivery, highest)

    def end(self) -> None:
        """Add the last session. Check that replies refer only to past deliveries, and that each
        waiting request belongs to a session."""
        self._finish_session()
        if self._highest_delivery >= self._machine.executor.leases.next_delivery:
            raise MalformedError("invalid snapshot: a stored reply refers to a future delivery")
        if self._waits_in_sessions != len(self._loaded_waits):
            raise MalformedError("invalid snapshot: a waiting request has no session")

    def _finish_session(self) -> None:
        """Check the session that is being loaded, if there is one, and add it to the machine."""
        if self._session is None or self._head is None:
            return
        session_id, last_sequence, used_ms = self._head
        session = self._session
        # Sessions are sorted by their last use. Those with waiting requests follow, sorted by id
        # (Sessions.in_order).
        if session.waiting:
            order = (True, 0, session_id)
        else:
            order = (False, used_ms, b"")
        if (
            session_id in self._sessions.by_id
            or order < self._previous_order
            or not last_sequence
            or used_ms > self._snapshot_ms
            or session_id in (NO_SESSION, INTERNAL_SESSION)
        ):
            raise MalformedError("invalid snapshot: sessions are out of order")
        self._previous_order = order
        self._waits_in_sessions += session.waiting
        self._sessions.restore(session_id, session, self._reply_bytes)


# --- digests, in the order of their sessions' ids


def digest_items(machine: MachineState) -> Iterator[bytes]:
    """Yield one item for each session whose first request had a digest."""
    yield from sorted(
        _DIGEST.pack(session_id, session.digest)
        for session_id, session in machine.sessions.by_id.items()
        if session.digest
    )


class DigestLoader:
    """Loads the items of `digest_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._sessions = machine.sessions
        self._previous_id = b""
        self._digests: dict[bytes, int] = {}  # by session id

    def item(self, piece: bytes, offset: int, _starts_piece: bool) -> int:
        """Load one digest, and return the offset after it."""
        session_id, digest = take(_DIGEST, piece, offset)
        if session_id <= self._previous_id:
            raise MalformedError("invalid snapshot: digests are out of order")
        if digest < DIGEST_MIN or digest & LATE:
            raise MalformedError("invalid snapshot: invalid digest")
        self._previous_id = session_id
        self._digests[session_id] = digest
        return offset + _DIGEST.size

    def end(self) -> None:
        """Give each session its digest. The last session is added only by SessionLoader's `end`."""
        for session_id, digest in self._digests.items():
            if session_id not in self._sessions.by_id:
                raise MalformedError("invalid snapshot: a digest has no session")
            self._sessions.by_id[session_id].digest = digest


# --- closed sessions: in the order in which they were closed


def closed_items(machine: MachineState) -> Iterator[bytes]:
    """Return the rows of all closed sessions, including those that were reopened since."""
    return machine.sessions.closed.rows()


class ClosedLoader:
    """Loads the items of `closed_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._sessions = machine.sessions
        self._snapshot_ms = machine.time_ms
        self._previous_closed_ms = 0  # when the previous session was closed

    def item(self, piece: bytes, offset: int, _starts_piece: bool) -> int:
        """Load one closed session, and return the offset after it."""
        session_id, last_sequence, closed_ms = take(ROW, piece, offset)
        closed = self._sessions.closed
        if (
            not self._previous_closed_ms <= closed_ms <= self._snapshot_ms
            or closed.last(session_id)  # an earlier row has a last sequence number for this id
            or session_id in (NO_SESSION, INTERNAL_SESSION)
        ):
            raise MalformedError("invalid snapshot: closed sessions are out of order")
        # A reopened session keeps its row, with 0 as the last sequence number. Any other row must
        # not belong to an open session.
        if last_sequence and session_id in self._sessions.by_id:
            raise MalformedError("invalid snapshot: a session is both open and closed")
        self._previous_closed_ms = closed_ms
        closed.add(session_id, last_sequence, closed_ms)
        return offset + ROW.size

    def end(self) -> None:
        """Check that the last of the open sessions is not also closed.

        `item` checks all other sessions. It misses this one, because SessionLoader adds its last
        session to the machine only in its `end`, which runs after all items are loaded.
        """
        for session_id in islice(reversed(self._sessions.by_id), 1):
            if self._sessions.closed.last(session_id):
                raise MalformedError("invalid snapshot: a session is both open and closed")
