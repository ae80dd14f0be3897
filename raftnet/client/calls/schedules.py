"""Schedules: setting, removing and listing them. A *tick* is a time at which a schedule enqueues
its message.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from raftnet.client.calls.operation import Command, Steps, read
from raftnet.client.calls.queues import read_changed
from raftnet.client.calls.topics import as_text, read_pages
from raftnet.client.calls.transactions import check_priority
from raftnet.client.values.checks import (
    bounded_milliseconds,
    group_name,
    message_data,
    short_name,
)
from raftnet.client.values.options import Tag
from raftnet.client.values.times import Time, to_seconds
from raftnet.wire import jobs, queueresults, schedules

if TYPE_CHECKING:
    from raftnet.input.timetable import Zone


class _Fields(NamedTuple):
    queue: str
    name: str
    rule: str
    zone: str
    next: int | None
    last: int | None


class Schedule(_Fields):
    """A schedule, as Client.schedules lists it. `rule` is "every 60s" or five cron fields. `next`
    and `last` are the Unix times of ticks, or None. The attributes `group`, `priority` and `ttl_s`
    are the options of its messages."""

    group: str | None = None
    priority = 0
    ttl_s = 0.0


def schedule(
    queue: bytes,
    name: str,
    message: str | bytes,
    every_s: Time | None,
    cron: str | None,
    zone: Zone | None,
    group: Tag | None,
    priority: int,
    ttl_s: Time,
) -> Command[bool]:
    """Add or replace a schedule, and return whether that changed anything."""
    stored = checked(queue, name, message, every_s, cron, zone, group, priority, ttl_s)
    return Command(schedules.encode_schedule(stored), read_changed)


def checked(
    queue: bytes,
    name: str | bytes,
    message: str | bytes,
    every_s: Time | None,
    cron: str | None,
    zone: Zone | None,
    group: Tag | None,
    priority: int,
    ttl_s: Time,
) -> schedules.Schedule:
    """Return a schedule as the cluster stores it. Raises MalformedError."""
    from raftnet.input.timetable import checked_rule  # slow to load, seldom needed

    interval_s = None
    if every_s is not None:
        interval_s = to_seconds(every_s, "every_s")
    rule, zone = checked_rule(interval_s, cron, zone)
    return schedules.Schedule(
        queue,
        short_name(name, "a schedule's name"),
        rule.encode(),
        zone.encode(),
        group_name(group),
        check_priority(priority),
        bounded_milliseconds(ttl_s, "ttl_s", "ttl_ms_max"),
        message_data(message),
    )


def unschedule(queue: bytes, name: str) -> Command[bool]:
    """Remove a schedule, and return whether it existed."""
    # A schedule without a rule removes the one with its name.
    removed = schedules.Schedule(queue, short_name(name, "a schedule's name"))
    return Command(schedules.encode_schedule(removed), read_changed)


def get(queue: bytes, name: str | bytes) -> Steps[schedules.Schedule | None]:
    """Return a schedule with its message, if it exists."""
    _, rows = yield read(
        schedules.encode_schedule_get(queue, short_name(name, "a schedule's name")),
        lambda _, payload: schedules.decode_schedules_result(payload),
    )
    if rows:
        return rows[0]
    return None


def run(
    queue: bytes, name: str, now_s: int, check: Callable[[bytes], None] | None = None
) -> Steps[int | None]:
    """Enqueue a schedule's message as a tick at `now_s` would. Returns the message's id, or None if
    there is no such schedule. `check` gets the stored message first, and may raise an error."""

    def read_message_id(_: int, payload: bytes) -> int:
        message_id, _is_duplicate = queueresults.decode_enqueue_with_result(payload)[0]
        return message_id

    stored = yield from get(queue, name)
    if stored is None:
        return None
    if check is not None:
        check(stored.message)
    # `send_of` returns the arguments of the command SEND, with the time in the place of "{tick}".
    command = jobs.encode_send(schedules.send_of(stored, now_s))
    # If this call's outcome is unknown, the user can repeat (resume) it. The client checks that the
    # repeat has the same command, but the repeat has a later `now_s`. So the client compares this
    # version instead.
    timeless_command = jobs.encode_send(schedules.send_of(stored, 0))
    return (yield Command(command, read_message_id, marked=timeless_command))


def listing(queue: str | None, local: str | None) -> Steps[list[Schedule]]:
    """Return all schedules, or those of one queue. `local` is the address of the node to read from,
    or None for the leader."""
    rows = yield from read_pages(
        lambda after, limit: schedules.encode_schedules(b"", after, limit),  # b"": no prefix
        schedules.decode_schedules_result,
        only=queue,
        local=local,
    )
    return list(map(_listed, rows))


def _listed(row: schedules.Schedule) -> Schedule:
    """Convert a row of the listing into the Schedule that users get."""
    listed = Schedule(
        as_text(row.queue),
        as_text(row.name),
        as_text(row.rule),
        as_text(row.zone),
        row.next_s or None,
        row.last_s or None,
    )
    listed.group = as_text(row.group) or None
    listed.priority = row.priority
    listed.ttl_s = row.ttl_ms / 1000
    return listed
