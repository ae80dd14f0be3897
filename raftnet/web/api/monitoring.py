"""Routes that report the cluster's state to people, monitoring systems and load balancers.

All data comes from the observer, which polls the nodes no more often than needed.
"""

from collections.abc import AsyncGenerator, Iterator

from raftnet.errors import MalformedError
from raftnet.report.statusview import status_lines
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Answer, Parameter, Route
from raftnet.web.api.schemas import LINES, as_json
from raftnet.web.http.messages import Response
from raftnet.web.metrics.format import CONTENT_TYPE

_ALL = "all"


async def status(call: Call) -> Response:
    """Return the output of `mqclient why` and `mqclient status`."""
    report = await call.service.observer.explained()
    found = report.status
    if call.wants_json:
        return answers.document(found)
    lines = [*(finding.line for finding in report.findings), "", *status_lines(found),
             *(node["error"] for node in found["nodes"] if not node["reachable"])]
    return answers.line("\n".join(lines))


async def health(call: Call) -> Response:
    """Answer the health check of a load balancer or container."""
    serves, text = await call.service.observer.health()
    return answers.line(text, 200 if serves else 503)


async def metrics(call: Call) -> Response:
    """Return the metrics for Prometheus."""
    pieces = await call.service.scraper.text("queues" in call.given)
    return await answers.pieces(_encoded(pieces), CONTENT_TYPE)


async def _encoded(pieces: Iterator[str]) -> AsyncGenerator[bytes, None]:
    for piece in pieces:
        yield piece.encode()


def _which_queues(text: str) -> str:
    if text != _ALL:
        raise MalformedError(f"only {_ALL} can be asked for, not {text[:50]!a}")
    return text


ROUTES = (
    Route("GET", "/status", status, "what is wrong, and how each node is",
          {200: Answer("a report", LINES | as_json({"type": "object"}))}),
    Route("GET", "/healthz", health, "whether a leader serves, within a second",
          {200: Answer("it does", LINES), 503: Answer("it does not, and why", LINES)}),
    Route("GET", "/metrics", metrics, "all metrics, for Prometheus",
          {200: Answer("version 0.0.4 of its text format", LINES)},
          (Parameter("queues", _which_queues, "all: each queue by its name, not only the 500 "
                     "fullest", {"const": _ALL}),)),
)
