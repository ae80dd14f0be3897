"""Reads OpenTelemetry's current trace context, and creates a span for each run of a job."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from raftnet.client.values.endings import reason_of
from raftnet.tasks.runningjob import RunningJob

# Messages always use the W3C format, whichever propagator the program has configured for HTTP.
_W3C_PROPAGATOR = TraceContextTextMapPropagator()


def inject(fields: dict[str, str]) -> None:
    """Add the current trace context to a message's fields."""
    _W3C_PROPAGATOR.inject(fields)


def is_open() -> bool:
    """Return whether the current span is being recorded, and has not ended."""
    return trace.get_current_span().is_recording()


@contextlib.contextmanager
def span(
    job: RunningJob, fields: dict[str, Any], is_error: Callable[[BaseException], bool]
) -> Iterator[None]:
    """Run the block in a span for the job, which continues the trace in the message's `fields`.

    An exception marks the span as failed only if `is_error` accepts the exception.
    """
    tracer = trace.get_tracer("raftnet")
    parent_context = _W3C_PROPAGATOR.extract(fields)
    attributes = {
        "messaging.system": "raftnet",
        "messaging.destination.name": job.queue,
        "messaging.message.id": str(job.id),
    }
    with tracer.start_as_current_span(
        job.task,
        parent_context,
        trace.SpanKind.CONSUMER,
        attributes,
        record_exception=False,
        set_status_on_exception=False,
    ) as job_span:
        try:
            yield
        except BaseException as error:
            if is_error(error):
                job_span.set_status(trace.Status(trace.StatusCode.ERROR, reason_of(error)))
                job_span.record_exception(error)
            raise
