"""The table of all routes. The most frequently requested ones come first."""

import functools

from raftnet.web.api import (
    changes,
    consuming,
    enqueueing,
    jobs,
    keys,
    lists,
    logs,
    messages,
    monitoring,
    openapi,
    operating,
    queues,
    schedules,
    shards,
    topics,
)
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Answer, Route
from raftnet.web.api.schemas import as_json
from raftnet.web.http.messages import JSON, Response, json_line


@functools.cache
def _document(has_tokens: bool) -> bytes:
    return json_line(openapi.document(ROUTES, has_tokens))


async def describe_api(call: Call) -> Response:
    """Return the OpenAPI document."""
    has_tokens = call.service.grant is not None  # `grant` has the rights of the caller's token
    return Response(200, _document(has_tokens), {"Content-Type": JSON})


ROUTES: tuple[Route, ...] = tuple(
    map(
        shards.with_shard,
        (
            *enqueueing.ROUTES,
            *consuming.ROUTES,
            *queues.ROUTES,
            *messages.ROUTES,
            *keys.ROUTES,
            *lists.ROUTES,
            *jobs.ROUTES,
            *topics.ROUTES,
            *schedules.ROUTES,
            *changes.ROUTES,
            *logs.ROUTES,
            *monitoring.ROUTES,
            *operating.ROUTES,
            *shards.ROUTES,
            Route(
                "GET",
                "/openapi.json",
                describe_api,
                "get the OpenAPI 3.1 description of this API",
                {200: Answer("the OpenAPI document", as_json({"type": "object"}))},
            ),
        ),
    )
)
