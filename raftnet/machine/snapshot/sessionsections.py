"""The sections of a snapshot about clients: waiting requests, sessions and closed sessions.

A session stores the replies to its recent requests, for retries. A request is identified by its
session and its first sequence number, and the list `firsts` has that number for each reply. A
*wait* is a request that waits for a message, so it has no reply yet. Waits are numbered in the
order of their arrival.

A snapshot is a sequence of *pieces*, each with some *items* of one section. A loader's `item`
method reads one item from a piece, and `end` is called after the last one. Both raise
MalformedError if the data is invalid.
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
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION

_WAIT = struct.Struct(">16sQQQI")  # session, sequence, deadline, number, count; the queue follows
_SESSION = struct.Struct(">16sQQ")  # id, last sequence, used_ms; a column of replies follows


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

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """Load one waiting request, and return the offset after it."""
        session, first_sequence, deadline_ms, number, count = take(_WAIT, piece, offset)
        name, offset = take_name(piece, offset + _WAIT.size)
        if not self._previous_number < number < self._waits.next_number or not count:
            raise MalformedError("invalid snapshot: waiting requests are out of order")
        if (session, first_sequence) in self._waits.pending:
            raise MalformedError("invalid snapshot: a waiting request appears twice")
        queue = self._queues.make(name)
        # Only delivery limits let a queue have both ready messages and waiters, so check that this
        # state version has them.
        if queue.messages:
            check_may_hold_back(self._machine)
        self._previous_number = number
        wait = Wait(session, first_sequence, deadline_ms, number, name, count)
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
        yield from columns(
            _SESSION.pack(session_id, session.last, session.used_ms), session.firsts, replies
        )


class SessionLoader:
    """Loads the items of `session_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._machine = machine
        self._sessions = machine.sessions
        self._pending = machine.executor.waits.pending
        self._time_ms = machine.time_ms
        self._head: tuple[bytes, int, int] | None = None  # the _SESSION fields of the last item
        self._session: Session | None = None  # being loaded, and not yet added to the machine
        self._reply_bytes = 0  # the total size of that session's replies
        self._previous_order = (False, 0, b"")  # the sort key of the previous session
        self._waiting = 0  # the number of waiting requests in all sessions so far
        self._highest_delivery = 0  # the highest delivery number that any reply refers to

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Load a session with some of its replies, and return the offset after the item.

        The first item of a piece (`first`) may continue the previous session with more replies.
        """
        head = take(_SESSION, piece, offset)
        session_id, last_sequence, used_ms = head
        firsts, stored_replies, offset = take_column(piece, offset + _SESSION.size)
        replies: list[bytes | None] = [*stored_replies]
        if head != self._head:  # a new session
            self._finish_session()
            self._head = head
            self._session = Session(used_ms)
            self._session.last = last_sequence
            self._reply_bytes = 0
        elif not (first and firsts):  # a continuation must start a piece, and have replies
            raise MalformedError("invalid snapshot: a session appears twice")
        session = self._session
        assert session is not None
        if firsts:
            previous_first = session.firsts[-1] if session.firsts else 0
            if not ascending(firsts) or firsts[0] <= previous_first or firsts[-1] > session.last:
                raise MalformedError("invalid snapshot: stored replies are out of order")
        self._reply_bytes += sum(map(len, stored_replies))
        if not all(replies):  # an empty reply stands for a wait
            self._mark_waiting(session_id, session, firsts, replies)
        for reply in stored_replies:
            if keptleases.is_kept(reply):  # it refers to leases instead of containing messages
                self._check_leases(reply)
        session.firsts.extend(firsts)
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
                if (session_id, firsts[index]) not in self._pending:
                    raise MalformedError("invalid snapshot: a waiting request has no queue")
                replies[index] = None
                session.waiting += 1

    def _check_leases(self, reply: bytes) -> None:
        """Check a reply that refers to leases, and record its highest delivery number."""
        if self._machine.state_version < SPARING_SINCE:  # such replies did not exist before
            raise MalformedError("invalid snapshot: a stored reply needs a newer state version")
        self._highest_delivery = max(
            self._highest_delivery,
            keptleases.highest_delivery(reply, self._machine.executor.config.dequeue_count_max),
        )

    def end(self) -> None:
        """Add the last session. Check that replies refer only to past deliveries, and that each
        waiting request belongs to a session."""
        self._finish_session()
        if self._highest_delivery >= self._machine.executor.leases.next_delivery:
            raise MalformedError("invalid snapshot: a stored reply refers to a future delivery")
        if self._waiting != len(self._pending):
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
            or used_ms > self._time_ms
            or session_id in (NO_SESSION, INTERNAL_SESSION)
        ):
            raise MalformedError("invalid snapshot: sessions are out of order")
        self._previous_order = order
        self._waiting += session.waiting
        self._sessions.restore(session_id, session, self._reply_bytes)


# --- closed sessions: in the order in which they were closed


def closed_items(machine: MachineState) -> Iterator[bytes]:
    """Return the rows of all closed sessions, including those that were reopened since."""
    return machine.sessions.closed.rows()


class ClosedLoader:
    """Loads the items of `closed_items`."""

    def __init__(self, machine: MachineState) -> None:
        self._sessions = machine.sessions
        self._time_ms = machine.time_ms
        self._previous_closed_ms = 0  # when the previous session was closed

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """Load one closed session, and return the offset after it."""
        session_id, last_sequence, closed_ms = take(ROW, piece, offset)
        closed = self._sessions.closed
        if (
            not self._previous_closed_ms <= closed_ms <= self._time_ms
            or closed.last(session_id)  # it is already among the closed sessions
            or session_id in (NO_SESSION, INTERNAL_SESSION)
        ):
            raise MalformedError("invalid snapshot: closed sessions are out of order")
        # The row of a session that was reopened has 0 as its last sequence number.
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
