"""OpenTelemetry: the current trace context, and a span for each run."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from raftnet.client.values.endings import reason_of
from raftnet.tasks.runningjob import RunningJob

_W3C = TraceContextTextMapPropagator()      # whichever one the program has configured for HTTP


def inject(fields: dict[str, str]) -> None:
    """Add the current trace context to a message's fields."""
    _W3C.inject(fields)


@contextlib.contextmanager
def span(job: RunningJob, fields: dict[str, Any],
         is_error: Callable[[BaseException], bool]) -> Iterator[None]:
    """Run a job in a span that continues the trace of its message."""
    with trace.get_tracer("raftnet").start_as_current_span(
            job.task, _W3C.extract(fields), trace.SpanKind.CONSUMER,
            {"messaging.system": "raftnet", "messaging.destination.name": job.queue,
             "messaging.message.id": str(job.id)},
            record_exception=False, set_status_on_exception=False) as current:
        try:
            yield
        except BaseException as error:
            if is_error(error):
                current.set_status(trace.Status(trace.StatusCode.ERROR, reason_of(error)))
                current.record_exception(error)
            raise
