"""The children of `gather`: starting each exactly once, waiting for them, and waking the parent.

A transaction cannot store the ids that it creates. So the children are enqueued with the longest
delay, together with a marker key that their field `parent` names. Then their ids are stored, they
are promoted, and the marker is deleted. A run that finds no stored ids searches the queues for the
marker's name. If the parent ends before it has promoted them, they find the marker and are dropped.

The children's job keys say whether they have ended. The parent asks its last pending child to wake
it, through the key `QUEUE/awaited/ID`. That only shortens the wait: the parent also checks by time.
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
from raftnet.wire import reservedkeys
from raftnet.wire.queuecommands import Setting
from raftnet.wire.reservedkeys import JobKeys

CHECK_S_MIN, CHECK_S_MAX = 5.0, 600.0
MARKER_S = 365 * DAY_S
_markers = itertools.count()
Entry = dict[str, Any]


class ChildError(Reject):
    """A child of `gather` has failed. Unless the task catches this, it becomes a dead letter."""

    __module__ = "raftnet.tasks.children"        # the name in pickles and Django's records


# --- in the parent


def gather(store: Checkpoints, key: str, calls: Sequence[Call[Any]], errors: bool,
           end: float | None, groups: object) -> Entry | Pending:
    """Return the entry of a finished gather, or Pending. Raises ChildError or TimedOut. `groups` is
    that field of the job's message."""
    with store.guarded():
        if key not in store.entries:
            _enqueue(store, key, calls, end, groups)
        if "marker" in store.entries[key]:
            _start(store, key)
        if "results" not in (entry := store.entries[key]) and "late" not in entry:
            if end is not None and "until" not in entry:        # a deploy has added the timeout
                store.note({key: entry | {"until": end}})
            if pending := _collect(store, key, errors):
                return pending
        entry = store.entries[key]
        if left := store.entries.get(f"left {key}"):
            if "late" in entry:     # not in a transaction, which one running child would abort
                for queue, ids in _by_queue(left).items():
                    store.message.client.queue(queue).cancel(ids)
            store.execute_all(_deletes(left))
            store.note({f"left {key}": None})
    if "late" in entry:
        raise TimedOut(f"{key}: the children did not end in time: catch TimeoutError to continue "
                       "without them")
    return entry


def _runs(items: Iterator[str]) -> list[list[Any]]:
    return [[item, len(list(same))] for item, same in itertools.groupby(items)]


def _enqueue(store: Checkpoints, key: str, calls: Sequence[Call[Any]], end: float | None,
             inherited: object) -> None:
    message, now = store.message, store.now()
    marker = store.keys.children_marker(message.delivery, next(_markers))
    groups = [each for each in (inherited if isinstance(inherited, list) else ())
              if isinstance(each, list) and list(map(type, each)) == [str, str]]
    groups += [[message.queue, message.group]] if message.group else []
    operations = merged(call.operation(now, parent=marker, groups=groups) | {"keep": KEPT_S}
                        for call in calls)
    _check_options(message, key, operations, groups)
    entry = {"tasks": _runs(call.task for call in calls), "calls": matching.digests(calls),
             "queues": _runs(call.options["queue"] for call in calls), "since": now,
             "marker": marker, **({} if end is None else {"until": end})}
    found = store.save({key: entry}, {"put": marker, "value": "", "ttl": MARKER_S},
                       *(each | {"delay": DELAY_MAX_S} for each in operations))
    store.note({key: entry | {"ids": [id for ids in found[1:] for id in ids]}})


def _check_options(message: LeasedMessage, key: str, operations: list[Operation],
                   groups: list[list[str]]) -> None:
    """Raise TaskError for a child that could not start. `groups` are those of its ancestors."""
    wanted = {(each["enqueue"], group_name(each["group"]).decode(errors="surrogateescape"))
              for each in operations}
    if (message.queue, message.group) in wanted or any(
            each["delay"] or each["dedup"] for each in operations):
        raise TaskError(f"{key}: a child cannot have a delay, a dedup id or its parent's group: "
                        "remove that option")
    held = Counter((queue, group) for queue, group in groups)
    for queue, group in wanted & held.keys():
        limit = message.client.queue(queue).describe().settings[Setting.GROUP_LIMIT]
        if 0 < limit <= held[queue, group]:
            raise TaskError(f"{key}: a child cannot have the group {group!r:.60} of its ancestor, "
                            "because each would wait for the other: remove that option")


def _start(store: Checkpoints, key: str) -> None:
    """Store the ids of the enqueued children, and end their delay."""
    client, entry = store.message.client, store.entries[key]
    if "ids" not in entry:
        queues = expanded(entry["queues"])
        text = "".join(entry["marker"].rpartition(reservedkeys.STEPS.folder)[1:]) + '"'
        found = {queue: iter(sorted(listed.id for listed in client.queue(queue).inspect(
            len(queues), state="delayed", find=text, preview=1)[1]))
            for queue in dict.fromkeys(queues)}
        entry = entry | {"ids": [next(found[queue], 0) for queue in queues]}
        if not all(entry["ids"]):
            store.save({key: None})         # the others keep their marker, so they never run
            raise ChildError(f"{key}: children were removed before they could start: redrive this "
                             "job to start all of them again")
    store.save({key: entry})
    for queue, ids in _by_queue(entry).items():
        client.queue(queue).promote(ids)
    store.save({key: _without(entry, "marker")}, {"delete": entry["marker"]})


