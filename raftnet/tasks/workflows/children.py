"""The children of `gather`: starting each exactly once, waiting for them, and waking the parent.

A transaction cannot store the ids that it creates. So the children are enqueued with the longest
delay, together with a *marker*: a key that their field `parent` names. Then their ids are stored,
they are promoted, which ends their delay, and the marker is deleted. A run that finds no stored ids
searches the queues for the marker's name. If the parent ends before it has promoted its children,
they find the marker after their delay, and are dropped.

Each child's *job key* (`JobKeys.result`) has its state and result. The parent asks its last pending
child to wake it, through that child's key `awaited`. That only shortens the wait: the parent also
wakes up periodically.

A parameter `key` is the name of a gather's entry, such as "gather pages". The entry's fields show
how far the gather is: it has `marker` until the children are started, and in the end `results`, or
`late` after a timeout. docs/internals/stored-formats.md lists all fields.
"""

import contextlib
import itertools
import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from raftnet.client import (
    JobOutcome,
    KeyItem,
    LeasedMessage,
    RaftnetError,
    RefusedError,
    Reject,
    Status,
)
from raftnet.client.values.checks import group_name
from raftnet.client.values.results import read_result
from raftnet.client.values.storedsteps import KEPT_S, children_of, expanded
from raftnet.tasks.calls import OPERATIONS_MAX, Call, Operation, merged
from raftnet.tasks.serialization import scalars
from raftnet.tasks.workflows import matching, parts
from raftnet.tasks.workflows.checkpoints import (
    DAY_S,
    DELAY_MAX_S,
    Checkpoints,
    TaskError,
)
from raftnet.tasks.workflows.runstate import Pending, TimedOut, is_due
from raftnet.wire.queuecommands import Setting
from raftnet.wire.reservedkeys import STEPS, JobKeys

# A parent checks its children again after a quarter of the time that it has waited, within these
# bounds.
CHECK_S_MIN = 5.0
CHECK_S_MAX = 600.0
MARKER_S = 365 * DAY_S  # the time to live of a marker
_LEFT = "left "  # the prefix of the entry that lists children whose job keys must be deleted
_marker_numbers = itertools.count()

Entry = dict[str, Any]


class ChildError(Reject):
    """A child of `gather` has failed. Unless the task catches this, it becomes a dead letter."""

    __module__ = "raftnet.tasks.children"  # see ../formerlayout.py


# --- in the parent


def gather(
    store: Checkpoints,
    key: str,
    calls: Sequence[Call[Any]],
    accepts_errors: bool,
    deadline: float | None,
    inherited_groups: object,
) -> Entry | Pending:
    """Take a gather as far as possible, from wherever an earlier run has stopped.

    Returns its entry if it has finished, or else Pending. Raises ChildError or TimedOut.
    `inherited_groups` is the field `groups` of the job's own message: its ancestors' groups."""
    with store.guarded():
        if key not in store.entries:
            _enqueue_children(store, key, calls, deadline, inherited_groups)
        if "marker" in store.entries[key]:
            _start_children(store, key)

        entry = store.entries[key]
        if "results" not in entry and "late" not in entry:
            if deadline is not None and "until" not in entry:  # a deploy has added the timeout
                store.note({key: entry | {"until": deadline}})
            pending = _collect_results(store, key, accepts_errors)
            if pending:
                return pending

        entry = store.entries[key]
        _clean_up_children(store, key, has_timed_out="late" in entry)
    if "late" in entry:
        raise TimedOut(
            f"{key}: the children did not end in time: catch TimeoutError to continue without them"
        )
    return entry


