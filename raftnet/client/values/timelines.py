"""A workflow's stored steps as a timeline (docs/internals/stored-formats.md, Entries).

The *entries* are the workflow's stored state. A *step* runs a function, a *sleep* waits for a time,
a *receive* waits for an event, and a *gather* waits for child jobs. Each has an entry with the key
"KIND NAME", and one with the key "time KIND NAME" for its start and duration.

Any client may have written the entries, so callers must catch UNREADABLE.
"""

import json
from typing import Any

from raftnet.client.values.storedsteps import Entries

UNREADABLE = (ValueError, LookupError, TypeError, AttributeError, ArithmeticError, RecursionError)
FAILING_MAX = 20  # the most failed children that are listed for one gather
CANCELLED_REASON = "cancelled"  # a job that is cancelled or stopped fails with this reason
_KINDS = ("step", "sleep", "receive", "gather")
_TEXT_MAX = 200
_TIME_MAX_S = 1e11


def excerpt(text: str, length: int = _TEXT_MAX) -> str:
    """Return the first `length` characters of a text (default: 200), and "..." if it was longer.
    Characters that UTF-8 cannot encode are escaped."""
    start = text[:length].encode(errors="backslashreplace").decode()
    if len(text) > length:
        return start + "..."
    return start


def timeline(
    entries: Entries, now: float, failing_max: int = FAILING_MAX
) -> dict[str, dict[str, Any]]:
    """Return a row for each step and wait of a workflow, by the key of its entry.

    Each row has `kind`, `name`, `started`, `seconds`, and a `state` of "done", "waiting" or "timed
    out". The rows are in the order in which they began. Workers of 0.1.0 store no times, and the
    rows then keep the order of the entries. `now` is the Unix time. A finished gather lists up to
    `failing_max` failed children.

    Raises one of UNREADABLE if an entry is damaged.
    """
    rows = {}
    for key in entries:
        kind, _, _ = key.partition(" ")
        if kind in _KINDS:
            rows[key] = _row(key, entries, now, failing_max)
    if not all(row["started"] for row in rows.values()):
        return rows
    keys_by_start = sorted(rows, key=lambda key: rows[key]["started"])
    return {key: rows[key] for key in keys_by_start}


def _row(key: str, entries: Entries, now: float, failing_max: int) -> dict[str, Any]:
    """Return the timeline's row for the entry `key`, with the further fields of its kind."""
    kind, _, name = key.partition(" ")
    entry = entries[key]
    times = entries.get(f"time {key}", [None, None])
    started, seconds = map(_time, times[:2])
    row: dict[str, Any] = {
        "kind": kind,
        "name": excerpt(name),
        "state": "done",
        "started": started,
        "seconds": seconds,
    }
    if kind == "step":  # the entry is a list that begins with the result
        row["result"] = _json(entry[0])
    elif kind == "sleep":  # the entry is the time at which the sleep ends
        row["until"] = _time(entry)
        if entry > now:
            row["state"] = "waiting"
    elif kind == "receive" and "value" in entry:
        row["result"] = _json(entry["value"])
    else:  # a gather, or a receive without its event
        # After a timeout, a gather is marked as late, and a receive's entry is empty.
        if "late" in entry or not entry:
            row["state"] = "timed out"
        else:
            row["state"] = "waiting"
        row["until"] = _time(entry.get("until"))
        if kind == "gather":
            row |= _gather_fields(entry, failing_max)
    return row


def _gather_fields(entry: dict[str, Any], failing_max: int) -> dict[str, Any]:
    """Return a gather's fields for the timeline: the `count` of its child jobs.

    If the gather is done, also return that `state`, the `counts` of done and failed jobs, and as
    `children` the reasons of the first `failing_max` failed ones. `cancelled` says how many of the
    failed jobs were cancelled.
    """
    count = sum(int(job_count) for _task, job_count in entry["tasks"])
    if "results" not in entry:  # the gather has not finished
        return {"count": count}
    # A [state, reason] pair for each failed job. Its id is no longer stored, and so is not listed.
    failed = list(entry["failed"].values())
    return {
        "count": count,
        "state": "done",
        "counts": {"done": count - len(failed), "failed": len(failed)},
        "cancelled": sum(reason == CANCELLED_REASON for _state, reason in failed),
        "children": [
            {"state": "failed", "reason": excerpt(reason or state)}
            for state, reason in failed[:failing_max]
        ],
    }


def _time(value: Any) -> float | None:
    """Return a stored time as a float between 0 and _TIME_MAX_S. None stays None."""
    if value is None:
        return None
    return min(_TIME_MAX_S, max(0.0, float(value)))


def _json(value: object) -> str:
    return excerpt(json.dumps(value, ensure_ascii=False))
