"""W3C trace context. It is passed on from a message to the messages that its job enqueues, and
given to OpenTelemetry if the program has imported that."""

import contextlib
import contextvars
import importlib
import sys
from collections.abc import Iterator
from typing import Any

from raftnet.client import LeasedMessage

_FIELDS = ("traceparent", "tracestate")
_received: contextvars.ContextVar[dict[str, str] | None] = contextvars.ContextVar(
    "raftnet trace", default=None)


def outgoing() -> dict[str, str]:
    """Return the fields for a new message."""
    fields: dict[str, str] = {}
    if _has_opentelemetry():
        _propagator().inject(fields)
    return fields or _received.get() or {}


def is_needed(body: dict[str, Any]) -> bool:
    """Return whether `incoming` has any effect."""
    return "traceparent" in body or _has_opentelemetry()


@contextlib.contextmanager
def incoming(message: LeasedMessage, body: dict[str, Any]) -> Iterator[None]:
    """Continue the trace of a message."""
    fields = {name: body[name] for name in _FIELDS if isinstance(body.get(name), str)}
    with contextlib.ExitStack() as stack:
        stack.callback(_received.reset, _received.set(fields))
        if _has_opentelemetry():
            trace = sys.modules["opentelemetry.trace"]
            stack.enter_context(trace.get_tracer("raftnet").start_as_current_span(
                body["task"], _propagator().extract(fields), trace.SpanKind.CONSUMER,
                {"messaging.system": "raftnet", "messaging.destination.name": message.queue,
                 "messaging.message.id": str(message.id)}))
        yield


def _has_opentelemetry() -> bool:
    return "opentelemetry.trace" in sys.modules


def _propagator() -> Any:
    """Return the W3C propagator, whichever one the program has configured for HTTP."""
    module = importlib.import_module("opentelemetry.trace.propagation.tracecontext")
    return module.TraceContextTextMapPropagator()
