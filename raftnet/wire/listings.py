"""The commands that list a queue's messages and waiting consumers (protocol.md, Listing messages).

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

    LIST_MESSAGES   name, u8 states, u64 id, text find, position after, u32 body_bytes_max,
                    u8 events_max, u32 limit
    WAITERS         name, u32 limit

A *position* is the cursor of a listing: u8 state, u64 number, u64 place, text group. A message's
*place* is the number that orders the messages of one priority in a queue. Its *tags* are its group
and the time for which its result is kept.

A result is one *page* of the listing, with a *row* for each message. A message in the state
*waiting* was released by its consumer with a delay. A *waiter* is something else: a consumer's
request that waits for messages. The *replicated time* is the cluster's own clock.
"""

import struct
from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields, queueresults
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import InspectedWith, Reason


class State(IntEnum):
    """The state of a message, and its bit in `Query.states`. Part of the protocol."""

    READY = 1
    SCHEDULED = 2  # delayed, and never delivered
    RETRYING = 4  # delayed after a delivery
    LEASED = 8
    BEHIND = 16  # waits for its turn in its group
    WAITING = 32  # released with a delay; its Position has the state RETRYING


WAITING_SINCE = 5  # the state version that accepts `Query.states` above ALL_STATES
ALL_STATES = 31  # up to this value of `Query.states`, waiting messages are RETRYING
TELL_WAITING = 64  # a bit in `Query.states` that selects nothing, but exceeds ALL_STATES
DELAYED = State.SCHEDULED | State.RETRYING
WHOLE_BODY = 0xFFFF_FFFF  # as `Query.body_bytes_max`, cuts no body
ALL_EVENTS = 0xFF  # as `Query.events_max`, cuts no history
# A search also finds the reasons that have no text.
REASON_WORDS: dict[int, bytes] = {
    Reason.LEASE_EXPIRED: b"lease expired",
    Reason.TTL_EXPIRED: b"ttl expired",
    Reason.OVERFLOW: b"overflow",
}
_STATE_NAMES = {
    State.READY: "ready",
    State.SCHEDULED: "delayed",
    State.RETRYING: "delayed",
    State.LEASED: "leased",
    State.BEHIND: "behind",
    State.WAITING: "delayed",
}
_U32 = struct.Struct(">I")
_U64 = struct.Struct(">Q")
_SELECTION = struct.Struct(">BQ")  # states, id
_POSITION = struct.Struct(">BQQ")  # state, number, place
_SIZES = struct.Struct(">IBI")  # body_bytes_max, events_max, limit
_HEAD = struct.Struct(">6Q")  # replicated time, and Counts
_ROW = struct.Struct(">QBQIQQQ")  # sent, state, place, size, due, delivery, taken
_WAITERS = struct.Struct(">QI")  # the number of all waiters, and of the listed ones
_WAITER = struct.Struct(">IQ")  # count, lease_ms
_NO_TAGS = fields.encode_text(b"") + _U64.pack(0)
# A row of a *plain* message, which is ready and has only an id, a priority and a body. The padding
# stands for the fields that are 0 or empty.
_PLAIN_START = struct.Struct(">IQB14xI")  # the size of the rest, id, priority, the body's length
_PLAIN_END = struct.Struct(">QBQI34x")  # sent, state, place, the body's length
_PLAIN_END_ZEROS = bytes(34)
PLAIN_ROW_BYTES = _PLAIN_START.size + _PLAIN_END.size  # without the body
# The maximum size of a page without its rows.
PAGE_BYTES_MAX = _HEAD.size + _POSITION.size + 1 + fields.TEXT_BYTES_MAX + _U32.size


class Position(NamedTuple):
    """A point in the order of a listing. It stays valid when its message is gone."""

    state: int = 0  # a State; 0: the listing's start in a command, and its end in a result
    number: int = 0  # the priority if ready, the due time if delayed, the delivery if leased
    place: int = 0
    group: bytes = b""  # empty unless the state is BEHIND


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
        """Return the number of messages in these states, which are a sum of State bits."""
        # The fields are in the order of State. The last state, WAITING, has no field of its own.
        return sum(count for state, count in zip(State, self, strict=False) if state & states)


