"""Tells the backend that a read is part of `AsyncResult.get`, and when that call times out.

`get` reads the states of a task's parents before it passes its timeout to the backend. Such a read
looks like `result.state`, which must raise in an outage, while `get` must wait.
"""

import contextvars
import math
import time
from typing import Any

_deadline: contextvars.ContextVar[float | None] = contextvars.ContextVar("deadline", default=None)


class _AnnouncingGet:
    """A mixin for AsyncResult."""

    def get(self, timeout: float | None = None, *arguments: Any, **options: Any) -> Any:
        """Wait until the task is ready, and return its result. See celery.result.AsyncResult."""
        with _deadline.set(deadline_after(timeout)):
            return super().get(timeout, *arguments, **options)  # type: ignore[misc]

    wait = get


def announce_gets(app: Any) -> None:
    """Extend the subclass of AsyncResult that Celery has made for this application. It cannot be
    replaced, because the first result exists before the backend does."""
    result_class = app.AsyncResult
    if not issubclass(result_class, _AnnouncingGet):
        result_class.__bases__ = (_AnnouncingGet, *result_class.__bases__)


def deadline_of_get() -> float | None:
    """Return when this thread's running `get` times out, or None if there is none."""
    return _deadline.get()


def deadline_after(timeout_s: float | None) -> float:
    """Convert one of Celery's timeouts to a time of time.monotonic."""
    if timeout_s is None:
        return math.inf
    return time.monotonic() + timeout_s
