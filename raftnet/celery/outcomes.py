"""How the figures count an attempt of a Celery task, from what its pool reports.

A pool reports an exception as an ExceptionInfo. That may come from another process, so the cause
and the place of the exception are only in the text of its traceback.
"""

import os
import re
from typing import Any, NamedTuple

from celery.exceptions import Ignore, Reject, Retry, Terminated, TimeLimitExceeded

from raftnet.client.values.endings import reason_of
from raftnet.workers.activity.figures.tally import REASON_CHARACTERS_MAX, RETRY_AFTER_ERROR

_CHAINING = re.compile(
    r"^(?:During handling of the above exception"
    r"|The above exception was the direct cause)",
    re.MULTILINE,
)
_FRAME = '\n  File "'
# The rest of a frame: its place, its indented lines of source, and the line of the exception.
_LAST_FRAME = re.compile(r'(?P<path>.+?)", line (?P<line>\d+).*\n(?: .*\n)*+(?P<exception>.+)')
_FILE_CHARACTERS_MAX = 80


class Outcome(NamedTuple):
    """`name` is an outcome of the figures (tally.py). Only a failure has a `reason`."""

    name: str
    reason: str = ""


_DONE = Outcome("done")
_CANCELLED = Outcome("cancelled")


def of_return(is_error: bool, value: Any, duration_s: float | None) -> Outcome:
    """Return the outcome of an attempt that has ended in the task's own code."""
    if not is_error:
        # There is no duration if a greenlet was terminated, or a duplicate was skipped.
        return _CANCELLED if duration_s is None else _DONE

    error = _exception_in(value)
    if isinstance(error, Ignore):  # the task has replaced itself, or stored its own state
        return _DONE
    if isinstance(error, Retry) or (isinstance(error, Reject) and error.requeue):
        cause = _cause_of_retry(error, value.traceback)
        if cause:
            return Outcome(RETRY_AFTER_ERROR, cause)
        return Outcome("retry")
    return Outcome("failed", _last_exception_in(value.traceback) or _text_of(error))


def of_pool_error(exception_info: Any, task_id: str) -> Outcome:
    """Return the outcome of an attempt that was ended from outside, or whose process has died."""
    from celery.worker import state  # producers do not need the worker's modules

    error = _exception_in(exception_info)
    if state.should_terminate is not None:
        return Outcome("interrupted")
    if isinstance(error, Terminated) or task_id in state.revoked:
        return _CANCELLED
    if isinstance(error, TimeLimitExceeded):
        return of_hard_time_limit(error.args[0])
    return Outcome("failed", _text_of(error))


def of_hard_time_limit(limit_s: float) -> Outcome:
    return Outcome("failed", f"TimeLimitExceeded: the hard time limit is {limit_s} s")


def of_unknown_task(name: object) -> Outcome:
    reason = f"NotRegistered: this worker has no task {name!r}"
    return Outcome("failed", reason[:REASON_CHARACTERS_MAX])


def _exception_in(exception_info: Any) -> BaseException:
    error = exception_info.exception
    if type(error).__name__ == "ExceptionWithTraceback":  # billiard's wrapper; pickling ends it
        return error.exc
    return error


def _cause_of_retry(request: Retry | Reject, traceback: str) -> str:
    """Describe the exception after which a task has asked to run again, or return ""."""
    *causes, _request = _CHAINING.split(traceback)
    if causes:
        return _last_exception_in(causes[-1]) or "an exception"
    if isinstance(request, Retry) and request.exc is not None:
        return _text_of(request.exc)
    return ""


def _last_exception_in(traceback: str) -> str:
    """Return a text such as "KeyError: 'id' (shop.py:5)", or "" if there is no frame."""
    match = _LAST_FRAME.match(traceback.rpartition(_FRAME)[2])
    if match is None:
        return ""
    file = os.path.basename(match["path"])[-_FILE_CHARACTERS_MAX:]
    place = f" ({file}:{match['line']})"
    return match["exception"][: REASON_CHARACTERS_MAX - len(place)] + place


def _text_of(error: BaseException) -> str:
    return reason_of(error)[:REASON_CHARACTERS_MAX]
