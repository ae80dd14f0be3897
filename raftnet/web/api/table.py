"""All routes. What is asked for most stands first."""

import functools

from raftnet.web.api import (
    changes,
    consuming,
    enqueueing,
    keys,
    lists,
    logs,
    monitoring,
    openapi,
    operating,
    queues,
)
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Answer, Route
from raftnet.web.api.schemas import as_json
from raftnet.web.http.messages import JSON, Response, json_line


@functools.cache
def _document() -> bytes:
    return json_line(openapi.document(ROUTES))


async def describe_api(_: Call) -> Response:
    """For programs."""
    return Response(200, _document(), {"Content-Type": JSON})


ROUTES: tuple[Route, ...] = (
    *enqueueing.ROUTES, *consuming.ROUTES, *queues.ROUTES, *keys.ROUTES, *lists.ROUTES,
    *changes.ROUTES, *logs.ROUTES, *monitoring.ROUTES,
    *operating.ROUTES,
    Route("GET", "/openapi.json", describe_api, "this table for programs, as OpenAPI 3.1",
          {200: Answer("the document", as_json({"type": "object"}))}),
)
