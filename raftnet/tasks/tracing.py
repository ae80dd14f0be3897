"""W3C trace context. It is passed on from a message to the messages that its job enqueues, and
given to OpenTelemetry if the program has imported that."""

import contextlib
import contextvars
import sys
from collections.abc import Iterator
from typing import Any

PACKAGE = "opentelemetry.trace"
_FIELDS = ("traceparent", "tracestate")
_received: contextvars.ContextVar[dict[str, str] | None] = contextvars.ContextVar(
    "raftnet trace", default=None)


def outgoing() -> dict[str, str]:
    """Return the fields for a new message."""
    fields: dict[str, str] = {}
    if sys.modules.get(PACKAGE):
        from raftnet.tasks.integrations import spans
        spans.inject(fields)
    return fields or _received.get() or {}


@contextlib.contextmanager
def incoming(body: dict[str, Any]) -> Iterator[dict[str, str]]:
    """Continue the trace of a message, and yield its fields."""
    fields = {name: body[name] for name in _FIELDS if isinstance(body.get(name), str)}
    token = _received.set(fields)
    try:
        yield fields
    finally:
        _received.reset(token)
