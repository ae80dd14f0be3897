"""The results of the commands of queues (queuecommands.py; protocol.md, Leases).

Rules: each pair of functions is one layout; decoders raise MalformedError for what is not exactly
that layout, and believe a count only after it was compared with the bytes that are there. The rows
of LEASE_WITH and INSPECT_WITH may grow: each says how long it is, and a reader takes the fields
that it knows and leaves the rest alone.
"""

import struct
from enum import IntEnum
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire.fields import (check_end, encode_counted, encode_text, take, take_counted,
                                 take_rest, take_text)
from raftnet.wire.queuecommands import Expired, Setting


class Outcome(IntEnum):
    """How the command ended for one receipt. Part of the protocol: never renumber."""

    DONE = 0
    STALE = 1               # that delivery's lease has ended, or never was
    DEAD_LETTERED = 2       # rejected, or nacked at the delivery limit


class Reason(IntEnum):
    """Why a delivery or a stay in a queue ended. Part of the protocol: never renumber."""

    LEASE_EXPIRED = 1
    NACKED = 2
    TTL_EXPIRED = 3
    OVERFLOW = 4
    REDRIVEN = 5
    REJECTED = 6


class Bound(IntEnum):
    """The limit that holds ready messages back. Part of the protocol: never renumber."""

    NONE = 0
    LEASED_MAX = 1
    RATE = 2
    MEMORY = 3
    PAUSED = 4


class Leased(NamedTuple):
    """A message taken under a lease."""

    id: int
    delivery: int           # the receipt's second half
    deliveries: int         # how often it was delivered, this time included
    message: bytes

    sent_ms = 0             # replicated time; 0: not known, or not told
    group = b""             # empty: none
    keep_ms = 0             # above 0, the message is a job


class LeasedWith(Leased):
    """The same with what a LEASE_WITH tells beyond."""

    sent_ms: int
    group: bytes
    keep_ms: int


class Event(NamedTuple):
    """One step of a message's history. Times in ms of replicated time; 0 where there is none."""

    taken_ms: int
    ended_ms: int
    index: int              # of the log entry in which it ended
    deliveries: int
    reason: int
    consumer: bytes
    text: bytes             # as the nack gave it


class Description(NamedTuple):
    """What DESCRIBE tells of a queue: numbers of messages where nothing else is said."""

    configured: bool        # it was configured, and exists without messages too
    ready: int
    ready_bytes: int
    delayed: int
    leased: int
    waiting: int            # dequeues and leases that wait
    held_bytes: int         # of all messages: ready, delayed, leased
    dedup_ids: int
    settings: dict[int, int | bytes]        # by Setting, all of them

    behind = 0              # messages that wait for their turn in a group
    groups = 0              # groups with a message that is ready, leased or waiting for a retry
    subscribers = 0         # above 0, the queue is a topic
    bound = 0               # a Bound


class DescriptionWith(Description):
    """A Description with the values that version 4 of the replicated state adds."""

    behind: int
    groups: int
    subscribers: int
    bound: int

    @classmethod
    def of(cls, description: Description, *added: int) -> "DescriptionWith":
        """Return the description with `behind`, `groups`, `subscribers` and `bound`."""
        made = cls(*description)
        made.behind, made.groups, made.subscribers, made.bound = added
        return made

    def added(self) -> tuple[int, int, int, int]:
        """Return the values that `of` takes after the description."""
        return self.behind, self.groups, self.subscribers, self.bound


class LeaseUnderWay(NamedTuple):
    """A delivery that was not ended yet. Times in ms of replicated time."""

    id: int
    delivery: int
    deadline_ms: int
    taken_ms: int
    deliveries: int
    consumer: bytes


