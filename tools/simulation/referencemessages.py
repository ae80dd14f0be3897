"""The reference model of the commands that cancel, promote and list single messages, and that list
waiters. It shares no code with raftnet/machine, and finds a message by scanning its queue."""

from dataclasses import replace
from typing import NamedTuple

from raftnet.wire import commands, listings, messagecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.listings import DELAYED, START, Counts, Position, Query, State, Waiter
from raftnet.wire.messagecommands import IdOutcome
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Reason
from tools.simulation.referencequeues import Lease, Message, ReferenceQueues
from tools.simulation.referencerequest import (
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    over_limit,
)

_READY_PER_MOVE = 10_000  # so many ready messages cost a command as much as one more id
_LIMIT_TEXT = b"limit: 1 to shown_count_max"
_REASON_WORDS: dict[int, bytes] = {
    Reason.LEASE_EXPIRED: b"lease expired",
    Reason.TTL_EXPIRED: b"ttl expired",
    Reason.OVERFLOW: b"overflow",
}
_NOT_DELAYED = {
    State.READY: IdOutcome.READY,
    State.LEASED: IdOutcome.LEASED,
    State.BEHIND: IdOutcome.BEHIND,
}


class Located(NamedTuple):
    """A message and its state."""

    state: State
    message: Message
    due_ms: int = 0  # the end of its delay or its lease
    lease: Lease | None = None

    @property
    def position(self) -> Position:
        """The cursor of a page that ends with this message."""
        message = self.message
        if self.state == State.BEHIND:
            return Position(self.state, 0, message.rank, message.group)
        if self.state == State.READY:
            return Position(self.state, message.priority, message.place)
        return Position(
            self.state, self.lease.delivery if self.lease else self.due_ms, message.place
        )


