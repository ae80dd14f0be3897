"""The records of a queue's history as JSON and sentences, for `inspect` and the dashboard.

A queue's *history* has a *record* for each finished job, if its worker pools keep one. The record
of a workflow also lists the workflow's *steps*.
"""

from raftnet.input.searchtext import as_bytes
from raftnet.report.jobtexts import Step
from raftnet.report.jsonforms import Object, printable, text_object
from raftnet.report.statusview import duration
from raftnet.report.storedcalls import stored_call
from raftnet.workers.activity.history.records import MESSAGE_BYTES, Record
from raftnet.workers.activity.history.search import Period

STATUS_TEXTS = {
    "done": "is done",
    "failed": "has failed",
    "cancelled": "was cancelled",
    "skipped": "was skipped, so its task did not run",
}


def record_object(record: Record) -> Object:
    """Convert a record, without its steps. Times are Unix times."""
    sent = None
    if record.sent_ms:
        sent = record.sent_ms / 1000
    return {
        "id": record.id,
        "task": as_text(record.task),
        "outcome": as_text(record.outcome),
        "reason": as_text(record.reason),
        "attempts": record.attempts,
        "pool": as_text(record.pool),
        "group": as_text(record.group),
        "sent": sent,
        "ended": record.ended_ms / 1000,
        "duration_s": record.duration_us / 1_000_000,
        "size": record.size,
        **text_object("text", as_bytes(record.message)),
    }


def record_call(record: Record) -> str:
    """Return a record's task with its arguments, such as `resize(800)`. For a message that names no
    task, return the message's text."""
    stored = stored_call(as_bytes(record.message))
    if not stored.task:
        return stored.arguments
    # Prefer the name that the worker pool recorded to the one in the message.
    return f"{as_text(record.task) or stored.task}({stored.arguments})"


def step_rows(record: Record) -> list[Step]:
    """Convert a record's steps from named tuples to `Step` dicts, the form that the steps of a
    running workflow have. The field `children`, a number of child jobs, becomes the key `count`."""
    rows = []
    for step in record.steps:
        row = step._asdict()
        child_count = row.pop("children")
        if child_count:
            row["count"] = child_count
        rows.append(row)
    return rows


def period_text(period: Period | None, now: float) -> str:
    """Return how far back a history goes, to complete a sentence that starts with "the history".
    `period` is None if the history has no records."""
    if period is None:
        return "is off or empty: to record finished jobs, run the pools with --history 7d"
    return (
        f"goes back {_age(period.start, now)}, and its newest job ended {_age(period.end, now)} ago"
    )


def searched_text(find: str) -> str:
    """Return a hint about the limits of a search for `find` in a history. The hint completes a
    sentence that starts with "the search"."""
    text = (
        f"covers only the first {MESSAGE_BYTES} bytes of each message, the task's name and the "
        "start of the failure reason"
    )
    if find.isascii() and find.isdigit():
        text += ", and finds a number only as a whole"
    return text


def _age(time: float, now: float) -> str:
    """Return the time since a Unix time as text, in whole seconds and at least one."""
    return duration(1000 * max(1, round(now - time)))


def as_text(text: str) -> str:
    """Return a text of a record without lone surrogates."""
    return printable(as_bytes(text))
