"""The sentences about a job and its workflow, for `inspect --id` and the dashboard."""

from typing import Any

from raftnet.client.calls.jobdetails import Details
from raftnet.client.values.results import JobProgress
from raftnet.report.statusview import duration
from raftnet.wire.listings import Listed

Step = dict[str, Any]  # a row of values/timelines.py
_NAMED_MAX = 3


def waits_text(waits: list[Step], now: float) -> str:
    """Return a phrase such as `waits for the event "paid"`."""
    texts = [_wait_text(each, now) for each in waits[:_NAMED_MAX]] or ["its next step"]
    more = [f"{len(waits) - _NAMED_MAX:,} more"] if len(waits) > _NAMED_MAX else []
    return "waits for " + " and ".join(texts + more)


def _wait_text(step: Step, now: float) -> str:
    noun = {"sleep": "the sleep", "receive": "the event", "gather": "the children of"}[step["kind"]]
    end = _end_text(step, now)
    return f'{noun} "{step["name"]}"' + (f" ({end})" if end else "")


def _end_text(step: Step, now: float) -> str:
    if step["state"] != "waiting" or not step.get("until"):
        return ""
    left = duration(1000 * max(1, round(step["until"] - now)))
    return f"{'ends' if step['kind'] == 'sleep' else 'times out'} in {left}"


def step_text(step: Step, now: float) -> str:
    """Return a step's result, or the facts about a wait."""
    children = ""
    if "count" in step:
        counts = [
            f"{count:,} {state}" for state, count in sorted(step.get("counts", {}).items()) if count
        ]
        children = (
            f"{step['count']:,} {'child' if step['count'] == 1 else 'children'}"
            + ": " * bool(counts)
            + ", ".join(counts)
        )
    return step.get("result") or "; ".join(filter(None, (children, _end_text(step, now))))


def status_text(message: Listed | None, now_ms: int, details: Details, now: float) -> str:
    """Return the state of a job as the end of a sentence that starts with "job 7"."""
    if message is None:
        return {
            "done": "is done",
            "failed": "has failed",
            "pending": "is pending, but its message has just moved",
        }.get(details.outcome.state, "is not in this queue, and has no stored result")
    if message.origin:
        return "has failed, and is a dead letter"
    if details.is_held:
        return "is held: its database transaction is still open, or was rolled back"
    if details.unstarted:
        return details.unstarted.text
    if message.waiting and details.steps:
        return waits_text([each for each in details.steps if each["state"] == "waiting"], now)
    return f"is pending: {JobProgress.of(message, now_ms).text}"
