"""Sentry: a scope for each run, and one event for each failed attempt."""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import asdict
from typing import Any

import sentry_sdk

from raftnet.tasks.runningjob import RunningJob


@contextlib.contextmanager
def _scope(job: RunningJob) -> Iterator[Any]:
    with contextlib.ExitStack() as stack:
        if hasattr(sentry_sdk, "isolation_scope"):
            scope = stack.enter_context(sentry_sdk.isolation_scope())
        else:       # sentry-sdk 1
            scope = stack.enter_context(sentry_sdk.Hub(sentry_sdk.Hub.current)).scope
        scope.clear_breadcrumbs()
        scope.set_tag("raftnet.task", job.task)
        scope.set_tag("raftnet.queue", job.queue)
        scope.set_context("raftnet", asdict(job))
        scope.add_event_processor(lambda event, _: {"transaction": job.task} | event)
        yield scope


@contextlib.contextmanager
def capturing(job: RunningJob, is_error: Callable[[BaseException], bool]) -> Iterator[None]:
    """Run a job in its own scope, and report its exception."""
    with _scope(job) as scope:
        try:
            yield
        except BaseException as error:
            if is_error(error):
                scope.add_event_processor(_as_unhandled)
                sentry_sdk.capture_exception(error)
            raise


def _as_unhandled(event: dict[str, Any], _: object) -> dict[str, Any]:
    for each in event.get("exception", {}).get("values", ()):
        each["mechanism"] = (each.get("mechanism") or {"type": "generic"}) | {"handled": False}
    return event


def capture_reason(job: RunningJob, reason: str) -> None:
    """Report an attempt that has failed without an exception."""
    with contextlib.suppress(Exception), _scope(job):
        sentry_sdk.capture_message(f"{job.task}: {reason}", "error")