def _collect(store: Checkpoints, key: str, errors: bool) -> Pending | None:
    """Store the results or the timeout, unless the gather is still pending."""
    entry, now = store.entries[key], store.now()
    children, end = children_of(entry), entry.get("until", math.inf)
    left = {f"left {key}": {"queues": entry["queues"], "ids": entry["ids"]}}
    outcomes: list[JobOutcome] = []
    for child, outcome in _outcomes(store, children[::-1]):     # the last are usually still pending
        if outcome.state != "pending":
            outcomes.append(outcome)
        elif is_due(end, now):      # stored first, or a replay would see cancelled children fail
            store.save({key: entry | {"late": True}} | left)
            return None
        else:
            check_s = min(max((now - entry["since"]) / 4, CHECK_S_MIN), CHECK_S_MAX)
            return Pending(min(now + check_s, end), child)
    outcomes.reverse()
    failed = {str(place): [state, data.decode(errors="replace")]
              for place, (state, data) in enumerate(outcomes) if state != "done"}
    if failed and not errors:
        place, (state, reason) = next(iter(failed.items()))
        queue, id = children[int(place)]
        raise ChildError(f"{key}: {len(failed)} of {len(children)} children failed; job {id} of "
                         f"{queue}: {reason or state}")
    results = [read_result(data, scalars.parse_float) if state == "done" else None
               for state, data in outcomes]
    texts = {str(place): outcomes[place].data.decode(errors="surrogatepass")
             for place, result in enumerate(results) if scalars.has_number(result)}
    done = {key: _without(entry, "ids", "queues", "since", "until")
            | {"failed": failed, "results": results} | ({"texts": texts} if texts else {})}
    if len(children) <= OPERATIONS_MAX:
        store.save(done, *_deletes(entry))
    else:
        store.save(done | left)
    return None


def _outcomes(store: Checkpoints, children: list[JobKeys]) -> Iterator[tuple[JobKeys, JobOutcome]]:
    """Read the children's job keys, as many at a time as fit into a reply."""
    at, count, size = 0, OPERATIONS_MAX, 0
    while some := children[at:at + count]:
        try:
            found = store.request([{"get": child.result} for child in some])
        except RefusedError as error:
            if len(some) == 1 or error.status not in (Status.REPLY_FULL, Status.LIMIT):
                raise
            count = len(some) // 2
            continue
        at, size = at + count, size + sum(len(item.value) for item in found if item)
        parts.check_size(size, parts.TOTAL_BYTES_MAX, "the results of this job's children are")
        yield from zip(some, (JobOutcome.of(item.value if item else b"") for item in found))


def _by_queue(entry: Entry) -> dict[str, list[int]]:
    found = defaultdict(list)
    for queue, id in children_of(entry):
        found[queue].append(id)
    return found


def _deletes(entry: Entry) -> list[Operation]:
    return [{"delete": child.result} for child in children_of(entry)]


def _without(entry: Entry, *names: str) -> Entry:
    return {name: value for name, value in entry.items() if name not in names}


def ask_to_wake(parent: JobKeys, child: JobKeys, seconds: float) -> Operation:
    """Return the operation that asks a child to wake its parent, if it ends within this time."""
    return {"put": child.awaited, "json": list(parent), "ttl": seconds}


def wake_if_ended(message: LeasedMessage, awaited: list[JobKeys]) -> None:
    """End the wait that a parent has just begun, if a child has ended too early to wake it."""
    with contextlib.suppress(RaftnetError):
        for child in awaited:
            if message.client.queue(child.queue).job(child.id).state() != "pending":
                message.client.execute([{"delete": child.awaited}])
                message.client.queue(message.queue).promote(message.id)


# --- in a child


def is_orphan(store: Checkpoints, marker: str) -> bool:
    """Return whether the parent has never started this child."""
    sent = store.message.sent
    if sent is None or time.time() - sent < DELAY_MAX_S - DAY_S:
        return False
    return store.execute([{"get": marker}])[0] is not None and not store.entries


def drop(store: Checkpoints) -> None:
    """Remove a child without running it."""
    store.execute([{"ack": store.message}, {"delete": store.keys.result}])


def take_request(message: LeasedMessage) -> list[Operation]:
    """Return the operations that read and delete the parent's request to be woken."""
    key = JobKeys(message.queue, message.id).awaited
    return [{"get": key}, {"delete": key}]


def wake(message: LeasedMessage, request: KeyItem | None) -> None:
    """End the wait of the parent that has made this request."""
    if request is not None:
        queue, id = request.json()
        with contextlib.suppress(RaftnetError):
            message.client.queue(queue).promote(id)
