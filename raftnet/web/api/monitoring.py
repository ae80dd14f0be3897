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
    """Return the cluster's problems (`findings`) and the status of each node, in the formats of
    `mqclient why` and `mqclient status`."""
    report = await call.service.observer.explained()
    cluster_status = report.status
    if call.wants_json:
        return answers.document(cluster_status)
    lines = [finding.line for finding in report.findings]
    lines.append("")
    lines += status_lines(cluster_status)
    lines += [node["error"] for node in cluster_status["nodes"] if not node["reachable"]]
    return answers.line("\n".join(lines))


async def health(call: Call) -> Response:
    """Answer the health check of a load balancer or container."""
    is_healthy, text = await call.service.shards.health()
    if is_healthy:
        return answers.line(text, 200)
    return answers.line(text, 503)


async def metrics(call: Call) -> Response:
    """Return the metrics for Prometheus."""
    wants_all_queues = "queues" in call.given  # ?queues=all, its only valid value
    pieces = await call.service.scraper.text(wants_all_queues)
    return await answers.pieces(_encoded(pieces), CONTENT_TYPE)


async def _encoded(pieces: Iterator[str]) -> AsyncGenerator[bytes]:
    for piece in pieces:
        yield piece.encode()


def _read_queues_parameter(text: str) -> str:
    if text != _ALL:
        raise MalformedError(f"expected {_ALL!r}, got {text[:50]!a}")
    return text


ROUTES = (
    Route(
        "GET",
        "/status",
        status,
        "report the cluster's problems and the status of each node",
        {200: Answer("the report", LINES | as_json({"type": "object"}))},
    ),
    Route(
        "GET",
        "/healthz",
        health,
        "check within one second whether a leader is serving requests",
        {200: Answer("healthy", LINES), 503: Answer("unhealthy, with the reason", LINES)},
    ),
    Route(
        "GET",
        "/metrics",
        metrics,
        "get the metrics for Prometheus",
        {200: Answer("the metrics in Prometheus text format 0.0.4", LINES)},
        (
            Parameter(
                "queues",
                _read_queues_parameter,
                "`all` reports every queue by name, not only the 500 with the most ready messages",
                {"const": _ALL},
            ),
        ),
    ),
)
