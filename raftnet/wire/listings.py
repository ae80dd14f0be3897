"""The commands that list a queue's messages and waiting consumers (protocol.md, Listing messages).

As in commands.py, an encoder returns a command with its length and a decoder takes it without.
Decoders raise MalformedError.

    LIST_MESSAGES   name, u8 states, u64 id, text find, position after, u32 body_bytes_max,
                    u8 events_max, u32 limit
    WAITERS         name, u32 limit

A position is u8 state, u64 number, u64 place, text group.
"""

import struct
from enum import IntEnum
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields, queueresults
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import InspectedWith


class State(IntEnum):
    """The state of a message, and its bit in `Query.states`. Part of the protocol."""

    READY = 1
    SCHEDULED = 2  # delayed, and never delivered
    RETRYING = 4  # delayed after a delivery
    LEASED = 8
    BEHIND = 16
    WAITING = 32  # released with a delay; RETRYING in a cursor


WAITING_SINCE = 5  # the state version that accepts `Query.states` above ALL_STATES
ALL_STATES = 31  # up to this value of `Query.states`, waiting messages are RETRYING
TELL_WAITING = 64  # a bit in `Query.states` that selects nothing, but exceeds ALL_STATES
DELAYED = State.SCHEDULED | State.RETRYING
WHOLE_BODY, ALL_EVENTS = 0xFFFF_FFFF, 0xFF
_STATE_NAMES = {
    State.READY: "ready",
    State.SCHEDULED: "delayed",
    State.RETRYING: "delayed",
    State.LEASED: "leased",
    State.BEHIND: "behind",
    State.WAITING: "delayed",
}
_U32, _U64 = struct.Struct(">I"), struct.Struct(">Q")
_SELECTION = struct.Struct(">BQ")  # states, id
_POSITION = struct.Struct(">BQQ")
_SIZES = struct.Struct(">IBI")  # body_bytes_max, events_max, limit
_HEAD = struct.Struct(">6Q")  # replicated time, and Counts
_ROW = struct.Struct(">QBQIQQQ")  # sent, state, place, size, due, delivery, taken
_WAITERS = struct.Struct(">QI")
_WAITER = struct.Struct(">IQ")  # count, lease_ms
PAGE_BYTES_MAX = _HEAD.size + _POSITION.size + 1 + fields.TEXT_BYTES_MAX + _U32.size  # no rows


class Position(NamedTuple):
    """A point in the order of a listing. It stays valid when its message is gone."""

    state: int = 0  # a State; 0: the start of a command, or the end in a result
    number: int = 0  # the priority if ready, the due time if delayed, the delivery if leased
    place: int = 0
    group: bytes = b""  # only if behind


START = Position()


class Query(NamedTuple):
    """The arguments of a LIST_MESSAGES."""

    queue: bytes
    states: int = ALL_STATES
    id: int = 0  # only the message with this id; 0: any
    find: bytes = b""  # in the body or a failure reason, ignoring ASCII case
    after: Position = START
    body_bytes_max: int = WHOLE_BODY  # longer bodies are cut
    events_max: int = ALL_EVENTS  # only the newest events of each history
    limit: int = 10


class Counts(NamedTuple):
    """The number of a queue's messages in each state."""

    ready: int = 0
    scheduled: int = 0
    retrying: int = 0
    leased: int = 0
    behind: int = 0

    def __bool__(self) -> bool:
        return any(self)

    def of(self, states: int) -> int:
        """Return the number of messages in these states."""
        return sum(count for state, count in zip(State, self, strict=False) if state & states)


class Listed(InspectedWith):
    """An Inspected message with its state. Times are in ms of replicated time.

    state       "ready", "delayed", "leased" or "behind"
    retrying    whether it is delayed after a failed delivery
    waiting     whether it was released with a delay; before state version 5 it is `retrying`
    due_ms      when its delay or its lease ends; otherwise 0
    size        the length of the whole body, of which `message` may be only the start
    delivery, taken_ms, consumer        its lease; otherwise 0, 0 and b""
    """

    state: str
    retrying: bool
    waiting: bool = False
    due_ms: int
    size: int
    delivery: int
    taken_ms: int
    consumer: bytes
    position: Position


class Page(NamedTuple):
    """The result of a LIST_MESSAGES."""

    now_ms: int
    counts: Counts
    following: Position  # the `after` of the next page; START if there is none
    messages: list[Listed]
    waiting: int = 0  # so many of `counts.retrying` are waiting, if the query asked for that


class Waiter(NamedTuple):
    """A dequeue or lease that waits for messages."""

    consumer: bytes  # empty for a dequeue
    wanted: int  # the maximum number of messages
    lease_ms: int  # 0 for a dequeue


def encode_list_messages(query: Query) -> bytes:
    """Return a LIST_MESSAGES."""
    return fields.encode_command(
        Operation.LIST_MESSAGES,
        fields.encode_name(query.queue),
        _SELECTION.pack(query.states, query.id),
        fields.encode_text(query.find),
        _encode_position(query.after),
        _SIZES.pack(query.body_bytes_max, query.events_max, query.limit),
    )


