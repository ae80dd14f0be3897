"""Finds out what became of a job, and where its workflow is.

Only reads are sent, so a token with the role `read` is enough, and the parts of the result may be
from slightly different moments.

- A JobKeys object is a job's queue and id, and its attributes are the names of the job's keys.
- A workflow stores an *entry* for each step or wait. Its *timeline* has a *row*, a dict for
  display, for each entry. A row's `seconds` is its duration, and None until it has ended. Its
  `state` is "waiting" for a wait that has no stored result and has not timed out. Such a wait is
  *open*.
- A *gather* is a wait for child jobs.
- A message is *waiting* if it was released with a delay, which is not a failure.
- `local` is the address of the node to read from, or None for the leader.
"""

import contextlib
import json
import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftnet.client.calls import keys, messages, stepreader
from raftnet.client.calls.operation import Steps
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.results import JobOutcome, JobProgress
from raftnet.client.values.storedsteps import Entries
from raftnet.client.values.timelines import (
    CANCELLED_REASON,
    FAILING_MAX,
    UNREADABLE,
    excerpt,
    timeline,
)
from raftnet.client.values.unstarted import Unstarted
from raftnet.errors import MalformedError, RefusedError
from raftnet.input.jsonbounds import parse_json
from raftnet.wire import reservedkeys
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import JobKeys

STEPS_MAX = 500
_PENDING_MAX = 10  # the most children of one gather that are listed although they have not failed
_GATHERS_MAX = 10  # the most gathers whose children are read
_SEARCHES_MAX = 40  # the most requests that search one queue for retrying children
_PROGRESS_LENGTH = 1024  # a longer progress report is cut
_VALUE_BYTES_MAX = 8192  # `_read_keys` cuts a longer value
_KEY_BYTES_MAX = 255
_ENDED_STATES = {"done", "failed", "unknown"}
_PARENT = re.compile("(.+)" + reservedkeys.STEPS.folder + "([0-9]{1,20})/[0-9.]+", re.DOTALL)
_HELD = re.compile(reservedkeys.HELD.pattern)


class Extent(NamedTuple):
    """How much to list of a large workflow."""

    steps: int = STEPS_MAX  # the newest ones; older steps are listed only while they wait
    more_children: int = 0  # of each gather, beyond the usual numbers


_USUAL = Extent()


@dataclass
class Details:
    """The stored facts about a job beside its message. `steps` are the rows of a timeline, of which
    `omitted` finished ones are left out. `gaps` says what could not be read."""

    outcome: JobOutcome = field(default_factory=lambda: JobOutcome.of(b""))
    progress: str | None = None
    parent: JobKeys | None = None
    is_held: bool = False  # whether the job waits for the commit of a database transaction
    unstarted: Unstarted | None = None  # set while the job waits because a worker cannot start it
    steps: list[dict[str, Any]] = field(default_factory=list)
    omitted: int = 0
    gaps: list[str] = field(default_factory=list)


def details(
    job: JobKeys,
    message: Listed | None,
    now: float,
    local: str | None = None,
    extent: Extent = _USUAL,
) -> Steps[Details]:
    """Read the details of a job. `message` is its message with the whole body, or None if that no
    longer exists."""
    job_details = Details()
    if message is not None and message.origin:  # a dead letter's keys are under its original queue
        job = job._replace(queue=message.origin.decode(errors="surrogateescape"))
    if len(to_bytes(job.queue)) > JOB_QUEUE_BYTES_MAX:  # such a queue cannot have jobs' keys
        return job_details
    # Even with a shorter queue name, the names of some keys may be too long.
    with contextlib.suppress(MalformedError):
        outcome_item = yield keys.get(job.result, local)
        if outcome_item:
            job_details.outcome = JobOutcome.of(outcome_item.value)
        reports = yield from progress_of([job], local)
        job_details.progress = reports.get(job)
        yield from _read_steps(job, job_details, now, local, extent)
        if message is not None and message.waiting:
            # If a worker gave the job back because it could not start it, read that worker's error.
            job_details.unstarted = yield from unstarted_of(job, local)
    if message:
        # Ignore a body that is not JSON with a field `parent`, and a read that is refused.
        with contextlib.suppress(MalformedError, RefusedError, *UNREADABLE):
            yield from _read_parent_and_held(message, job_details, local)
    return job_details


def _read_parent_and_held(message: Listed, result: Details, local: str | None) -> Steps[None]:
    """Set `result.parent` and `result.is_held` from the message's body.

    The body's field "parent" holds the name of a key, and has two uses. For a child job, the name
    contains the parent's queue and id. For a job that is held until a database transaction commits,
    the key exists until that commit.
    """
    key = parse_json(message.message)["parent"]
    match = _PARENT.fullmatch(key)  # QUEUE/steps/ID/...
    if match:
        parent_queue, parent_id = match.groups()
        if to_bytes(parent_queue):  # never empty; this raises if the name cannot be encoded
            result.parent = JobKeys(parent_queue, int(parent_id))
    if _HELD.fullmatch(key):  # QUEUE/held/...
        held_item = yield keys.get(key, local)
        result.is_held = bool(held_item)


