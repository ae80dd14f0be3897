"""The findings of the command `why` about backlogs: old ready messages, and queues that held calls
fill up.

A *held* call is a task that was enqueued within a database transaction. It stays in its queue as a
delayed message until that transaction commits.

`now` is the polled cluster, and `now.look.backlogs` has the queues that backlogs.py has found.
`before`, an earlier poll, is not needed here. These findings are only notes (`wrong=False`),
because the cluster itself works.
"""

from collections.abc import Iterator

from raftnet.client.values.checks import to_bytes
from raftnet.input.quoting import queue_option
from raftnet.report.backlogs import CrowdedQueue, OldQueue
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.statusview import duration
from raftnet.report.words import counted, shown_name
from raftnet.wire.reservedkeys import HELD


def old_messages(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the queues whose consumers are stuck or too slow."""
    for queue in now.look.backlogs.old:
        option = queue_option(queue.name) or "-q QUEUE"
        advice = f"Check that its consumers are running, and show it with `describe {option}`"
        if queue.leased:
            advice = f"Show the running jobs with `leases {option}`"
            if _has_running_tasks(now, queue.name):
                advice += " or `tasks --running`"
            advice += ". If they hang, restart their workers; otherwise add workers"
        yield Finding(
            "old_messages",
            f"the queue {shown_name(queue.name)} is not keeping up: {old_facts(queue)}",
            advice,
            wrong=False,
        )


def _has_running_tasks(now: ClusterView, queue: bytes) -> bool:
    """Return whether a worker pool reports running jobs of a queue. Other consumers report none."""
    records = now.look.figures.records if now.look.figures else []
    return any(to_bytes(record.queue) == queue and record.pool.running for record in records)


def old_facts(queue: OldQueue) -> str:
    """Return the details of an `old_messages` finding, without the name of its queue."""
    return (
        f"{counted(queue.ready, 'message')} ready, the oldest for {duration(queue.age_ms)}, "
        f"and {queue.leased:,} in flight"
    )


def held_calls(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the queues that are nearly full and contain held calls. If a producer has not
    reported a rollback, its held calls remain in the queue and use up room."""
    for queue in now.look.backlogs.crowded:
        select_queue = queue_option(queue.name) or "-q QUEUE"
        # `queue.option` is the option that sets the limit, such as --max-bytes. The message of a
        # held call contains the text HELD.folder, so `--find` selects it.
        advice = (
            f"Raise the limit with `configure {select_queue} {queue.option} N`, or `cancel` the "
            f"rolled-back calls. `inspect {select_queue} --state scheduled --find {HELD.folder}` "
            "also lists committed calls with a delay, so check each with `inspect --id`"
        )
        yield Finding(
            "held_calls",
            f"the queue {shown_name(queue.name)} is running out of room: {crowded_facts(queue)}",
            advice,
            wrong=False,
        )


def crowded_facts(queue: CrowdedQueue) -> str:
    """Return the details of a `held_calls` finding about a nearly full queue, without its name.
    `queue.option` names the size limit, such as --max-bytes."""
    return (
        f"{queue.percent} % of its {queue.option} is used, {queue.delayed:,} of "
        f"{counted(queue.messages, 'message')} are delayed, and it has calls whose database "
        "transaction was rolled back or is still open"
    )