class Inspected(NamedTuple):
    """A message with what is known of it."""

    id: int
    priority: int
    deliveries: int
    expires_ms: int         # replicated time; 0: never
    origin: bytes           # the queue in which it became a dead letter first; empty: none
    history: tuple[Event, ...]
    message: bytes

    sent_ms = 0             # replicated time; 0: not known, or not told
    group = b""             # empty: none
    keep_ms = 0             # above 0, the message is a job


class InspectedWith(Inspected):
    """The same with what an INSPECT_WITH tells beyond."""

    sent_ms: int
    group: bytes
    keep_ms: int


_U32 = struct.Struct(">I")
_U64 = struct.Struct(">Q")
_TWO_U64 = struct.Struct(">QQ")
_COUNTED = struct.Struct(">QI")             # replicated time now, count
_DESCRIPTION = struct.Struct(">B7Q8Q")
_DESCRIPTION_WITH = struct.Struct(">B7QB")  # without the settings, but how many there are
_DESCRIPTION_END = struct.Struct(">QQIB")   # see DescriptionWith.added
_SETTING = struct.Struct(">BQ")
_LEASED = struct.Struct(">QQII")            # id, delivery, deliveries, length
_ONE_LEASED = struct.Struct(">IQQII")       # count, and a _LEASED
_LEASED_WITH = struct.Struct(">IQQIQI")     # length of the rest; a _LEASED with when it was sent
_ONE_ENQUEUED = struct.Struct(">IQB")
_LEASE = struct.Struct(">QQQQI")
_INSPECTED = struct.Struct(">QBIQ")
_EVENT = struct.Struct(">QQQIB")
_NUMBERS = [int(setting) for setting in Setting if setting != Setting.DEAD_LETTER]
_DESCRIBED = _NUMBERS[:8]       # those that DESCRIBE tells
_BURIES_ALL = b"\1"             # ends a description whose setting EXPIRED is DEAD_LETTER


def encode_enqueue_with_result(ids: list[int], duplicates: list[int]) -> bytes:
    """u32 count, the ids (u64), then a byte each: 1 where nothing was added."""
    return struct.pack(f">I{len(ids)}Q", len(ids), *ids) + bytes(duplicates)


def split_enqueue_with_result(payload: bytes) -> list[bytes]:
    """Return a result for each message of such a result, as if it had been enqueued alone."""
    (count,) = _U32.unpack_from(payload)
    ids = struct.unpack_from(f">{count}Q", payload, _U32.size)
    return list(map(_ONE_ENQUEUED.pack, [1] * count, ids, payload[-count:]))


def decode_single_ids(results: list[tuple[int, bytes]]) -> list[int] | None:
    """Return the message id in each (status, payload), if all are such results of one message with
    the status OK. Otherwise return None."""
    size = _ONE_ENQUEUED.size
    payloads = [payload for status, payload in results if not status and len(payload) == size]
    ids = [message_id for count, message_id, flag in _ONE_ENQUEUED.iter_unpack(b"".join(payloads))
           if count == 1 and flag <= 1]
    return ids if len(ids) == len(results) else None


def decode_enqueue_with_result(payload: bytes) -> list[tuple[int, bool]]:
    """[(id, whether it was enqueued before)]."""
    if len(payload) == _ONE_ENQUEUED.size:
        count, message_id, flag = _ONE_ENQUEUED.unpack(payload)
        if count == 1 and flag <= 1:
            return [(message_id, flag == 1)]
    (count,), offset = take(_U32, payload, 0)
    if len(payload) != 4 + 9 * count:
        raise MalformedError("the list of enqueued ids has the wrong length")
    ids = struct.unpack_from(f">{count}Q", payload, offset)
    flags = payload[4 + 8 * count:]
    if count and max(flags) > 1:
        raise MalformedError("a flag must be 0 or 1")
    return list(zip(ids, map(bool, flags)))