def _enqueue_children(
    store: Checkpoints,
    key: str,
    calls: Sequence[Call[Any]],
    deadline: float | None,
    inherited_groups: object,
) -> None:
    """Enqueue the children with the longest delay, in one transaction with the marker and the
    gather's entry. Their ids are added to the entry in memory; `_start_children` stores them."""
    message = store.message
    now = store.now()
    marker = store.keys.children_marker(message.delivery, next(_marker_numbers))
    groups = _ancestor_groups(message, inherited_groups)
    enqueues = merged(
        call.operation(now, parent=marker, groups=groups) | {"keep": KEPT_S} for call in calls
    )
    _check_options(message, key, enqueues, groups)

    entry: Entry = {
        "tasks": _run_lengths(call.task for call in calls),
        "calls": matching.digests(calls),
        "queues": _run_lengths(call.options["queue"] for call in calls),
        "since": now,
        "marker": marker,
    }
    if deadline is not None:
        entry["until"] = deadline
    put_marker = {"put": marker, "value": "", "ttl": MARKER_S}
    delayed_enqueues = [enqueue | {"delay": DELAY_MAX_S} for enqueue in enqueues]
    _, *id_lists = store.save({key: entry}, put_marker, *delayed_enqueues)
    store.note({key: entry | {"ids": list(itertools.chain.from_iterable(id_lists))}})


def _run_lengths(names: Iterator[str]) -> list[list[Any]]:
    """Compress a, a, b to [[a, 2], [b, 1]]. `expanded` is the inverse."""
    return [[name, len(list(repeats))] for name, repeats in itertools.groupby(names)]


def _ancestor_groups(message: LeasedMessage, inherited: object) -> list[list[str]]:
    """Return [queue, group] of the job and of each of its ancestors that has a group."""
    groups = []
    if isinstance(inherited, list):  # any program may have written the message
        for pair in inherited:
            if isinstance(pair, list) and list(map(type, pair)) == [str, str]:
                groups.append(pair)
    if message.group:
        groups.append([message.queue, message.group])
    return groups


def _check_options(
    message: LeasedMessage, key: str, enqueues: list[Operation], ancestor_groups: list[list[str]]
) -> None:
    """Raise TaskError if a child has an option with which it could not start."""
    child_groups = set()
    for enqueue in enqueues:
        group = group_name(enqueue["group"]).decode(errors="surrogateescape")
        child_groups.add((enqueue["enqueue"], group))
    has_delay_or_dedup = any(enqueue["delay"] or enqueue["dedup"] for enqueue in enqueues)
    if has_delay_or_dedup or (message.queue, message.group) in child_groups:
        raise TaskError(
            f"{key}: a child cannot have a delay, a dedup id or its parent's group: "
            "remove that option"
        )

    # Each waiting ancestor counts towards its group's limit. If the ancestors alone reach the
    # limit, the child is never delivered.
    occupied = Counter((queue, group) for queue, group in ancestor_groups)
    for queue, group in child_groups & occupied.keys():
        limit = message.client.queue(queue).describe().settings[Setting.GROUP_LIMIT]
        if 0 < limit <= occupied[queue, group]:
            raise TaskError(
                f"{key}: a child cannot have the group {group!r:.60} of its ancestor, "
                "because each would wait for the other: remove that option"
            )


def _start_children(store: Checkpoints, key: str) -> None:
    """Store the ids of the enqueued children, end their delay, and delete the marker."""
    entry = store.entries[key]
    if "ids" not in entry:  # the run that enqueued them has died before it could store them
        entry = entry | {"ids": _search_ids(store, entry)}
        if not all(entry["ids"]):  # a child no longer exists
            # Forget the gather. The marker stays, so the remaining children never run.
            store.save({key: None})
            raise ChildError(
                f"{key}: children were removed before they could start: redrive this "
                "job to start all of them again"
            )
    store.save({key: entry})
    for queue, ids in _ids_by_queue(entry).items():
        store.message.client.queue(queue).promote(ids)
    store.save({key: _without(entry, "marker")}, {"delete": entry["marker"]})


