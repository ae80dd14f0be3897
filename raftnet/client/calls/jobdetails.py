"""Finds out what became of a job, and where its workflow is. Only reads are sent, so a token with
the role `read` is enough, and the parts of the result may be from slightly different moments."""

import contextlib
import json
import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from raftnet.client.calls import keys, messages, stepreader
from raftnet.client.calls.steps import Steps
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.results import JobOutcome, JobProgress
from raftnet.client.values.storedsteps import Entries
from raftnet.client.values.timelines import FAILING_MAX, UNREADABLE, excerpt, timeline
from raftnet.client.values.unstarted import Unstarted
from raftnet.errors import MalformedError, RefusedError
from raftnet.wire import reservedkeys
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import JobKeys

STEPS_MAX = 500
_PENDING_MAX = 10  # listed children of one gather that have not failed
_GATHERS_MAX = 10  # whose children are read
_SEARCHES_MAX = 40  # requests for the retrying children in one queue
_PARENT = re.compile("(.+)" + reservedkeys.STEPS.folder + "([0-9]{1,20})/[0-9.]+", re.DOTALL)
_HELD = re.compile(reservedkeys.HELD.pattern)


@dataclass
class Details:
    """The stored facts about a job beside its message. `steps` are the rows of a timeline, of which
    `omitted` finished ones are left out. `gaps` says what could not be read."""

    outcome: JobOutcome = field(default_factory=lambda: JobOutcome.of(b""))
    progress: str | None = None
    parent: JobKeys | None = None
    is_held: bool = False  # until a database transaction commits
    unstarted: Unstarted | None = None  # while the job waits for that reason
    steps: list[dict[str, Any]] = field(default_factory=list)
    omitted: int = 0
    gaps: list[str] = field(default_factory=list)


def details(
    job: JobKeys, message: Listed | None, now: float, local: str | None = None
) -> Steps[Details]:
    """Read the details of a job, given its whole message if that still exists."""
    found = Details()
    if message is not None and message.origin:
        job = job._replace(queue=message.origin.decode(errors="surrogateescape"))
    if len(to_bytes(job.queue)) > JOB_QUEUE_BYTES_MAX:
        return found
    with contextlib.suppress(MalformedError):  # the name leaves no room for some key
        if item := (yield keys.get(job.result, local)):
            found.outcome = JobOutcome.of(item.value)
        found.progress = (yield from progress_of([job], local)).get(job)
        yield from _read_steps(job, found, now, local)
        if message is not None and message.waiting:
            found.unstarted = yield from unstarted_of(job, local)
    with contextlib.suppress(MalformedError, RefusedError, *UNREADABLE):
        marker = json.loads(message.message)["parent"] if message else ""
        if (parent := _PARENT.fullmatch(marker)) and to_bytes(parent[1]):
            found.parent = JobKeys(parent[1], int(parent[2]))
        found.is_held = bool(_HELD.fullmatch(marker) and (yield keys.get(marker, local)))
    return found


def _read_steps(job: JobKeys, found: Details, now: float, local: str | None) -> Steps[None]:
    if not (item := (yield keys.get(job.steps, local))):
        return
    try:
        stored = yield from stepreader.read_steps(job, item, local)
        entries = stored.entries()
        rows = timeline(entries, now)
        found.steps = [
            row
            for at, row in enumerate(rows.values())
            if row["state"] == "waiting" or at >= len(rows) - STEPS_MAX
        ]
        found.steps = found.steps[-2 * STEPS_MAX :]
        found.omitted = len(rows) - len(found.steps)
        for key in [
            key
            for key, row in rows.items()
            if row["kind"] == "gather" and row["state"] == "waiting" and "ids" in entries[key]
        ][-_GATHERS_MAX:]:
            rows[key] |= yield from _read_children(job, entries[key], found.gaps, local)
            if rows[key]["seconds"] is not None and rows[key]["counts"].keys() <= {
                "done",
                "failed",
                "unknown",
            }:
                rows[key]["state"] = "failed"  # it has raised ChildError
    except RefusedError as error:
        found.gaps.append(f"the children cannot be read: {error}")
    except (MalformedError, *UNREADABLE):
        found.gaps.append("the stored steps cannot be read: they are damaged, or have just changed")


