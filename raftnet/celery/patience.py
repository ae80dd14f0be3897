"""Tells the backend that a read is part of `AsyncResult.get`, and when that call times out.

`get` reads the states of a task's parents before it passes its timeout to the backend. Such a read
looks like `result.state`, which must raise in an outage, while `get` must wait.
"""

import contextvars
import math
import time
from dataclasses import dataclass
from typing import Any


@dataclass
class _Get:
    """A call of `get`. A thread that its callback starts may inherit it, and outlive it."""

    deadline: float | None  # None after the call has ended


_current_get = contextvars.ContextVar[_Get | None]("raftnet get", default=None)


class _AnnouncingGet:
    """A mixin for AsyncResult."""

    def get(self, timeout: float | None = None, *arguments: Any, **options: Any) -> Any:
        """Wait until the task is ready, and return its result. See celery.result.AsyncResult."""
        call = _Get(deadline_after(timeout))
        try:
            with _current_get.set(call):
                return super().get(timeout, *arguments, **options)  # type: ignore[misc]
        finally:
            call.deadline = None

    wait = get


def announce_gets(app: Any) -> None:
    """Extend the subclass of AsyncResult that Celery has made for this application. It cannot be
    replaced, because the first result exists before the backend does."""
    result_class = app.AsyncResult
    if not issubclass(result_class, _AnnouncingGet):
        result_class.__bases__ = (_AnnouncingGet, *result_class.__bases__)


def deadline_of_get() -> float | None:
    """Return when this thread's running `get` times out, or None if there is none."""
    call = _current_get.get()
    if call is None:
        return None
    return call.deadline


def deadline_after(timeout_s: float | None) -> float:
    """Convert one of Celery's timeouts to a time of time.monotonic."""
    if timeout_s is None:
        return math.inf
    return time.monotonic() + timeout_s
