"""Surrounds a run with the integrations of those packages that the program has imported."""

import contextlib
import sys
from typing import Any

from raftnet.client import LeasedMessage
from raftnet.client.values.endings import is_request
from raftnet.client.workers.attempts import is_clean_exit
from raftnet.client.workers.control import control_of
from raftnet.tasks import tracing
from raftnet.tasks.runningjob import RunningJob


def are_needed(body: dict[str, Any]) -> bool:
    """Return whether `integrated` has any effect."""
    modules = sys.modules
    return ("traceparent" in body or tracing.PACKAGE in modules or "sentry_sdk" in modules
            or "django.db" in modules)


def integrated(job: RunningJob, message: LeasedMessage, body: dict[str, Any],
               is_testing: bool) -> contextlib.ExitStack:
    """Enter the contexts around a whole run, including its hooks and its last transaction."""
    control = control_of(message)

    def is_error(error: BaseException) -> bool:
        verb = control.ending(message, error).verb
        return not (isinstance(error, GeneratorExit) or is_clean_exit(error) or verb == "release"
                    or verb == "nack" and is_request(error))

    with contextlib.ExitStack() as stack:
        fields = _enter(stack, tracing.incoming(body))
        if sys.modules.get(tracing.PACKAGE):
            from raftnet.tasks.integrations import spans
            _enter(stack, spans.span(job, fields, is_error))
        if sys.modules.get("sentry_sdk"):
            from raftnet.tasks.integrations import sentry
            _enter(stack, sentry.capturing(       # a time limit goes to `note_aborted`
                job, lambda error: not control.forced and is_error(error)))
        if sys.modules.get("django.db") and not is_testing:
            from raftnet.tasks.integrations import databases
            _enter(stack, databases.renewing())
        return stack.pop_all()


def _enter(stack: contextlib.ExitStack, manager: contextlib.AbstractContextManager[Any]) -> Any:
    """Enter a context that cannot change how the job ends. contextlib itself would replace an
    immutable exception."""
    def leave(kind: Any, error: Any, trace: Any) -> None:
        with contextlib.suppress(Exception):
            manager.__exit__(kind, error, trace)

    found = manager.__enter__()
    stack.push(leave)
    return found


async def before_async_job(is_testing: bool) -> None:
    """Clean up what async jobs share. Call it only while the process has no other job."""
    if sys.modules.get("django.db") and not is_testing:
        from raftnet.tasks.integrations import databases
        await databases.close_shared()


def note_aborted(job: RunningJob, reason: str) -> None:
    """Report an attempt that a crash or a time limit has ended."""
    if sys.modules.get("sentry_sdk"):
        from raftnet.tasks.integrations import sentry
        sentry.capture_reason(job, reason)