def _search_ids(store: Checkpoints, entry: Entry) -> list[int]:
    """Search the delayed messages for the gather's marker, and return the children's ids in the
    order of the calls. A child that no longer exists has the id 0."""
    # The marker is QUEUE/steps/ID/DELIVERY.N. JSON may have escaped QUEUE, so leave that out. The
    # closing quote keeps N = 1 from matching N = 10.
    _, folder, name = entry["marker"].rpartition(STEPS.folder)
    search_text = f'{folder}{name}"'
    queues = expanded(entry["queues"])
    unused_ids = {}
    for queue in dict.fromkeys(queues):
        _, listing = store.message.client.queue(queue).inspect(
            len(queues), state="delayed", find=search_text, preview=1
        )
        unused_ids[queue] = iter(sorted(listed.id for listed in listing))
    return [next(unused_ids[queue], 0) for queue in queues]


def _collect_results(store: Checkpoints, key: str, accepts_errors: bool) -> Pending | None:
    """Store the results if all children have ended, or else the timeout if it has come. Otherwise
    return Pending. Raises ChildError if a child has failed, unless `accepts_errors` is true."""
    entry = store.entries[key]
    now = store.now()
    deadline = entry.get("until", math.inf)
    children = children_of(entry)

    outcomes: list[JobOutcome] = []
    # The last children are the most likely to be pending, so reading them first saves requests.
    for child, outcome in _read_outcomes(store, children[::-1]):
        if outcome.state != "pending":
            outcomes.append(outcome)
        elif is_due(deadline, now):
            # Store this before cancelling the children, or a later run would see them as failed.
            store.save({key: entry | {"late": True}} | _left_entry(key, entry))
            return None
        else:
            check_s = min(max((now - entry["since"]) / 4, CHECK_S_MIN), CHECK_S_MAX)
            return Pending(min(now + check_s, deadline), child)
    outcomes.reverse()

    if not accepts_errors:
        _raise_if_any_failed(key, children, outcomes)
    changes = {key: _finished_entry(entry, outcomes)}
    if len(children) <= OPERATIONS_MAX:
        store.save(changes, *_job_key_deletes(entry))
    else:  # too many deletes for one transaction, so leave them to `_clean_up_children`
        store.save(changes | _left_entry(key, entry))
    return None


def _read_outcomes(
    store: Checkpoints, children: list[JobKeys]
) -> Iterator[tuple[JobKeys, JobOutcome]]:
    """Read the children's job keys, as many at a time as fit into a reply."""
    start = 0
    batch_size = OPERATIONS_MAX
    total_bytes = 0
    while start < len(children):
        batch = children[start : start + batch_size]
        try:
            items = store.request([{"get": child.result} for child in batch])
        except RefusedError as error:
            is_reply_too_large = error.status in (Status.REPLY_FULL, Status.LIMIT)
            if not is_reply_too_large or len(batch) == 1:
                raise
            batch_size = len(batch) // 2
            continue
        start += len(batch)
        job_values = [item.value if item else b"" for item in items]
        total_bytes += sum(map(len, job_values))
        parts.check_size(
            total_bytes, parts.TOTAL_BYTES_MAX, "the results of this job's children are"
        )
        for child, value in zip(batch, job_values, strict=True):
            yield child, JobOutcome.of(value)


def _raise_if_any_failed(key: str, children: list[JobKeys], outcomes: list[JobOutcome]) -> None:
    failures = [
        (child, outcome)
        for child, outcome in zip(children, outcomes, strict=True)
        if outcome.state != "done"
    ]
    if failures:
        child, outcome = failures[0]
        reason = outcome.data.decode(errors="replace") or outcome.state
        raise ChildError(
            f"{key}: {len(failures)} of {len(children)} children failed; job "
            f"{child.id} of {child.queue}: {reason}"
        )


