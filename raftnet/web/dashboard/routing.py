"""Parts that the modules with the dashboard's routes share."""

from collections.abc import Callable
from typing import Any

from raftnet.errors import MalformedError
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Parameter, Route
from raftnet.web.api.shards import SHARD
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.messages import Problem


def number_up_to(most: int) -> Callable[[str], int]:
    """Return a parser for a parameter that is an integer from 0 to `most`."""

    def read(text: str) -> int:
        is_number = text.isascii() and text.isdecimal() and len(text) <= 20  # digits of 2**64
        if not is_number or int(text) > most:
            raise MalformedError(f"expected a number from 0 to {most}, got {text[:50]!a}")
        return int(text)

    return read


def stream_of(call: Call) -> Stream:
    """Return the `Stream`, which polls the cluster for all open dashboards. Raises Problem (404) if
    this process serves no dashboard."""
    stream = call.service.page
    if stream is None:
        raise Problem(404, "this web process does not serve the dashboard")
    return stream


async def shards_in_use(call: Call) -> list[int]:
    """Return the numbers of the store's shards, which start at 1, or [0] for an unsharded cluster.
    Raises Problem (404) if this process serves no dashboard."""
    stream = stream_of(call)
    if stream.report is None:
        await stream.newest()  # the first poll also fills in the map, if the cluster is a shard
    shard_map = call.service.store.map
    if not shard_map:
        return [0]
    return list(shard_map.in_use())


def page_route(path: str, answer: Any, *parameters: Parameter) -> Route:
    """Return a GET route that serves data for the dashboard. `answer` is its handler. Besides
    `parameters`, the route accepts `shard`, which selects a shard of a sharded store."""
    return Route(
        "GET", path, answer, "data for the dashboard", {200: "the data"}, (*parameters, SHARD)
    )
