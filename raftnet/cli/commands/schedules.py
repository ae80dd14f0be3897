"""The commands about schedules: schedule, unschedule, schedules.

A *schedule* makes the cluster enqueue a message at regular times, its *ticks*. `output.changed`
reports whether a command has changed anything: as JSON, or else with the given text if it has not.
"""

import argparse

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import (
    QUEUE,
    Commands,
    Section,
    argument,
    local_option,
    resume_option,
)
from raftnet.cli.commands.keys import value_given
from raftnet.cli.exitstatus import DONE, NOTHING_THERE
from raftnet.cli.output import Output
from raftnet.client.client import Client
from raftnet.input.bounded import InputLimit
from raftnet.input.timetable import UTC, load_zone
from raftnet.limits import MachineConfig
from raftnet.report.jsonforms import schedule_object

COMMANDS = Commands()
_MESSAGE_LIMIT = InputLimit(
    MachineConfig().schedule_message_bytes_max,
    "a schedule's message",
    "store the data in a key, and send the key's name",
)
_NAME = argument(
    "schedule", metavar="NAME", help="the schedule's name, which is unique within its queue"
)
_RULES = """\
A cron RULE has five fields: minute, hour, day of the month, month and day of
the week. Each is *, a value, a range (mon-fri), a step (*/15), or a list of
these (0,30). If both day fields are restricted, a day has to match only one.
Put quotes around the rule, so that the shell passes it as one argument."""


@COMMANDS.add(
    "schedule",
    (Section.JOBS, 5, "enqueue a message at intervals, or by a cron rule"),
    "Set a schedule, which enqueues a message at regular times (ticks). Pass either --every or "
    "--cron. The cluster enqueues the message once per tick, even if the leader changes. The "
    "command replaces the queue's schedule of the same name; repeating it changes nothing.",
    QUEUE,
    _NAME,
    argument(
        "value",
        metavar="MESSAGE",
        help="the message, up to 64 KiB; {tick} in it is replaced "
        "by the time of the tick, in Unix seconds; - reads the message from stdin",
    ),
    argument(
        "--every",
        metavar="TIME",
        type=kinds.wait,
        help="interval in whole seconds; ticks "
        "fall on its multiples since 1970, so 1h is on the hour",
    ),
    argument("--cron", metavar="RULE", help="cron rule, such as '30 2 * * mon-fri'"),
    argument(
        "--zone", metavar="ZONE", help="time zone of --cron, such as Europe/Berlin (default: UTC)"
    ),
    argument(
        "--group",
        metavar="GROUP",
        help="group of the messages, which keeps the runs from overlapping (default: no group)",
    ),
    argument(
        "--priority",
        metavar="0..7",
        type=kinds.priority,
        default=0,
        help="priority of the messages (default: 0)",
    ),
    argument(
        "--ttl",
        metavar="TIME",
        type=kinds.ttl,
        default=0.0,
        help="time to live of each message, which keeps them from piling up (default: 0, "
        "which uses the queue's ttl setting)",
    ),
    resume_option(),
    epilog=_RULES,
    takes_text=True,
    creates_names=True,
    examples=(
        "schedule -q jobs poll 'poll {tick}' --every 5m",
        "schedule backup run --cron '30 2 * * *' --zone Asia/Tokyo",
    ),
)
def schedule(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Add or replace a schedule."""
    changed = client.queue(arguments.queue).schedule(
        arguments.schedule,
        value_given(arguments.value, _MESSAGE_LIMIT),
        every_s=arguments.every,
        cron=arguments.cron,
        zone=arguments.zone,
        group=arguments.group,
        priority=arguments.priority,
        ttl_s=arguments.ttl,
    )
    output.changed(changed)
    return DONE


@COMMANDS.add(
    "unschedule",
    (Section.JOBS, 6, "remove a schedule"),
    "Remove a schedule. The queue keeps the messages of earlier ticks. Exits with status 3 if the "
    "queue has no such schedule.",
    QUEUE,
    _NAME,
    resume_option(),
    examples=("unschedule -q jobs poll",),
)
def unschedule(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Remove a schedule."""
    changed = client.queue(arguments.queue).unschedule(arguments.schedule)
    output.changed(
        changed,
        f"queue {arguments.queue!r} has no schedule {arguments.schedule!r}; "
        "run `schedules` to list the schedules",
    )
    if not changed:
        return NOTHING_THERE
    return DONE


@COMMANDS.add(
    "schedules",
    (Section.JOBS, 7, "list the schedules and their next ticks"),
    "List the schedules. Each line has the queue, the name, the rule, the time zone, and the times "
    "of the next and the last tick. A terminal shows the times in the schedule's zone; piped "
    "output has Unix seconds. A time is - until the leader has planned or sent the first tick.",
    argument(
        "-q",
        "--queue",
        metavar="QUEUE",
        type=kinds.queue,
        help="list only the schedules of this queue (default: all queues)",
    ),
    local_option(),
    stray_word="queue",  # the error for an unexpected argument suggests -q
    examples=("schedules", "schedules -q jobs --json"),
)
def schedules(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the schedules, each with the times of its next and its last tick."""
    listed = client.schedules(arguments.queue, arguments.local)
    # With --local, say up to which log index that node's data goes.
    output.read_at(arguments.local, client.read_index)
    if output.as_json:
        output.document(list(map(schedule_object, listed)))
        return DONE
    rows = []
    for entry in listed:
        next_tick = _time_text(entry.next, entry.zone, output.readable)
        last_tick = _time_text(entry.last, entry.zone, output.readable)
        rows.append((entry.queue, entry.name, entry.rule, entry.zone, next_tick, last_tick))
    output.table(("QUEUE", "NAME", "RULE", "ZONE", "NEXT", "LAST"), rows)
    return DONE


def _time_text(unix_s: int | None, zone: str, readable: bool) -> str:
    """Format the time of a tick: as Unix seconds, or if `readable` as a date and time in `zone`.

    UTC is used if this machine does not know the zone.
    """
    if unix_s is None:
        return "-"
    if not readable:
        return str(unix_s)
    from datetime import datetime  # only terminals need it

    try:
        return str(datetime.fromtimestamp(unix_s, load_zone(zone) or load_zone(UTC)))
    except OverflowError, OSError, ValueError:  # planned by a leader with a very wrong clock
        return str(unix_s)
