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
import time
from collections.abc import Iterator, Sequence
from typing import Any

from raftnet.client import JobOutcome, KeyItem, LeasedMessage, RaftnetError, Reject
from raftnet.client.values.checks import group_name
from raftnet.client.values.results import read_result
from raftnet.tasks.calls import OPERATIONS_MAX, Call, Operation, merged
from raftnet.tasks.checkpoints import DAY_S, DELAY_MAX_S, KEPT_S, Checkpoints, TaskError

CHECK_S_MIN, CHECK_S_MAX = 5.0, 600.0
_MARKER_S = 365 * DAY_S
Child = tuple[str, int]     # queue and id


class ChildError(Reject):
    """A child of `gather` has failed. Unless the task catches this, it becomes a dead letter."""


# --- in the parent


def gather(store: Checkpoints, name: str, calls: Sequence[Call[Any]], errors: bool,
           now: float) -> dict[str, Any]:
    """Return the entry of a finished gather, or leave the task's function to wait. `tasks` has the
    children's names as [name, count], `results` their JSON values, and `failed` has
    [state, reason] by position."""
    with store.lock, store.guarded():
        if name not in store.entries:
            _enqueue(store, name, calls, now)
        entry = store.entries[name]
        if "marker" in entry:
            _start(store, name, entry)
        if "results" not in entry:
            _collect(store, name, entry, errors, now)
        if "ids" in entry:
            *first, last = _batches([{"delete": _job_key(child)} for child in _children(entry)]
                                    ) or [[]]
            if first:
                store.save()
            for deletes in first:
                store.execute(deletes)
            del entry["ids"], entry["queues"], entry["since"]
            store.save(*last)
        return entry


def expanded(runs: list[list[Any]]) -> list[Any]:
    """Return the items of a list of [item, count]."""
    return [item for item, count in runs for _ in range(count)]


def _runs(items: Iterator[str]) -> list[list[Any]]:
    return [[item, len(list(same))] for item, same in itertools.groupby(items)]


def _enqueue(store: Checkpoints, name: str, calls: Sequence[Call[Any]], now: float) -> None:
    message = store.message
    marker = f"{store.key}/{message.delivery}.{len(store.entries)}"
    operations = merged(call.operation(now, parent=marker) | {"keep": KEPT_S} for call in calls)
    for each in operations:
        if each["delay"] or each["dedup"] or each["enqueue"] == message.queue and (
                message.group and group_name(each["group"]) == group_name(message.group)):
            raise TaskError(f"{name}: a child cannot have a delay, a dedup id or its parent's "
                            "group: remove that option")
    entry = store.entries[name] = {"tasks": _runs(call.task for call in calls), "since": now,
                                   "queues": _runs(call.options["queue"] for call in calls),
                                   "marker": marker}
    found = store.save({"put": marker, "value": "", "ttl": _MARKER_S},
                       *(each | {"delay": DELAY_MAX_S} for each in operations))
    entry["ids"] = [id for ids in found[1:] for id in ids]


def _start(store: Checkpoints, name: str, entry: dict[str, Any]) -> None:
    """Store the ids of the enqueued children, and end their delay."""
    client, queues = store.message.client, expanded(entry["queues"])
    if "ids" not in entry:
        text = "".join(entry["marker"].rpartition("/steps/")[1:]) + '"'
        found = {queue: iter(sorted(listed.id for listed in client.queue(queue).inspect(
            len(queues), state="delayed", find=text, preview=1)[1]))
            for queue in set(queues)}
        entry["ids"] = [next(found[queue], 0) for queue in queues]
        if not all(entry["ids"]):
            del store.entries[name]         # the others keep their marker, so they never run
            store.save()
            raise ChildError(f"{name}: children were removed before they could start: redrive this "
                             "job to start all of them again")
    store.save()
    for queue in dict.fromkeys(queues):
        client.queue(queue).promote([id for its, id in _children(entry) if its == queue])
    store.save({"delete": entry.pop("marker")})


def _collect(store: Checkpoints, name: str, entry: dict[str, Any], errors: bool,
             now: float) -> None:
    children = _children(entry)
    outcomes: list[JobOutcome] = []
    for some in reversed(_batches(children)):       # the last ones are usually still pending
        found = list(map(_outcome, store.execute([{"get": _job_key(child)} for child in some])))
        if pending := [child for child, (state, _) in zip(some, found) if state == "pending"]:
            store.wait(min(max((now - entry["since"]) / 4, CHECK_S_MIN), CHECK_S_MAX), pending[-1])
        outcomes[:0] = found
    failed = {str(place): [state, data.decode(errors="replace")]
              for place, (state, data) in enumerate(outcomes) if state != "done"}
    if failed and not errors:
        place, (state, reason) = next(iter(failed.items()))
        queue, id = children[int(place)]
        raise ChildError(f"{name}: {len(failed)} of {len(children)} children failed; job {id} of "
                         f"{queue}: {reason or state}")
    entry["failed"] = failed
    entry["results"] = [read_result(data) if state == "done" else None for state, data in outcomes]


def release(store: Checkpoints) -> None:
    """Store the entries and give the message back, until the job's wait is over."""
    message, seconds, awaited = store.message, store.wait_s, list(store.awaited)
    found = store.save(
        *({"get": _job_key(child)} for child in awaited),
        *({"put": _awaited_key(child), "json": [message.queue, message.id], "ttl": seconds}
          for child in awaited), {"release": message, "delay": seconds})
    if ended := [child for child, item in zip(awaited, found) if _outcome(item).state != "pending"]:
        with contextlib.suppress(RaftnetError):
            message.client.execute([{"delete": _awaited_key(child)} for child in ended])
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
    message = store.message
    store.execute([{"ack": message}, {"delete": _job_key((message.queue, message.id))}])


def take_request(message: LeasedMessage) -> list[Operation]:
    """Return the operations that read and delete the parent's request to be woken."""
    key = _awaited_key((message.queue, message.id))
    return [{"get": key}, {"delete": key}]


def wake(message: LeasedMessage, request: KeyItem | None) -> None:
    """End the wait of the parent that has made this request."""
    if request is not None:
        queue, id = request.json()
        with contextlib.suppress(RaftnetError):
            message.client.queue(queue).promote(id)


def _children(entry: dict[str, Any]) -> list[Child]:
    return list(zip(expanded(entry["queues"]), entry["ids"], strict=True))


def _batches(items: list[Any]) -> list[list[Any]]:
    return [items[at:at + OPERATIONS_MAX] for at in range(0, len(items), OPERATIONS_MAX)]


def _outcome(item: KeyItem | None) -> JobOutcome:
    return JobOutcome.of(item.value if item else b"")


def _job_key(child: Child) -> str:
    return "{}/jobs/{}".format(*child)


def _awaited_key(child: Child) -> str:
    return "{}/awaited/{}".format(*child)