def waits_of(job: JobKeys, now: float) -> Steps[list[dict[str, Any]] | None]:
    """Return the open waits of a workflow with one request, or None for any other job. The list is
    empty if the steps are too large for that."""
    with contextlib.suppress(MalformedError, *UNREADABLE):
        entries = yield from stepreader.read_small_steps(job)
        if entries is not None:
            waits = {key: entry for key, entry in entries.items() if not key.startswith("step ")}
            return [
                row
                for row in timeline(waits, now).values()
                if row["state"] == "waiting" and row["seconds"] is None
            ]
    return None


def unstarted_of(job: JobKeys, local: str | None = None) -> Steps[Unstarted | None]:
    """Return the record of a waiting job, if it waits because a worker could not start it."""
    with contextlib.suppress(MalformedError):
        unstarted = Unstarted.of((yield keys.get(job.unstarted, local)))
        if unstarted.is_current:
            return unstarted
    return None


def progress_of(jobs: list[JobKeys], local: str | None = None) -> Steps[dict[JobKeys, str]]:
    """Return the newest report of each job that has one, as JSON text."""
    values, found = (yield from _read_keys((job.progress for job in jobs), local)), {}
    for job in jobs:
        with contextlib.suppress(*UNREADABLE):
            value = json.loads(values[to_bytes(job.progress)])["value"]
            found[job] = excerpt(json.dumps(value, ensure_ascii=False), 1024)
    return found


def _read_keys(names: Iterable[str], local: str | None) -> Steps[dict[bytes, bytes]]:
    """Return the start of the values of keys that end in an id. Neighbours share a request."""
    wanted = {key for key in map(to_bytes, names) if len(key) < 256}
    ordered, found, at = sorted(wanted), dict[bytes, bytes](), 0
    while at < len(ordered):
        folder, _, id = ordered[at].rpartition(b"/")
        end = bisect_right(
            ordered,
            b"%b/%d" % (folder, min(int(id) + keys.KEYS_PAGE - 1, 10 ** len(id) - 1)),
            at + 1,
        )
        before = (ordered[at][:-1] + bytes([id[-1] - 1, 0xFF]))[:255]
        more, items = yield keys.page(folder + b"/", before, min(end - at, keys.KEYS_PAGE), local)
        found |= {key: value[:8192] for key, _, value in items if key in wanted}
        at = bisect_right(ordered, items[-1][0] if more else folder + b"/\xff", at + 1)
    return found


def _read_children(
    parent: JobKeys, entry: Entries, gaps: list[str], local: str | None
) -> Steps[dict[str, Any]]:
    """Count the children of an open gather. List the failing ones, and a few that are pending."""
    queues, names = (
        (str(each) for each, count in entry[runs] for _ in range(count))
        for runs in ("queues", "tasks")
    )
    tasks = dict(zip(map(JobKeys, queues, map(int, entry["ids"])), names))
    values = yield from _read_keys((child.result for child in tasks), local)
    outcomes = {child: JobOutcome.of(values.get(to_bytes(child.result), b"")) for child in tasks}
    pending = [child for child in tasks if outcomes[child].state == "pending"]
    listed: dict[JobKeys, Listed] = {}
    for child in pending[:_PENDING_MAX]:
        _, page = yield from messages.listing(
            to_bytes(child.queue), 1, local, None, child.id, None, None, 1, 1
        )
        if page:
            listed[child] = page[0]
    names_parent = f"{reservedkeys.STEPS.folder}{parent.id}/"  # a part of the marker
    for queue in dict.fromkeys(child.queue for child in pending[_PENDING_MAX:]):
        _, page = yield from messages.listing(
            to_bytes(queue),
            len(tasks),
            local,
            "retrying",
            None,
            names_parent,
            None,
            1,
            _SEARCHES_MAX,
        )
        listed |= {JobKeys(queue, each.id): each for each in page}
        if page.after and len(page) < min(page.counts.retrying, len(tasks)):
            gaps.append("there are too many delayed messages to find all retrying children")
    counts, failing, others = Counter[str](), list[Any](), list[Any]()
    for child, (state, data) in outcomes.items():
        if message := state == "pending" and listed.get(child):
            reason = "" if message.waiting else JobProgress.of(message, 0).reason
            state = "retrying" if reason else state
            (failing if reason else others).append((child, state, reason))
        elif state in ("failed", "unknown"):
            failing.append((child, state, data.decode(errors="replace")))
        counts[state] += 1
    return {
        "counts": counts,
        "children": [
            child._asdict()
            | {"task": excerpt(tasks[child]), "state": state, "reason": excerpt(reason)}
            for child, state, reason in failing[:FAILING_MAX] + others[:_PENDING_MAX]
        ],
    }
