"""Passes the W3C trace context on from a message to the messages that its job enqueues.

The trace context is the fields `traceparent` and `tracestate` of a message. Passing these fields on
needs no library. If the program has imported OpenTelemetry, a new message gets the context of the
current span instead.
"""

import contextlib
import contextvars
import sys
from collections.abc import Iterator
from typing import Any

# The program uses OpenTelemetry if this module is in sys.modules.
PACKAGE = "opentelemetry.trace"
_FIELDS = ("traceparent", "tracestate")
# The trace context of the running job's message, or None outside a job.
_received: contextvars.ContextVar[dict[str, str] | None] = contextvars.ContextVar(
    "raftnet trace", default=None
)


def outgoing() -> dict[str, str]:
    """Return the trace context for a new message. The result is empty if there is no trace."""
    fields: dict[str, str] = {}
    if sys.modules.get(PACKAGE):
        from raftnet.tasks.integrations import spans

        spans.inject(fields)
    if fields:
        return fields
    return _received.get() or {}


@contextlib.contextmanager
def incoming(body: dict[str, Any]) -> Iterator[dict[str, str]]:
    """Yield the trace context of a message's body. Inside the block, `outgoing` passes it on."""
    fields = {name: body[name] for name in _FIELDS if isinstance(body.get(name), str)}
    with _received.set(fields):
        yield fields
