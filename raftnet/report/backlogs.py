"""Reads which queues have a backlog that needs attention. findings/backlogs.py reports them.

The leader's statistics name the candidates, and a few reads of the leader's own state then check
each of them. The numbers of rows and candidates are bounded, and nothing is written. All ages come
from the leader's clock.

`leader` is the leader's address. A function that returns `Steps` is a generator: it yields each
request, and receives the reply. `caller` is the state of the client that runs it. A *held call* is
a job whose message stays delayed until the application's database transaction commits.
"""

from typing import NamedTuple

from raftnet.client.calls import cluster, keys, messages, queues
from raftnet.client.calls.operation import Steps
from raftnet.client.calls.state import CallerState
from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError, RefusedError
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queuenotes import NoteKind, notes_in
from raftnet.wire.queueresults import Description
from raftnet.wire.reservedkeys import HELD
from raftnet.wire.statistics import OLDEST_READY_MS, QueueStatistics, Statistics
from raftnet.wire.text.limits import NEAR_PERCENT

OLD_S = 600  # the threshold of the alert RaftnetOldestMessageTooOld
ROWS_MAX = 500  # the most queues that one scan of all queues returns
CHECKED_MAX = 25  # the most candidates of each kind that are checked
NAMED_MAX = 5  # the most queues of each kind in the result
_SAMPLE = 100  # the ready or leased messages that are read from a queue with groups


class OldQueue(NamedTuple):
    """A queue whose oldest ready message has waited for too long, and not because of a limit."""

    name: bytes
    ready: int
    leased: int
    age_ms: int


class CrowdedQueue(NamedTuple):
    """A queue that is at or near its maximum size, mostly with delayed messages, and that has held
    calls (tasks/delivery/oncommit.py)."""

    name: bytes
    messages: int
    delayed: int
    percent: int  # of the limit
    option: str  # the option of `configure` that sets this limit


class Backlogs(NamedTuple):
    """The queues that need attention, the worst first."""

    old: tuple[OldQueue, ...] = ()
    crowded: tuple[CrowdedQueue, ...] = ()


def may_have_backlogs(told: Statistics) -> bool:
    """Return whether the leader's statistics leave anything for `read_backlogs` to check."""
    return bool(told.all_queues.get("ready") or told.all_queues.get("delayed"))


def read_backlogs(caller: CallerState, leader: str, told: Statistics) -> Steps[Backlogs]:
    """Return the backlogs of a leader's cluster. `told` is the reply to a scan of all queues."""
    old = yield from _old_queues(caller, leader, told)
    crowded = yield from _crowded_queues(caller, leader, told)
    return Backlogs(tuple(old), tuple(crowded))


def _queues_by_column(
    leader: str, statistics: Statistics, column: str
) -> Steps[list[QueueStatistics]]:
    """Return the queues with the highest values in a column, the highest first. `statistics` is an
    earlier reply of the leader. If that lists only some of the queues, the leader is asked again,
    to sort all of them by this column."""
    rows = statistics.queues
    queue_count = statistics.all_queues.get("queues") or 0
    if len(rows) < queue_count:
        # Dead letters are often the oldest messages, so the queues NAME.dead could fill this
        # limited reply. `fold_dead` lists NAME in their place.
        scanned = yield from cluster.statistics(
            leader,
            ROWS_MAX,
            column,
            prefix=b"",
            part=b"",  # a substring of the names; empty selects all
            has_ready=column == OLDEST_READY_MS,
            after=None,
            fold_dead=True,
        )
        rows = scanned.queues
    return sorted(rows, key=lambda row: -(getattr(row, column) or 0))


def _old_queues(caller: CallerState, leader: str, statistics: Statistics) -> Steps[list[OldQueue]]:
    """Return the queues whose oldest ready message has waited too long without a good reason."""
    if not statistics.all_queues.get("ready"):
        return []
    rows = yield from _queues_by_column(leader, statistics, OLDEST_READY_MS)
    candidates = _old_candidates(rows, statistics)
    # Messages are stamped with the cluster's replicated time, so the threshold uses it too.
    old_before_ms = statistics.numbers.get("replicated_ms", 0) - 1000 * OLD_S
    old_queues: list[OldQueue] = []
    for row in candidates[:CHECKED_MAX]:
        name = to_bytes(row.name)
        try:
            is_exempt = yield from _is_exempt(caller, leader, name, old_before_ms)
        except RefusedError:  # the queue has moved to another shard
            continue
        if not is_exempt:
            old_queues.append(
                OldQueue(name, row.ready or 0, row.leased or 0, row.oldest_ready_ms or 0)
            )
        if len(old_queues) == NAMED_MAX:
            break
    return old_queues


