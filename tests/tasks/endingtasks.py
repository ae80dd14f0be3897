"""The tasks of test_endings.py: one for each policy and limit, which ends as its argument says."""

import asyncio
import os
import time

from raftnet.client import ErrorCode, RefusedError
from raftnet.tasks import App, Cancelled, Reject, Retry, SoftTimeLimit, current

POLICIES = [
    {"retries": None},
    {"retries": 0},
    {"attempts": 1},
    {"attempts": 2, "backoff": "1m"},
    {"retries": 5, "retry_on": OSError},
]
LIMITS = {"": {}, "soft limit": {"soft_limit": 0.05}, "time limit": {"time_limit": 0.3}}
OPTIONS = {
    f"{number}{name}": policy | limit
    for number, policy in enumerate(POLICIES)
    for name, limit in LIMITS.items()
}
ERRORS = {
    "exit 0": SystemExit(0),
    "exit 3": SystemExit(3),
    "OSError": ConnectionError(),
    "KeyError": KeyError(),
    "StopIteration": StopIteration(),
    "own Cancelled": Cancelled(),
    "own CancelledError": asyncio.CancelledError(),
    "Retry": Retry(5),
    "Reject": Reject("no"),
    "full": RefusedError(ErrorCode.FULL, "full"),
}
app = App("jobs")


def begin(cause):
    """Return the result of a job that ends at once, or None."""
    if cause in ERRORS:
        raise ERRORS[cause]
    if cause in ("return", "bad result"):
        return "done" if cause == "return" else object()
    if (key := f"pid/{current().id}") in app.client.kv:
        return f"attempt {current().attempt}"
    app.client.kv[key] = str(os.getpid())
    return None


def plain(cause, polls):
    if not (found := begin(cause)):
        while not ((polls or cause == "lost lease") and current().cancelled):
            time.sleep(0.02)
        raise SoftTimeLimit if cause == "soft limit" else Cancelled
    return found


async def awaiting(cause, _):
    if not (found := begin(cause)):
        while not (cause == "lost lease" and current().cancelled):
            await asyncio.sleep(0.02)
    return found


TASKS = {
    (function, name): app.task(name=f"{function.__name__} {name}", **options)(function)
    for function in (plain, awaiting)
    for name, options in OPTIONS.items()
}