class Listed(InspectedWith):
    """An Inspected message with its state. Times are in ms of replicated time.

    state       "ready", "delayed", "leased" or "behind"
    retrying    whether it is delayed after a failed delivery
    waiting     whether it was released with a delay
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
    waiting: int = 0  # how many of `counts.retrying` are waiting, if the query asked for that


class PlainPage(NamedTuple):
    """A Page whose messages have only an id and a body."""

    counts: Counts
    following: Position
    ids: list[int]
    bodies: list[bytes]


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
    # `states` has a bit for each State. TELL_WAITING selects nothing, and only asks that waiting
    # messages are reported as such.
    selected_states = states & ~TELL_WAITING
    if not 1 <= selected_states <= sum(State):
        raise MalformedError(f"{states} is not a set of message states")
    find, offset = fields.take_text(command, offset)
    after, offset = _take_position(command, offset)
    body_bytes_max, events_max, limit = fields.take_rest(_SIZES, command, offset)
    return Query(queue, states, message_id, find, after, body_bytes_max, events_max, limit)


def _encode_position(position: Position) -> bytes:
    state, number, place, group = position
    return _POSITION.pack(state, number, place) + fields.encode_text(group)


def _take_position(data: bytes, offset: int) -> tuple[Position, int]:
    """Return the position at `offset`, and the offset after it."""
    # Within a state, messages are sorted by `number` and then by `place`. `number` is the priority
    # of a ready message, the due time of a delayed one, and the delivery number of a leased one.
    (state, number, place), offset = fields.take(_POSITION, data, offset)
    is_unknown = state != 0 and state not in _STATE_NAMES  # 0 is the listing's start or end
    # No position has the state WAITING, because such messages are sorted among the RETRYING ones.
    if is_unknown or state == State.WAITING:
        raise MalformedError(f"{state} is not the state of a message")
    group, offset = fields.take_text(data, offset)
    return Position(state, number, place, group), offset


def position_of(
    state: int, priority: int, due_ms: int, delivery: int, place: int, group: bytes
) -> Position:
    """Return the position of a message in a listing.

    The message's state decides by which value it is sorted: its group, priority, delivery number
    or due time. `place` breaks ties.
    """
    if state == State.BEHIND:  # the message waits for its turn in its group
        return Position(state, 0, place, group)
    if state == State.READY:
        return Position(state, priority, place)
    if state == State.LEASED:
        return Position(state, delivery, place)
    if state == State.WAITING:  # these are sorted among the RETRYING messages
        return Position(State.RETRYING, due_ms, place)
    return Position(state, due_ms, place)


def encode_row(inspected: tuple, numbers: tuple[int, ...], consumer: bytes, tags: bytes) -> bytes:
    """Return the bytes of one message in a page.

    `inspected` has the arguments of `encode_inspected`, which writes the start of the row.
    `numbers` is (sent_ms, state, place, size, due_ms, delivery, taken_ms). `tags` are already
    encoded, and are empty if the message has none.
    """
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


def encode_plain_rows(messages: Iterable[tuple[int, int, int, bytes]]) -> list[bytes]:
    """Return what `encode_row` would for each plain message: (id, priority, sent_ms, body)."""
    start, end = _PLAIN_START.pack, _PLAIN_END.pack
    rest_bytes = PLAIN_ROW_BYTES - _U32.size
    ready = int(State.READY)
    return [
        start(rest_bytes + len(body), id, priority, len(body))
        + body
        + end(sent_ms, ready, id, len(body))
        for id, priority, sent_ms, body in messages
    ]


def encode_page(
    now_ms: int, counts: Counts, following: Position, rows: list[bytes], waiting: int | None = None
) -> bytes:
    """Return the result of a LIST_MESSAGES.

    `following` is the position after which the next page starts. `waiting` is the number of
    waiting messages, or None if the query did not ask for it.
    """
    parts = [_HEAD.pack(now_ms, *counts), _encode_position(following), _U32.pack(len(rows)), *rows]
    if waiting is not None:
        parts.append(_U64.pack(waiting))
    return b"".join(parts)


def with_time(page: bytes, now_ms: int) -> bytes:
    """Return an encoded page with its time raised to `now_ms`, unless it is later already.

    A page has the time of the last log entry, which is old if the cluster is idle.
    """
    # A page begins with its time. Big-endian numbers compare like their bytes.
    later_time = max(page[: _U64.size], _U64.pack(now_ms))
    return later_time + page[_U64.size :]


def decode_page(payload: bytes) -> Page:
    """Return the result of a LIST_MESSAGES."""
    (now_ms, *counts), offset = fields.take(_HEAD, payload, 0)
    following, offset = _take_position(payload, offset)  # where the next page starts
    (count,), offset = fields.take(_U32, payload, offset)
    messages = []
    for _ in range(count):
        row, offset = fields.take_counted(payload, offset)
        messages.append(_decode_row(row))
    waiting = 0  # how many messages are in the state *waiting*
    if offset < len(payload):  # only if the query's `states` had a bit that asks for this count
        (waiting,) = fields.take_rest(_U64, payload, offset)
    return Page(now_ms, Counts(*counts), following, messages, waiting)


def decode_plain_page(payload: bytes) -> PlainPage | None:
    """Decode a page of ready messages much faster than `decode_page`. Return None if a message has
    more than an id and a body."""
    (_, *counts), offset = fields.take(_HEAD, payload, 0)
    following, offset = _take_position(payload, offset)
    (count,), offset = fields.take(_U32, payload, offset)
    unpack, start_bytes, end_bytes = _PLAIN_START.unpack_from, _PLAIN_START.size, _PLAIN_END.size
    rest_bytes = PLAIN_ROW_BYTES - _U32.size
    has_zeros, after_id = payload.startswith, _U32.size + _U64.size
    start_zeros = bytes(start_bytes - after_id - _U32.size)
    ids, bodies = [], []
    for _ in range(count):
        if not has_zeros(start_zeros, offset + after_id):
            return None
        row_bytes, id, _, length = unpack(payload, offset)
        body_end = offset + start_bytes + length
        offset = body_end + end_bytes
        if row_bytes != rest_bytes + length or not payload.endswith(_PLAIN_END_ZEROS, 0, offset):
            return None
        ids.append(id)
        bodies.append(payload[body_end - length : body_end])
    return PlainPage(Counts(*counts), following, ids, bodies)


def _decode_row(row: bytes) -> Listed:
    """Return the message in a row. Further fields, which later versions may add, are ignored."""
    inspected, offset = queueresults.take_inspected(row, 0)  # the fields that INSPECT also has
    item = Listed(*inspected)
    numbers, offset = fields.take(_ROW, row, offset)
    item.sent_ms, state, place, item.size, item.due_ms, item.delivery, item.taken_ms = numbers
    item.consumer, offset = fields.take_text(row, offset)
    item.group, item.keep_ms = queueresults.take_tags(row, offset)
    if state not in _STATE_NAMES:
        raise MalformedError(f"{state} is not the state of a message")
    item.state = _STATE_NAMES[state]
    item.retrying = state == State.RETRYING
    item.waiting = state == State.WAITING
    item.position = position_of(state, item.priority, item.due_ms, item.delivery, place, item.group)
    return item


def encode_waiters(queue: bytes, limit: int) -> bytes:
    """Return a WAITERS command, which lists up to `limit` waiters of a queue.

    It has no decoder of its own, because a PEEK has the same arguments.
    """
    return fields.encode_command(Operation.WAITERS, fields.encode_name(queue), _U32.pack(limit))


def encode_waiters_result(total: int, waiters: list[Waiter]) -> bytes:
    """Return the result of a WAITERS. `total` also counts the waiters that are not listed."""
    return _WAITERS.pack(total, len(waiters)) + b"".join(
        _WAITER.pack(wanted, lease_ms) + fields.encode_text(consumer)
        for consumer, wanted, lease_ms in waiters
    )


def decode_waiters_result(payload: bytes) -> tuple[int, list[Waiter]]:
    """Return the total number of waiters, and the listed waiters, from a WAITERS result."""
    (total, count), offset = fields.take(_WAITERS, payload, 0)
    waiters = []
    for _ in range(count):
        (wanted, lease_ms), offset = fields.take(_WAITER, payload, offset)
        consumer, offset = fields.take_text(payload, offset)
        waiters.append(Waiter(consumer, wanted, lease_ms))
    fields.check_end(payload, offset)
    return total, waiters
