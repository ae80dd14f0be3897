"""A workflow's stored steps as a timeline (docs/internals/workflows.md, Entries).

Any client may have written the entries, so callers must catch UNREADABLE.
"""

import json
from typing import Any

from raftnet.client.values.storedsteps import Entries

UNREADABLE = (ValueError, LookupError, TypeError, AttributeError, ArithmeticError, RecursionError)
FAILING_MAX = 20  # listed children of one gather
_KINDS = ("step", "sleep", "receive", "gather")
_TEXT_MAX = 200


def excerpt(text: str, length: int = _TEXT_MAX) -> str:
    """Return the start of a text, without anything that UTF-8 cannot encode."""
    return text[:length].encode(errors="backslashreplace").decode() + "..." * (len(text) > length)


def timeline(entries: Entries, now: float) -> dict[str, dict[str, Any]]:
    """Return the steps and waits by entry, in the order in which they began. The `state` of each is
    "done", "waiting" or "timed out". Workers of 0.1.0 store no times."""
    rows = {key: _row(key, entries, now) for key in entries if key.partition(" ")[0] in _KINDS}
    if all(row["started"] for row in rows.values()):
        return dict(sorted(rows.items(), key=lambda pair: pair[1]["started"]))
    return rows


def _row(key: str, entries: Entries, now: float) -> dict[str, Any]:
    (kind, _, name), entry = key.partition(" "), entries[key]
    started, seconds = map(_time, entries.get(f"time {key}", [None, None])[:2])
    row: dict[str, Any] = {
        "kind": kind,
        "name": excerpt(name),
        "state": "done",
        "started": started,
        "seconds": seconds,
    }
    if kind == "step":
        return row | {"result": _json(entry[0])}
    if kind == "sleep":
        return row | {"until": _time(entry), "state": "waiting" if entry > now else "done"}
    if kind == "receive" and "value" in entry:
        return row | {"result": _json(entry["value"])}
    row |= {
        "state": "timed out" if "late" in entry or not entry else "waiting",
        "until": _time(entry.get("until")),
    }
    if kind == "gather":
        row["count"] = count = sum(int(count) for _, count in entry["tasks"])
        if "results" in entry:  # the children's ids are no longer stored
            failed = list(entry["failed"].values())
            row |= {
                "state": "done",
                "counts": {"done": count - len(failed), "failed": len(failed)},
                "children": [
                    {"state": "failed", "reason": excerpt(reason or state)}
                    for state, reason in failed[:FAILING_MAX]
                ],
            }
    return row


def _time(value: Any) -> float | None:
    return None if value is None else min(1e11, max(0.0, float(value)))


def _json(value: object) -> str:
    return excerpt(json.dumps(value, ensure_ascii=False))