def encode_lease_result(leased: list[tuple[int, int, int, bytes]]) -> bytes:
    """u32 count; u64 id, u64 delivery, u32 deliveries, u32 length of each; the messages."""
    if len(leased) == 1:
        ((message_id, delivery, deliveries, message),) = leased
        return _ONE_LEASED.pack(1, message_id, delivery, deliveries, len(message)) + message
    parts = [_U32.pack(len(leased))]
    for message_id, delivery, deliveries, message in leased:
        parts.append(_LEASED.pack(message_id, delivery, deliveries, len(message)))
    parts += [message for _, _, _, message in leased]
    return b"".join(parts)


def decode_lease_result(payload: bytes) -> list[Leased]:
    """The deliveries, in the order of the queue."""
    (count,), offset = take(_U32, payload, 0)
    body = offset + 24 * count
    if body > len(payload):
        raise MalformedError("the list of leased messages is truncated")
    leased = []
    for message_id, delivery, deliveries, length in _LEASED.iter_unpack(payload[offset:body]):
        leased.append(Leased(message_id, delivery, deliveries, payload[body:body + length]))
        body += length
    check_end(payload, body)
    return leased


def encode_tags(group: bytes, keep_ms: int) -> bytes:
    """Return the end of a row of LEASE_WITH or INSPECT_WITH, which most messages do not have."""
    return encode_text(group) + _U64.pack(keep_ms) if group or keep_ms else b""


def take_tags(row: bytes, offset: int) -> tuple[bytes, int]:
    """Return the group and the keep time at `offset`."""
    group, offset = take_text(row, offset)
    return group, take(_U64, row, offset)[0][0]


def encode_lease_with_result(now_ms: int,
                             leased: list[tuple[int, int, int, int, bytes, bytes]]) -> bytes:
    """u64 replicated time now, u32 count; of each u32 length of the rest, u64 id, u64 delivery, u32
    deliveries, u64 when it was sent, u32 length, the message, its tags (`encode_tags`)."""
    parts = [_COUNTED.pack(now_ms, len(leased))]
    rest, pack = _LEASED_WITH.size - _U32.size, _LEASED_WITH.pack
    for message_id, delivery, deliveries, sent_ms, message, tags in leased:
        size = len(message)
        parts += (pack(rest + size + len(tags), message_id, delivery, deliveries, sent_ms, size),
                  message, tags)
    return b"".join(parts)


def decode_lease_with_result(payload: bytes) -> tuple[int, list[LeasedWith]]:
    """(replicated time now, the deliveries in the order of the queue)."""
    (now_ms, count), offset = take(_COUNTED, payload, 0)
    leased = []
    for _ in range(count):
        row, following = take_counted(payload, offset)
        (_, message_id, delivery, deliveries, sent_ms, _), _ = take(_LEASED_WITH, payload, offset)
        message, end = take_counted(row, _LEASED_WITH.size - 2 * _U32.size)
        if not (message_id and delivery and deliveries):
            raise MalformedError("a leased message has an id, delivery number or delivery count of "
                                 "0")
        found = LeasedWith(message_id, delivery, deliveries, message)
        found.sent_ms = sent_ms
        if end < len(row):
            found.group, found.keep_ms = take_tags(row, end)
        leased.append(found)
        offset = following
    check_end(payload, offset)
    return now_ms, leased


def encode_outcomes_result(outcomes: list[int] | bytes) -> bytes:
    """Encode the result of a command on receipts: u32 count, a byte for each receipt."""
    return _U32.pack(len(outcomes)) + bytes(outcomes)


def decode_outcomes_result(payload: bytes) -> list[int]:
    """An Outcome for each receipt."""
    outcomes, offset = take_counted(payload, 0)
    check_end(payload, offset)
    return list(outcomes)


def encode_moved_result(moved: int, left: int) -> bytes:
    """The result of PURGE and REDRIVE: u64 moved or removed, u64 left."""
    return _TWO_U64.pack(moved, left)


def decode_moved_result(payload: bytes) -> tuple[int, int]:
    """(moved or removed, left)."""
    return take_rest(_TWO_U64, payload, 0)


