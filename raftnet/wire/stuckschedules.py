"""The tables in which a leader's STATISTICS_REPLY names stuck schedules and skipped ticks.

A *tick* is one of the times at which a schedule enqueues its message. The leader's log and the
command `why` use the same texts. A row's name describes the schedule for people.
"""

from enum import IntEnum

TABLE = "stuck_schedules"
# seconds: how late or how far ahead the next tick is; count: all schedules with the same problem
COLUMNS = ("problem", "seconds", "count")
LATE_S = 60  # a schedule that is later than this skips ticks
SKIPPED_TABLE = "skipped_ticks"
# seconds: since the schedule last skipped; count: all schedules that have skipped ticks
SKIPPED_COLUMNS = ("ticks", "is_estimate", "seconds", "count")
SKIPPED_ADVICE = "If the skipped jobs are needed, enqueue them yourself"


class Problem(IntEnum):
    """The reason why a schedule does not tick."""

    BUSY = 1
    QUEUE_FULL = 2
    MEMORY_FULL = 3
    DISK_FULL = 4
    UNKNOWN_ZONE = 5
    BAD_RULE = 6
    TOO_FAR_AHEAD = 7


# These problems can end by themselves, and are reported only once the schedule is late.
DELAYS = frozenset((Problem.BUSY, Problem.QUEUE_FULL, Problem.MEMORY_FULL, Problem.DISK_FULL))
# For each problem: its cause, and advice.
TEXTS = {
    Problem.BUSY: (
        "the leader has not caught up with the ticks that are due",
        "If this persists, use fewer schedules or longer intervals",
    ),
    Problem.QUEUE_FULL: (
        "its queue, or a queue that subscribes to it, is full",
        "Consume messages, or raise the queue's maximum with configure",
    ),
    Problem.MEMORY_FULL: (
        "a node has reached its memory limit",
        "Consume messages, or restart the nodes with a higher --memory",
    ),
    Problem.DISK_FULL: (
        "a node's disk is full or nearly full",
        "Consume messages, or free some disk space",
    ),
    Problem.UNKNOWN_ZONE: (
        "the leader does not know its time zone",
        "Install tzdata on every node, or set the schedule with another zone",
    ),
    Problem.BAD_RULE: (
        "the leader cannot read its rule",
        "Set the schedule again with a valid rule, or remove it with unschedule",
    ),
    Problem.TOO_FAR_AHEAD: (
        "a wrong clock has planned its next tick too far ahead",
        "Correct the nodes' clocks, then unschedule it and set it again",
    ),
}


def skipped_text(title: str, ticks: int, is_estimate: bool) -> str:
    """Return the start of a sentence about a schedule that has skipped ticks."""
    count = f"{ticks:,} tick"
    if ticks != 1:
        count += "s"
    if is_estimate:
        count = "about " + count
    return f"the schedule {title} skipped {count}"