def _read_steps(
    job: JobKeys, result: Details, now: float, local: str | None, extent: Extent
) -> Steps[None]:
    """Put the job's timeline into the result, with the children of its open gathers. Errors are
    noted in `result.gaps`."""
    steps_item = yield keys.get(job.steps, local)
    if not steps_item:
        return
    try:
        stored = yield from stepreader.read_steps(job, steps_item, local)
        entries = stored.entries()
        rows = timeline(entries, now, FAILING_MAX + extent.more_children)
        # Keep the newest rows, and at most as many older ones that are still waiting.
        kept_rows = [
            row
            for index, row in enumerate(rows.values())
            if row["state"] == "waiting" or index >= len(rows) - extent.steps
        ]
        result.steps = kept_rows[-2 * extent.steps :]
        result.omitted = len(rows) - len(result.steps)

        # A gather's entry has "ids" only while its children are enqueued and it has no results.
        open_gathers = [
            key
            for key, row in rows.items()
            if row["kind"] == "gather" and row["state"] == "waiting" and "ids" in entries[key]
        ]
        for key in open_gathers[-_GATHERS_MAX:]:
            row = rows[key]  # the same dict as in `result.steps`
            row |= yield from _read_children(job, entries[key], result.gaps, local, extent)
            # A gather that raises ChildError stores its duration but no results, so it still looks
            # open. Recognize it by that duration, and by all its children having ended.
            if row["seconds"] is not None and row["counts"].keys() <= _ENDED_STATES:
                row["state"] = "failed"
    except RefusedError as error:
        result.gaps.append(f"the children cannot be read: {error}")
    except (MalformedError, *UNREADABLE):
        result.gaps.append(
            "the stored steps cannot be read: they are damaged, or have just changed"
        )


def waits_of(job: JobKeys, now: float) -> Steps[list[dict[str, Any]] | None]:
    """Return the timeline's rows for the open waits of a workflow, read with one request.

    Returns None if the job has no readable steps, and an empty list if they are too large for one
    request.
    """
    with contextlib.suppress(MalformedError, *UNREADABLE):
        entries = yield from stepreader.read_small_steps(job)  # {} if they are too large
        if entries is not None:
            waits = {key: entry for key, entry in entries.items() if not key.startswith("step ")}
            # A failed gather also has the state "waiting", but it has a duration.
            return [
                row
                for row in timeline(waits, now).values()
                if row["state"] == "waiting" and row["seconds"] is None
            ]
    return None


def unstarted_of(job: JobKeys, local: str | None = None) -> Steps[Unstarted | None]:
    """Return the record that a worker stores when it cannot start a job and gives it back with a
    delay. Returns None if there is no such record, or if that delay is over."""
    with contextlib.suppress(MalformedError):
        item = yield keys.get(job.unstarted, local)
        unstarted = Unstarted.of(item)
        if unstarted.is_current:
            return unstarted
    return None


def progress_of(jobs: list[JobKeys], local: str | None = None) -> Steps[dict[JobKeys, str]]:
    """Return the newest progress report of each job that has one, for display. It is JSON text, cut
    off after _PROGRESS_LENGTH characters."""
    values = yield from _read_keys((job.progress for job in jobs), local)
    reports = {}
    for job in jobs:
        with contextlib.suppress(*UNREADABLE):  # the job has no report, or an invalid one
            value = parse_json(values[to_bytes(job.progress)])["value"]
            reports[job] = excerpt(json.dumps(value, ensure_ascii=False), _PROGRESS_LENGTH)
    return reports


def _read_keys(names: Iterable[str], local: str | None) -> Steps[dict[bytes, bytes]]:
    """Return the value of each of these keys that exists, cut off after _VALUE_BYTES_MAX bytes.

    The keys have the form FOLDER/ID. They are read with listings, so that keys with neighbouring
    ids share a request.
    """
    # A longer name is not a valid key, so it cannot exist.
    wanted = {key for key in map(to_bytes, names) if len(key) <= _KEY_BYTES_MAX}
    ordered = sorted(wanted)
    values: dict[bytes, bytes] = {}
    first_unread = 0  # an index into `ordered`
    while first_unread < len(ordered):
        first_key = ordered[first_unread]
        folder, _, digits = first_key.rpartition(b"/")
        # Ask for as many rows as there are wanted keys among the next KEYS_PAGE ids. Keys are
        # sorted as text, in which "1000" does not follow "999". So only count ids with the same
        # number of digits: from 950, stop at 999.
        last_id = min(int(digits) + keys.KEYS_PAGE - 1, 10 ** len(digits) - 1)
        end = bisect_right(ordered, b"%b/%d" % (folder, last_id), lo=first_unread + 1)
        limit = min(end - first_unread, keys.KEYS_PAGE)
        # A listing begins after a given key. So make up one that sorts just before the first key:
        # lower its last digit by one, and append the highest byte.
        after = first_key[:-1] + bytes([digits[-1] - 1, 0xFF])
        has_more, rows = yield keys.page(folder + b"/", after[:_KEY_BYTES_MAX], limit, local)
        values |= {key: value[:_VALUE_BYTES_MAX] for key, _, value in rows if key in wanted}

        if has_more:
            listed_up_to = rows[-1][0]  # the last row's key
        else:
            listed_up_to = folder + b"/\xff"  # after all ids in the folder
        first_unread = bisect_right(ordered, listed_up_to, lo=first_unread + 1)
    return values