def _finished_entry(entry: Entry, outcomes: list[JobOutcome]) -> Entry:
    """Return a gather's entry with the children's results instead of their ids."""
    results: list[Any] = []
    failed = {}  # by position
    exact_texts = {}  # by position, for results with digits that a float would lose
    for position, (state, data) in enumerate(outcomes):
        if state != "done":
            results.append(None)
            failed[str(position)] = [state, data.decode(errors="replace")]
            continue
        result = read_result(data, scalars.parse_float)
        results.append(result)
        if scalars.has_json_number(result):
            exact_texts[str(position)] = data.decode(errors="surrogatepass")

    finished = _without(entry, "ids", "queues", "since", "until")
    finished["failed"] = failed
    finished["results"] = results
    if exact_texts:
        finished["texts"] = exact_texts
    return finished


def _left_entry(key: str, entry: Entry) -> Entry:
    """Return the entry "left KEY", which lists the children that are left to clean up. If this run
    dies before `_clean_up_children` has finished, the next run finds them there."""
    return {_LEFT + key: {"queues": entry["queues"], "ids": entry["ids"]}}


def _clean_up_children(store: Checkpoints, key: str, has_timed_out: bool) -> None:
    """Delete the job keys of the children in the entry "left KEY", if it exists. After a timeout,
    first cancel the children that are not running."""
    left = store.entries.get(_LEFT + key)
    if not left:
        return
    if has_timed_out:
        # These are separate requests, because one running child would abort a transaction.
        for queue, ids in _ids_by_queue(left).items():
            store.message.client.queue(queue).cancel(ids)
    store.execute_all(_job_key_deletes(left))
    store.note({_LEFT + key: None})


def _ids_by_queue(entry: Entry) -> dict[str, list[int]]:
    ids_by_queue = defaultdict(list)
    for child in children_of(entry):
        ids_by_queue[child.queue].append(child.id)
    return ids_by_queue


def _job_key_deletes(entry: Entry) -> list[Operation]:
    return [{"delete": child.result} for child in children_of(entry)]


def _without(entry: Entry, *fields: str) -> Entry:
    return {field: value for field, value in entry.items() if field not in fields}


def ask_to_wake(parent: JobKeys, child: JobKeys, seconds: float) -> Operation:
    """Return the operation that asks a child to wake its parent, if it ends within this time."""
    return {"put": child.awaited, "json": [parent.queue, parent.id], "ttl": seconds}


def wake_if_ended(parent: LeasedMessage, awaited_children: list[JobKeys]) -> None:
    """Wake a parent that has just been suspended, if a child has ended before it could see the
    parent's request to be woken. If this fails, the parent wakes up after its delay."""
    client = parent.client
    with contextlib.suppress(RaftnetError):
        for child in awaited_children:
            if client.queue(child.queue).job(child.id).state() != "pending":
                client.execute([{"delete": child.awaited}])
                client.queue(parent.queue).promote(parent.id)


# --- in a child


def is_orphan(store: Checkpoints, marker: str) -> bool:
    """Return whether this child was delivered only because its longest delay has passed: its parent
    has never started it."""
    sent = store.message.sent
    # A younger message cannot have waited out that delay, so it needs no request.
    if sent is None or time.time() - sent < DELAY_MAX_S - DAY_S:
        return False
    (marker_item,) = store.execute([{"get": marker}])
    # A child with entries has run before, so its parent has started it.
    return marker_item is not None and not store.entries


def drop(store: Checkpoints) -> None:
    """Remove a child without running it."""
    store.execute([{"ack": store.message}, {"delete": store.keys.result}])


def take_wake_request(child: LeasedMessage) -> list[Operation]:
    """Return the operations that read and delete the parent's request to be woken. Pass the result
    of the first one to `wake_parent`."""
    key = JobKeys(child.queue, child.id).awaited
    return [{"get": key}, {"delete": key}]


def wake_parent(child: LeasedMessage, request: KeyItem | None) -> None:
    """Wake the parent that has asked for it. `request` is the child's key `awaited`, if it exists.
    If this fails, the parent wakes up after its delay."""
    if request is not None:
        queue, id = request.json()
        with contextlib.suppress(RaftnetError):
            child.client.queue(queue).promote(id)