class ReferenceMessages(ReferenceQueues):
    """CANCEL_MESSAGES, PROMOTE, PROMOTE_WITH, LIST_MESSAGES and WAITERS."""

    def located(self, name: bytes) -> list[Located]:
        """Return all messages of a queue, in the order of a listing."""
        queue = self.queue(name)
        found = [Located(State.READY, message) for message in queue.ready]
        found += [
            Located(State.RETRYING if message.retrying else State.SCHEDULED, message, due_ms)
            for due_ms, message in queue.delayed
        ]
        found += [
            Located(State.LEASED, lease.message, lease.deadline_ms, lease)
            for lease in self.leased(name)
        ]
        found += [Located(State.BEHIND, message) for message in queue.behind]
        return sorted(found, key=lambda one: _order(one.position))

    # --- cancel and promote

    def prepare_ids(self, command: bytes) -> Prepared:
        """Prepare a CANCEL_MESSAGES, PROMOTE or PROMOTE_WITH."""
        name, ids = messagecommands.decode_ids(command)
        delay = messagecommands.NO_DELAY
        if command[0] == Operation.PROMOTE_WITH:
            _, _, delay = messagecommands.decode_promote_with(command)
        if len(ids) > self.config.ids_per_command_max:
            return over_limit(b"ids_per_command_max")
        if delay.delay_ms > self.config.delay_ms_max:
            return over_limit(b"delay_ms_max")

        def change(found: Located) -> IdOutcome:
            if command[0] == Operation.CANCEL_MESSAGES:
                return self._cancel(name, found)
            return self._promote(name, found, delay)

        def perform() -> Result:
            if len(ids) > self.moves:
                return REPLY_FULL
            self.moves = max(
                0, self.moves - len(ids) - len(self.queue(name).ready) // _READY_PER_MOVE
            )
            outcomes: dict[int, IdOutcome] = {}
            for number in ids:
                if number not in outcomes:
                    found = [one for one in self.located(name) if one.message.id == number]
                    outcomes[number] = change(found[0]) if found else IdOutcome.UNKNOWN
            aborts = self.in_list and set(outcomes.values()) != {IdOutcome.DONE}
            return (
                int(Status.WRONG_STATE) if aborts else OK,
                queueresults.encode_outcomes_result([outcomes[number] for number in ids]),
            )

        return OK, perform

    def _cancel(self, name: bytes, found: Located) -> IdOutcome:
        if found.state == State.LEASED:
            return IdOutcome.LEASED
        queue, message = self.make(name), found.message
        queue.ready = [other for other in queue.ready if other is not message]
        queue.behind = [other for other in queue.behind if other is not message]
        queue.delayed = [other for other in queue.delayed if other[1] is not message]
        self.gone[message.id] = "cancelled"
        self.fail(name, message, b"", reason=b"cancelled")  # whatever its history says
        return IdOutcome.DONE

    def _promote(self, name: bytes, found: Located, delay: messagecommands.NewDelay) -> IdOutcome:
        if found.state in _NOT_DELAYED:
            return _NOT_DELAYED[found.state]
        message = found.message
        left_ms = delay.delay_ms
        if delay.since_enqueue and message.sent_ms:
            left_ms -= self.now_ms - message.sent_ms
        if left_ms > 0:
            self._postpone(name, found, self.now_ms + left_ms)
            return IdOutcome.DONE
        if found.state == State.SCHEDULED and message.expires_ms and found.due_ms > self.now_ms:
            ttl_ms = message.expires_ms - found.due_ms  # it begins when the delay ends
            message = replace(message, expires_ms=self.now_ms + ttl_ms)
        self.end_delay(name, message)
        return IdOutcome.DONE

    def _postpone(self, name: bytes, found: Located, due_ms: int) -> None:
        queue, message = self.make(name), found.message
        queue.delayed = [other for other in queue.delayed if other[1] is not message]
        if found.state == State.SCHEDULED and message.expires_ms:
            message = replace(message, expires_ms=message.expires_ms + due_ms - found.due_ms)
        queue.delayed.append((min(due_ms, message.expires_ms or due_ms), message))

    # --- listings

    def prepare_waiters(self, command: bytes) -> Prepared:
        """Prepare a WAITERS."""
        name, limit = commands.decode_peek(command)
        if not 1 <= limit <= self.config.shown_count_max:
            return over_limit(_LIMIT_TEXT)

        def perform() -> Result:
            if not self.begin_listing():
                return REPLY_FULL
            waiters = [Waiter(one.consumer, one.count, one.lease_ms) for one in self.waiting(name)]
            return self._listing(listings.encode_waiters_result(len(waiters), waiters[:limit]))

        return OK, perform

    def prepare_list_messages(self, command: bytes) -> Prepared:
        """Prepare a LIST_MESSAGES."""
        query = listings.decode_list_messages(command)
        if query.states > 31 and self.state_version < 5:
            return int(Status.MALFORMED), b""
        if not 1 <= query.limit <= self.config.shown_count_max:
            return over_limit(_LIMIT_TEXT)
        return OK, lambda: self._page(query) if self.begin_listing() else REPLY_FULL

    def _page(self, query: Query) -> Result:
        """Examine messages until the page is full, or the work or the reply's room is used up."""
        everything = self.located(query.queue)
        candidates = _candidates(everything, query)
        rows: list[bytes] = []
        examined: list[Located] = []
        waiting = [one for one in everything if one.state == State.RETRYING and one.message.waiting]
        count = len(waiting) if query.states > 31 else None
        head_bytes = listings.PAGE_BYTES_MAX + (0 if count is None else 8)
        for one in candidates:
            if len(rows) == query.limit or sum(map(_work, examined)) >= self.config.page_work_max:
                break
            state = State.WAITING if count and one in waiting else one.state
            if state & query.states and _matches(one.message, query.find):
                row = _encode_row(one._replace(state=state), query)
                if head_bytes + sum(map(len, [*rows, row])) > self.room:
                    break
                rows.append(row)
            examined.append(one)
        if candidates and not examined:
            return self.no_room()
        following = START if len(examined) == len(candidates) else examined[-1].position
        counts = Counts(
            *(
                sum(one.state == state for one in everything)
                for state in State
                if state != State.WAITING
            )
        )
        return self._listing(listings.encode_page(self.now_ms, counts, following, rows, count))

    def _listing(self, payload: bytes) -> Result:
        return (OK, payload) if self.spend(len(payload)) else self.no_room()


def _order(position: Position) -> tuple:
    """Return the sort key of a position. Scheduled and retrying messages share one section."""
    state, number, place, group = position
    if state == State.READY:
        return 1, -number, place
    if state & DELAYED:
        return 2, number, place
    if state == State.LEASED:
        return 3, number
    return (4, group, place) if state == State.BEHIND else (0,)


def _candidates(everything: list[Located], query: Query) -> list[Located]:
    """Return the messages that this page and the following ones must examine."""
    if query.id:
        return [one for one in everything if one.message.id == query.id]
    states = query.states | DELAYED if query.states & (DELAYED | State.WAITING) else query.states
    return [
        one
        for one in everything
        if one.state & states and _order(one.position) > _order(query.after)
    ]


def _work(one: Located) -> int:
    return 1 + len(one.message.history) + len(one.message.body) // 1_024


def _matches(message: Message, text: bytes) -> bool:
    reasons = [event.text or _REASON_WORDS.get(event.reason, b"") for event in message.history]
    return any(text.lower() in other.lower() for other in (message.body, *reasons))


def _encode_row(one: Located, query: Query) -> bytes:
    m, lease = one.message, one.lease
    history = m.history[max(0, len(m.history) - query.events_max) :]
    return listings.encode_row(
        (
            m.id,
            m.priority,
            m.deliveries,
            m.expires_ms,
            m.origin,
            history,
            m.body[: query.body_bytes_max],
        ),
        (
            m.sent_ms,
            one.state,
            one.position.place,
            len(m.body),
            one.due_ms,
            *((lease.delivery, lease.taken_ms) if lease else (0, 0)),
        ),
        lease.consumer if lease else b"",
        m.tags,
    )