def _read_children(
    parent: JobKeys, entry: Entries, gaps: list[str], local: str | None, extent: Extent
) -> Steps[dict[str, Any]]:
    """Return the fields `counts`, `cancelled` and `children` for the row of an open gather.

    `counts` has the number of children in each state. `children` lists the failing ones, and a few
    that are pending. `entry` is the gather's stored entry, and `gaps` gets a line if some children
    could not be found.
    """
    # The entry has three lists, in the order of the children. "queues" and "tasks" are run-length
    # encoded: ("mail", 3) stands for three children in a row.
    queues = _expand_runs(entry["queues"])
    task_names = _expand_runs(entry["tasks"])
    children = map(JobKeys, queues, map(int, entry["ids"]))
    tasks = dict(zip(children, task_names))  # the name of each child's task
    values = yield from _read_keys((child.result for child in tasks), local)
    outcomes = {child: JobOutcome.of(values.get(to_bytes(child.result), b"")) for child in tasks}
    pending = [child for child in tasks if outcomes[child].state == "pending"]
    listed = yield from _find_messages(parent, pending, len(tasks), gaps, local)

    counts = Counter[str]()
    failing = []  # (child, state, reason)
    others = []
    for child, (state, data) in outcomes.items():
        if state == "pending":
            message = listed.get(child)
            reason = ""
            if message and not message.waiting:
                # The reason of its last failure, or "". That does not depend on `now_ms`.
                reason = JobProgress.of(message, now_ms=0).reason
            if reason:
                state = "retrying"
                failing.append((child, state, reason))
            else:
                others.append((child, state, reason))
        elif state in ("failed", "unknown"):
            failing.append((child, state, data.decode(errors="replace")))
        counts[state] += 1

    rows = []
    more = extent.more_children
    for child, state, reason in failing[: FAILING_MAX + more] + others[: _PENDING_MAX + more]:
        fields = {"task": excerpt(tasks[child]), "state": state, "reason": excerpt(reason)}
        rows.append(child._asdict() | fields)
    cancelled = sum((state, reason) == ("failed", CANCELLED_REASON) for _, state, reason in failing)
    return {"counts": counts, "cancelled": cancelled, "children": rows}


def _expand_runs(runs: Iterable[tuple[object, int]]) -> Iterator[str]:
    """Expand pairs (name, count): `[("a", 2), ("b", 1)]` gives "a", "a", "b". The result is lazy,
    because the counts come from a stored value that may be damaged, and so may be huge."""
    return (str(name) for name, count in runs for _ in range(count))


def _find_messages(
    parent: JobKeys, pending: list[JobKeys], child_count: int, gaps: list[str], local: str | None
) -> Steps[dict[JobKeys, Listed]]:
    """Return the messages of a gather's pending children, as far as they are worth showing.

    The first _PENDING_MAX children are looked up by id. Of the others, only those that are retrying
    are searched for. If that search is incomplete, add a line to `gaps`. `child_count` is the
    number of all the gather's children.
    """
    listed: dict[JobKeys, Listed] = {}
    for child in pending[:_PENDING_MAX]:
        _, page = yield from messages.listing(
            to_bytes(child.queue),
            limit=1,
            local=local,
            state=None,
            id=child.id,
            find=None,
            after=None,
            preview=1,  # only one byte of the body
            requests_max=1,
        )
        if page:
            listed[child] = page[0]

    # The body of every child refers to its parent with a text that contains "/steps/PARENT_ID/".
    parent_reference = f"{reservedkeys.STEPS.folder}{parent.id}/"
    for queue in dict.fromkeys(child.queue for child in pending[_PENDING_MAX:]):
        _, page = yield from messages.listing(
            to_bytes(queue),
            limit=child_count,
            local=local,
            state="retrying",
            id=None,
            find=parent_reference,
            after=None,
            preview=1,  # only one byte of the body
            requests_max=_SEARCHES_MAX,
        )
        listed |= {JobKeys(queue, message.id): message for message in page}
        # The node finds retrying messages by scanning all delayed ones. `page.after` is set if that
        # scan has stopped early. Nothing is missing, though, if the page already has every retrying
        # message of the queue, or every child.
        if page.after and len(page) < min(page.counts.retrying, child_count):
            gaps.append("there are too many delayed messages to find all retrying children")
    return listed