def _old_candidates(rows: list[QueueStatistics], statistics: Statistics) -> list[QueueStatistics]:
    """Return the rows of the queues that have an old message. Those that are most likely stalled
    come first.

    Queues without a consumer are left out if the leader already reports them, because they get a
    finding of their own. The leader reports such a queue by a *note* in its statistics."""
    notes = [note for note in notes_in(statistics) if note.kind == NoteKind.NO_CONSUMER]
    noted_queues = {note.queue for note in notes}
    # `note.queues` counts all queues without a consumer, but only some of them get a note. If notes
    # are missing, every queue without a consumer counts as reported.
    are_notes_incomplete = any(note.queues > len(notes) for note in notes)
    candidates = []
    for row in rows:
        is_old = (row.oldest_ready_ms or 0) > 1000 * OLD_S
        if not is_old or row.paused or row.name.endswith(".dead"):
            continue
        is_unattended = not row.leased and not row.waiting  # `waiting` counts consumers
        if to_bytes(row.name) in noted_queues or (are_notes_incomplete and is_unattended):
            continue
        candidates.append(row)
    # Only the first candidates are checked, so put the probably harmless ones last. If consumers
    # wait although messages are ready, a limit holds the messages back. A queue without leases may
    # be a dead-letter queue whose name does not end in ".dead".
    candidates.sort(key=lambda row: (bool(row.waiting), not row.leased))
    return candidates


def _is_exempt(caller: CallerState, leader: str, name: bytes, old_before_ms: int) -> Steps[bool]:
    """Return whether old ready messages are normal in a queue, because a limit slows its deliveries
    or because it holds dead letters. A time before `old_before_ms` counts as old."""
    description = yield queues.describe(name, leader)
    settings = description.settings
    if settings.get(Setting.RATE_PER_DAY) or settings.get(Setting.LEASED_MAX):
        return True
    has_group_limit = bool(description.groups and settings.get(Setting.GROUP_LIMIT))
    count = 1
    if has_group_limit:
        count = _SAMPLE
    _, ready = yield from messages.listing(
        name,
        count,
        leader,
        state="ready",
        id=None,
        find=None,
        after=None,
        preview=1,  # bytes of each body; the bodies are not needed
        requests_max=1,
    )
    # Exempt a queue that has been emptied meanwhile, or whose first message is a dead letter. Only
    # a dead letter has an `origin`.
    if not ready or ready[0].origin:
        return True
    if not has_group_limit:
        return False
    # A message in a group may be old only because it had to wait for the earlier messages of its
    # group. So only an old message without a group proves a stall.
    if any(not message.group and message.sent_ms < old_before_ms for message in ready):
        return False
    if description.waiting:  # consumers are free, so the group limit holds the messages back
        return True
    _, leased = yield from messages.listing(
        name,
        _SAMPLE,
        leader,
        state="leased",
        id=None,
        find=None,
        after=None,
        preview=1,
        requests_max=1,
    )
    # The last sign of a stall is that consumers hold messages, and have not taken one for long.
    is_stalled = bool(leased) and all(message.taken_ms < old_before_ms for message in leased)
    return not is_stalled


def _crowded_queues(
    caller: CallerState, leader: str, statistics: Statistics
) -> Steps[list[CrowdedQueue]]:
    """Return the queues that are nearly full, consist mostly of delayed messages, and contain at
    least one held call."""
    if not statistics.all_queues.get("delayed"):
        return []
    rows = yield from _queues_by_column(leader, statistics, "delayed")
    candidates = [row for row in rows if _is_mostly_delayed(row)]
    crowded_queues: list[CrowdedQueue] = []
    for row in candidates[:CHECKED_MAX]:
        name = to_bytes(row.name)
        try:
            description = yield queues.describe(name, leader)
            usage = _usage_if_near_limit(name, description)
            if usage is None:
                continue
            # Each held call has a marker key under this prefix. One key proves that there is such a
            # call, so list only one.
            _, markers = yield keys.page(name + HELD.folder_bytes, b"", 1, leader)
        except RefusedError, MalformedError:
            continue  # the queue has moved to another shard, or its name is too long for a key
        if markers:
            crowded_queues.append(usage)
        if len(crowded_queues) == NAMED_MAX:
            break
    return crowded_queues


def _is_mostly_delayed(row: QueueStatistics) -> bool:
    """Return whether a queue has more delayed messages than all others together. `behind` counts
    the messages that wait for their turn in a group."""
    others = (row.ready or 0) + (row.leased or 0) + (row.behind or 0)
    return (row.delayed or 0) > others


def _usage_if_near_limit(name: bytes, description: Description) -> CrowdedQueue | None:
    """Return a queue's numbers if it is near its maximum length or size, or else None."""
    # `behind` counts the messages that wait for their turn in a group.
    count = description.ready + description.leased + description.delayed + description.behind
    for option, setting, used in (
        ("--max-messages", Setting.MESSAGES_MAX, count),
        ("--max-bytes", Setting.BYTES_MAX, description.held_bytes),
    ):
        maximum = int(description.settings.get(setting, 0))
        if maximum and 100 * used > NEAR_PERCENT * maximum:
            return CrowdedQueue(name, count, description.delayed, 100 * used // maximum, option)
    return None
