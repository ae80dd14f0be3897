"""The commands on schedules, and their results (protocol.md, Schedules).

A *tick* is one of the times at which a schedule enqueues its message. A schedule's *rule* says when
it ticks, as "every 60s" or in cron's form, and its *zone* is a time zone. The state machine reads
neither. The leader computes the times, and sends a TICK for each.

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

    SCHEDULE   name queue, name schedule, text rule, text zone, text group, u8 priority, u64 ttl_ms,
               u32 length, the message
    SCHEDULES  text prefix, a cursor (pages.py), u32 limit
    SCHEDULE_GET   name queue, name schedule
    TICK       name queue, name schedule, u64 version, u64 next, u64 following,
               i32 offset of following
"""

import struct
from typing import NamedTuple

from raftnet.wire import fields, pages
from raftnet.wire.jobs import Send
from raftnet.wire.operations import Operation
from raftnet.wire.pages import START, Cursor

SKIP_MISSED_FIELD = "raftnet_skip_missed"  # of a task's message; its value is the schedule's name
TICK_PLACEHOLDER = b"{tick}"
_OPTIONS = struct.Struct(">BQ")  # priority, time to live
_TIMES = struct.Struct(">QQQi")  # version, two Unix times, a UTC offset
_U32 = struct.Struct(">I")


class Schedule(NamedTuple):
    """A schedule. A SCHEDULE command has the fields up to `message`; the machine sets the rest."""

    queue: bytes
    name: bytes
    rule: bytes = b""  # "every 60s" or five cron fields; empty in a command that removes it
    zone: bytes = b""  # such as "Europe/Berlin"
    group: bytes = b""
    priority: int = 0
    ttl_ms: int = 0
    message: bytes = b""  # always empty in the result of SCHEDULES
    version: int = 0  # the index of the entry that set its rule and zone
    last_s: int = 0  # Unix time of the last tick; 0: none yet
    next_s: int = 0  # Unix time of the next tick; 0: not planned yet
    offset_s: int = 0  # the zone's UTC offset at `next_s`


class Tick(NamedTuple):
    """The leader's request to enqueue a schedule's message and plan the following tick."""

    queue: bytes
    name: bytes
    version: int
    next_s: int  # the schedule's `next_s` as the leader read it; 0: plan, but enqueue nothing
    following_s: int  # Unix time of the tick after this one
    offset_s: int  # the zone's UTC offset at `following_s`


def send_of(schedule: Schedule, tick_s: int) -> Send:
    """Return the arguments that enqueue a schedule's message for the tick at this Unix time.

    Each `{tick}` in the message is replaced with that time.
    """
    message = schedule.message.replace(TICK_PLACEHOLDER, b"%d" % tick_s)
    return Send(
        schedule.queue, [message], schedule.priority, ttl_ms=schedule.ttl_ms, group=schedule.group
    )


def _encode_definition(schedule: Schedule) -> bytes:
    """Return the bytes of the fields that a client sets, without the version and tick times."""
    return b"".join(
        (
            fields.encode_name(schedule.queue),
            fields.encode_name(schedule.name),
            *map(fields.encode_text, (schedule.rule, schedule.zone, schedule.group)),
            _OPTIONS.pack(schedule.priority, schedule.ttl_ms),
            fields.encode_counted(schedule.message),
        )
    )


def _take_definition(data: bytes, offset: int) -> tuple[Schedule, int]:
    """Read the fields of a schedule that a client sets. Return it, and the offset after them."""
    queue, offset = fields.take_name(data, offset)
    name, offset = fields.take_name(data, offset)
    rule, offset = fields.take_text(data, offset)
    zone, offset = fields.take_text(data, offset)
    group, offset = fields.take_text(data, offset)
    (priority, ttl_ms), offset = fields.take(_OPTIONS, data, offset)
    message, offset = fields.take_counted(data, offset)
    return Schedule(queue, name, rule, zone, group, priority, ttl_ms, message), offset


def encode_schedule(schedule: Schedule) -> bytes:
    """Return a SCHEDULE command, which sets a schedule, or removes it if the rule is empty.

    The reply has the status EMPTY if nothing changed.
    """
    return fields.encode_command(Operation.SCHEDULE, _encode_definition(schedule))


def decode_schedule(command: bytes) -> Schedule:
    """Return the schedule in a SCHEDULE."""
    schedule, offset = _take_definition(command, 1)
    fields.check_end(command, offset)
    return schedule


def encode_schedules(
    prefix: bytes = b"", after: Cursor = START, limit: int = pages.ROWS_MAX
) -> bytes:
    """Return a SCHEDULES, which lists the schedules of the queues that start with the prefix."""
    return fields.encode_command(
        Operation.SCHEDULES, fields.encode_text(prefix), pages.encode_pair(after), _U32.pack(limit)
    )


def decode_schedules(command: bytes) -> tuple[bytes, Cursor, int]:
    """Return the prefix, the cursor and the limit of a SCHEDULES."""
    prefix, offset = fields.take_text(command, 1)
    after, offset = pages.take_pair(command, offset)
    (limit,) = fields.take_rest(_U32, command, offset)
    return prefix, after, limit


def encode_schedule_get(queue: bytes, name: bytes) -> bytes:
    """Return a SCHEDULE_GET command, which reads one schedule, including its message.

    The result has the layout of a listing, with one row, or none if there is no such schedule.
    """
    return fields.encode_command(
        Operation.SCHEDULE_GET, fields.encode_name(queue), fields.encode_name(name)
    )


def decode_schedule_get(command: bytes) -> tuple[bytes, bytes]:
    """Return the queue and the schedule's name in a SCHEDULE_GET."""
    queue, offset = fields.take_name(command)
    name, offset = fields.take_name(command, offset)
    fields.check_end(command, offset)
    return queue, name


def encode_row(schedule: Schedule) -> bytes:
    """Return a schedule as it is written in the result of SCHEDULES and in a snapshot."""
    return _encode_definition(schedule) + _TIMES.pack(
        schedule.version, schedule.last_s, schedule.next_s, schedule.offset_s
    )


def take_row(data: bytes, offset: int) -> tuple[Schedule, int]:
    """Return one schedule of a result, and the offset after it.

    Such a *row* has the schedule's definition, its version, the Unix times of its last and next
    tick, and the zone's UTC offset at the next tick.
    """
    schedule, offset = _take_definition(data, offset)
    (version, last_s, next_s, utc_offset_s), offset = fields.take(_TIMES, data, offset)
    schedule = schedule._replace(
        version=version, last_s=last_s, next_s=next_s, offset_s=utc_offset_s
    )
    return schedule, offset


def decode_schedules_result(payload: bytes) -> tuple[bool, list[Schedule]]:
    """Return whether more rows follow the last one, and the schedules."""
    return pages.decode_page(payload, take_row)


def encode_tick(tick: Tick) -> bytes:
    """Return a TICK command. Only the leader may send it, and no client.

    `next_s` is the Unix time of the tick that is due, and `following_s` that of the one after it.
    """
    return fields.encode_command(
        Operation.TICK,
        fields.encode_name(tick.queue),
        fields.encode_name(tick.name),
        _TIMES.pack(tick.version, tick.next_s, tick.following_s, tick.offset_s),
    )


def decode_tick(command: bytes) -> Tick:
    """Return the arguments of a TICK."""
    queue, offset = fields.take_name(command)
    name, offset = fields.take_name(command, offset)
    return Tick(queue, name, *fields.take_rest(_TIMES, command, offset))
