"""GET /shards, and the `shard` parameter, which directs a request to one shard's cluster.

A sharded store consists of several clusters, its *shards*. Their addresses come from the store's
own list of shards, so no request can make the process connect anywhere else.
"""

from raftnet import shards
from raftnet.web.api import answers, nodes
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import positive
from raftnet.web.api.routes import Answer, Parameter, Route
from raftnet.web.api.schemas import LINES, as_json
from raftnet.web.http.messages import Response
from raftnet.wire.shards import SHARDS_MAX

SHARD = Parameter(
    "shard",
    positive(SHARDS_MAX),
    "in a sharded store, the shard whose cluster is "
    "meant (default: the first one in the web process's --servers)",
    {"type": "integer", "minimum": 1, "maximum": SHARDS_MAX},
)
_ABOUT_A_CLUSTER = ("status", "metrics", "log", "cluster")  # first segments of paths
_SHARD_SCHEMA = {
    "type": "object",
    "required": ["number", "addresses", "leader", "slots", "moving"],
    "properties": {
        "number": {"type": "integer"},
        "addresses": {"type": "array", "items": {"type": "string"}},
        "leader": {"type": ["string", "null"]},
        "slots": {"type": "integer"},
        "moving": {"type": "integer"},
    },
}


def with_shard(route: Route) -> Route:
    """Return the route with the parameter `shard` added, if it is about a cluster or one of its
    nodes. Return any other route unchanged."""
    first_segment = route.words[0]
    if first_segment in _ABOUT_A_CLUSTER or nodes.NODE in route.parameters:
        return route._replace(parameters=(*route.parameters, SHARD))
    return route


async def list_shards(call: Call) -> Response:
    """Return a row for each shard, with its leader and addresses, like `raftnet shards`."""
    rows = await shards.table(call.client)
    if call.wants_json:
        return answers.document({"shards": rows})
    lines = ["\t".join(shards.cells(row)) for row in rows]
    return answers.line("\n".join(lines))


ROUTES = (
    Route(
        "GET",
        "/shards",
        list_shards,
        "list the shards; an unsharded cluster is shard 1",
        {
            200: Answer(
                "each shard's number, slots, slots in its parcel, leader and addresses",
                LINES
                | as_json(
                    {
                        "type": "object",
                        "required": ["shards"],
                        "properties": {"shards": {"type": "array", "items": _SHARD_SCHEMA}},
                    }
                ),
            )
        },
    ),
)