def decode_list_messages(command: bytes) -> Query:
    """Return the arguments of a LIST_MESSAGES."""
    queue, offset = fields.take_name(command)
    (states, message_id), offset = fields.take(_SELECTION, command, offset)
    if not 1 <= states & ~TELL_WAITING <= sum(State):
        raise MalformedError(f"{states} is not a set of message states")
    find, offset = fields.take_text(command, offset)
    after, offset = _take_position(command, offset)
    return Query(queue, states, message_id, find, after, *fields.take_rest(_SIZES, command, offset))


def _encode_position(position: Position) -> bytes:
    return _POSITION.pack(*position[:3]) + fields.encode_text(position.group)


def _take_position(data: bytes, offset: int) -> tuple[Position, int]:
    (state, number, place), offset = fields.take(_POSITION, data, offset)
    if state and state not in _STATE_NAMES or state == State.WAITING:
        raise MalformedError(f"{state} is not the state of a message")
    group, offset = fields.take_text(data, offset)
    return Position(state, number, place, group), offset


def position_of(
    state: int, priority: int, due_ms: int, delivery: int, place: int, group: bytes
) -> Position:
    """Return the position of a message with these values."""
    if state == State.BEHIND:
        return Position(state, 0, place, group)
    number = priority if state == State.READY else delivery if state == State.LEASED else due_ms
    return Position(State.RETRYING if state == State.WAITING else state, number, place)


def encode_row(inspected: tuple, numbers: tuple[int, ...], consumer: bytes, tags: bytes) -> bytes:
    """Return one message of a page: the fields of Inspected, and the numbers of _ROW."""
    return fields.encode_counted(
        b"".join(
            (
                queueresults.encode_inspected(*inspected),
                _ROW.pack(*numbers),
                fields.encode_text(consumer),
                tags or _NO_TAGS,
            )
        )
    )


_NO_TAGS = fields.encode_text(b"") + _U64.pack(0)


def encode_page(
    now_ms: int, counts: Counts, following: Position, rows: list[bytes], waiting: int | None = None
) -> bytes:
    """Return the result of a LIST_MESSAGES."""
    return b"".join(
        (
            _HEAD.pack(now_ms, *counts),
            _encode_position(following),
            _U32.pack(len(rows)),
            *rows,
            b"" if waiting is None else _U64.pack(waiting),
        )
    )


def with_time(page: bytes, now_ms: int) -> bytes:
    """Return the page with this replicated time, if it is later than the page's own."""
    return max(page[: _U64.size], _U64.pack(now_ms)) + page[_U64.size :]


def decode_page(payload: bytes) -> Page:
    """Return the result of a LIST_MESSAGES."""
    (now_ms, *counts), offset = fields.take(_HEAD, payload, 0)
    following, offset = _take_position(payload, offset)
    (count,), offset = fields.take(_U32, payload, offset)
    messages = []
    for _ in range(count):
        row, offset = fields.take_counted(payload, offset)
        messages.append(_decode_row(row))
    (waiting,) = fields.take_rest(_U64, payload, offset) if offset < len(payload) else (0,)
    return Page(now_ms, Counts(*counts), following, messages, waiting)


def _decode_row(row: bytes) -> Listed:
    """Ignore any further fields, which later versions may add."""
    inspected, offset = queueresults.take_inspected(row, 0)
    found = Listed(*inspected)
    numbers, offset = fields.take(_ROW, row, offset)
    found.sent_ms, state, place, found.size, found.due_ms, found.delivery, found.taken_ms = numbers
    found.consumer, offset = fields.take_text(row, offset)
    found.group, found.keep_ms = queueresults.take_tags(row, offset)
    if state not in _STATE_NAMES:
        raise MalformedError(f"{state} is not the state of a message")
    found.state, found.retrying = _STATE_NAMES[state], state == State.RETRYING
    found.waiting = state == State.WAITING
    found.position = position_of(
        state, found.priority, found.due_ms, found.delivery, place, found.group
    )
    return found


def encode_waiters(queue: bytes, limit: int) -> bytes:
    """Return a WAITERS. Its arguments are decoded like those of a PEEK."""
    return fields.encode_command(Operation.WAITERS, fields.encode_name(queue), _U32.pack(limit))


def encode_waiters_result(total: int, waiters: list[Waiter]) -> bytes:
    """Return u64 total, u32 count, and of each: u32 count, u64 lease_ms, text consumer."""
    return _WAITERS.pack(total, len(waiters)) + b"".join(
        _WAITER.pack(wanted, lease_ms) + fields.encode_text(consumer)
        for consumer, wanted, lease_ms in waiters
    )


def decode_waiters_result(payload: bytes) -> tuple[int, list[Waiter]]:
    """Return the number of all waiters, and those that are listed."""
    (total, count), offset = fields.take(_WAITERS, payload, 0)
    waiters = []
    for _ in range(count):
        numbers, offset = fields.take(_WAITER, payload, offset)
        consumer, offset = fields.take_text(payload, offset)
        waiters.append(Waiter(consumer, *numbers))
    fields.check_end(payload, offset)
    return total, waiters
