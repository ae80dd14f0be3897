"""Passes the W3C trace context on from a message to the messages that its job enqueues.

The trace context is the fields `traceparent` and `tracestate` of a message. Passing these fields on
needs no library. If the program has imported OpenTelemetry, a new message gets the context of the
current span instead.
"""

import contextlib
import contextvars
import sys
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftnet.workers.job.control import Control

# The program uses OpenTelemetry if this module is in sys.modules.
PACKAGE = "opentelemetry.trace"
_FIELDS = ("traceparent", "tracestate")


class _Received(NamedTuple):
    """The trace context of a job's message."""

    fields: dict[str, str]
    control: Control


# None outside of jobs.
_received = contextvars.ContextVar[_Received | None]("raftnet trace", default=None)


def outgoing() -> dict[str, str]:
    """Return the trace context for a new message. The result is empty if there is no trace."""
    received = _received.get()
    is_left_over = received is not None and received.control.has_ended
    fields: dict[str, str] = {}
    if sys.modules.get(PACKAGE):
        from raftnet.tasks.integrations import spans

        # A thread that outlives its job keeps that job's span, until it opens one of its own.
        if not is_left_over or spans.is_open():
            spans.inject(fields)
    if fields or received is None or is_left_over:
        return fields
    return received.fields


@contextlib.contextmanager
def incoming(body: dict[str, Any], control: Control) -> Iterator[dict[str, str]]:
    """Yield the trace context of a message's body. Inside the block, `outgoing` passes it on."""
    fields = {name: body[name] for name in _FIELDS if isinstance(body.get(name), str)}
    with _received.set(_Received(fields, control)):
        yield fields