encode_purge_result = encode_redrive_result = encode_moved_result
decode_purge_result = decode_redrive_result = decode_moved_result


def encode_redrive_with_result(moved: int, left: int, following: bytes) -> bytes:
    """u64 moved, u64 left, text `after` of the next one."""
    return _TWO_U64.pack(moved, left) + encode_text(following)


def decode_redrive_with_result(payload: bytes) -> tuple[int, int, bytes]:
    """(moved, left, `after` of the next one, empty where nothing is left to look at)."""
    (moved, left), offset = take(_TWO_U64, payload, 0)
    following, offset = take_text(payload, offset)
    check_end(payload, offset)
    return moved, left, following


def encode_describe_result(description: Description) -> bytes:
    """u8 configured, seven u64, the settings 2 to 9 as u64, text dead letter."""
    *numbers, settings = description
    return _DESCRIPTION.pack(*numbers, *[settings[setting] for setting in _DESCRIBED]
                             ) + encode_text(settings[Setting.DEAD_LETTER])


def decode_describe_result(payload: bytes) -> Description:
    """What the queue holds, and all of its settings."""
    (configured, *numbers), offset = take(_DESCRIPTION, payload, 0)
    dead_letter, offset = take_text(payload, offset)
    check_end(payload, offset)
    if configured > 1:
        raise MalformedError("a flag must be 0 or 1")
    settings: dict[int, int | bytes] = {int(Setting.DEAD_LETTER): dead_letter}
    settings.update(zip(_DESCRIBED, numbers[7:]))
    return Description(bool(configured), *numbers[:7], settings)


def encode_describe_with_result(description: Description) -> bytes:
    """u8 configured, seven u64, u8 count, so many settings (u8 setting, u64 value), text dead
    letter; for a DescriptionWith also its added values. Then the byte 1 if the setting EXPIRED is
    DEAD_LETTER. Its row says AUTO, because older clients fail on that value. More may follow."""
    *numbers, settings = description
    buries_all = settings.get(Setting.EXPIRED) == Expired.DEAD_LETTER
    if buries_all:
        settings = settings | {int(Setting.EXPIRED): int(Expired.AUTO)}
    rows = [_SETTING.pack(setting, settings[setting]) for setting in _NUMBERS
            if setting in settings]
    end = (_DESCRIPTION_END.pack(*description.added())
           if isinstance(description, DescriptionWith) else b"")
    return b"".join((_DESCRIPTION_WITH.pack(*numbers, len(rows)), *rows,
                     encode_text(settings[Setting.DEAD_LETTER]), end,
                     _BURIES_ALL if buries_all else b""))


def decode_describe_with_result(payload: bytes) -> Description:
    """What the queue holds, and those of its settings that this program knows."""
    (configured, *numbers, count), offset = take(_DESCRIPTION_WITH, payload, 0)
    found: dict[int, int | bytes] = {}
    for _ in range(count):
        (setting, value), offset = take(_SETTING, payload, offset)
        if setting in _NUMBERS:
            found[setting] = value
    dead_letter, offset = take_text(payload, offset)
    if configured > 1:
        raise MalformedError("a flag must be 0 or 1")
    description = Description(bool(configured), *numbers,
                              {int(Setting.DEAD_LETTER): dead_letter} | found)
    if offset == len(payload):
        return description
    added, offset = take(_DESCRIPTION_END, payload, offset)
    if payload.startswith(_BURIES_ALL, offset):
        description.settings[int(Setting.EXPIRED)] = int(Expired.DEAD_LETTER)
    return DescriptionWith.of(description, *added)


def encode_leases_result(now_ms: int, leases: list[tuple]) -> bytes:
    """u64 replicated time now, u32 count, and each as LeaseUnderWay has its fields."""
    parts = [_COUNTED.pack(now_ms, len(leases))]
    for *numbers, consumer in leases:
        parts += (_LEASE.pack(*numbers), encode_text(consumer))
    return b"".join(parts)


def decode_leases_result(payload: bytes) -> tuple[int, list[LeaseUnderWay]]:
    """(replicated time now, the deliveries under way)."""
    (now_ms, count), offset = take(_COUNTED, payload, 0)
    leases = []
    for _ in range(count):
        numbers, offset = take(_LEASE, payload, offset)
        consumer, offset = take_text(payload, offset)
        leases.append(LeaseUnderWay(*numbers, consumer))
    check_end(payload, offset)
    return now_ms, leases


def encode_history(history: tuple[tuple, ...]) -> bytes:
    """u8 count, and each as Event has its fields."""
    parts = [bytes((len(history),))]
    for *numbers, consumer, text in history:
        parts += (_EVENT.pack(*numbers), encode_text(consumer), encode_text(text))
    return b"".join(parts)


def take_history(data: bytes, offset: int) -> tuple[tuple[Event, ...], int]:
    """The events at `offset`, and the offset behind them."""
    if offset >= len(data):
        raise MalformedError("the message history is missing")
    count, offset = data[offset], offset + 1
    history = []
    for _ in range(count):
        numbers, offset = take(_EVENT, data, offset)
        consumer, offset = take_text(data, offset)
        text, offset = take_text(data, offset)
        history.append(Event(*numbers, consumer, text))
    return tuple(history), offset


def encode_inspect_result(now_ms: int, messages: list[tuple]) -> bytes:
    """u64 replicated time now, u32 count, and each as Inspected has its fields."""
    return b"".join((_COUNTED.pack(now_ms, len(messages)),
                     *[encode_inspected(*message) for message in messages]))


def encode_inspected(message_id: int, priority: int, deliveries: int, expires_ms: int,
                     origin: bytes, history: tuple[tuple, ...], message: bytes) -> bytes:
    """Return the fields of Inspected."""
    return b"".join((_INSPECTED.pack(message_id, priority, deliveries, expires_ms),
                     encode_text(origin), encode_history(history), encode_counted(message)))


def decode_inspect_result(payload: bytes) -> tuple[int, list[Inspected]]:
    """(replicated time now, the messages)."""
    (now_ms, count), offset = take(_COUNTED, payload, 0)
    messages = []
    for _ in range(count):
        message, offset = take_inspected(payload, offset)
        messages.append(Inspected(*message))
    check_end(payload, offset)
    return now_ms, messages


def take_inspected(data: bytes, offset: int) -> tuple[tuple, int]:
    """Return the fields of Inspected at `offset`, and the offset after them."""
    numbers, offset = take(_INSPECTED, data, offset)
    origin, offset = take_text(data, offset)
    history, offset = take_history(data, offset)
    message, offset = take_counted(data, offset)
    return (*numbers, origin, history, message), offset


def encode_inspect_with_result(now_ms: int, messages: list[tuple]) -> bytes:
    """u64 replicated time now, u32 count; of each u32 length of the rest, the fields of Inspected,
    u64 when it was sent, its tags (`encode_tags`)."""
    parts = [_COUNTED.pack(now_ms, len(messages))]
    for *fields, sent_ms, tags in messages:
        parts.append(encode_counted(encode_inspected(*fields) + _U64.pack(sent_ms) + tags))
    return b"".join(parts)


def decode_inspect_with_result(payload: bytes) -> tuple[int, list[InspectedWith]]:
    """(replicated time now, the messages)."""
    (now_ms, count), offset = take(_COUNTED, payload, 0)
    messages = []
    for _ in range(count):
        row, offset = take_counted(payload, offset)
        fields, at = take_inspected(row, 0)
        found = InspectedWith(*fields)
        (found.sent_ms,), at = take(_U64, row, at)
        if at < len(row):
            found.group, found.keep_ms = take_tags(row, at)
        messages.append(found)
    check_end(payload, offset)
    return now_ms, messages
