"""Dispatches requests through the table of routes.

A request is handled in two steps. First its *head* (request line and headers) arrives, and `begin`
returns a *Work*: the function that will answer the request, and the size limit of its body. The
server then reads the body and calls that function. A *Problem* is an error response that is raised.

The *service* has the client and other state that requests share. Its `grant` has the rights of the
caller's token, or is None if the cluster has no tokens. A *take* is a request that dequeues
messages; this process acknowledges them to the cluster a moment after the response.
"""

import functools
from typing import Any, NamedTuple

from raftnet.config import WireConfig
from raftnet.errors import RaftnetError
from raftnet.web import idempotency
from raftnet.web.api import cors, rights
from raftnet.web.api.call import Call
from raftnet.web.api.problems import problem_of
from raftnet.web.api.routes import Found, Router, read_query
from raftnet.web.http.messages import Problem, Request, Response, Work
from raftnet.web.service import Service
from raftnet.wire.commands import Status

# Browsers must not treat stored bytes as HTML, and caches must not keep responses.
ALWAYS = {"X-Content-Type-Options": "nosniff", "Cache-Control": "no-store", "Vary": "Origin"}
_LIMIT_NAMES = {WireConfig().message_bytes_max: "message_bytes_max"}  # by size, for errors
_CACHE_SIZE = 256  # the number of parsed URLs that are cached
_CACHED_BYTES_MAX = 1024  # a longer URL is not cached
_WHOLE_CLUSTER_PATHS = ("/log", "/cluster/")  # routes that are about a cluster, not a queue or key


class _ParsedUrl(NamedTuple):
    """A parsed method and URL. It is cached and shared by requests, so it must not be modified."""

    match: Found  # the route and its path parameters
    parameters: dict[str, Any]  # of the query
    body_bytes_max: int


class Api:
    """The request dispatcher. An HttpServer calls `begin` for each request."""

    def __init__(self, service: Service, router: Router) -> None:
        self._service = service
        self._router = router

    def begin(self, head: Request) -> Work:
        """Return the request's Work. Raises Problem. The caller must already have checked that no
        web page of another site has sent the request."""
        try:
            return self._begin(head)
        except Problem as problem:
            problem.headers = problem.headers | cors.headers_for(head)
            # For the metrics, count the request by route and status. "" stands for no route.
            self._service.requests["", problem.status] += 1
            raise

    def _begin(self, head: Request) -> Work:
        """Find the request's route, check its rights and size, and return its Work."""
        if cors.is_preflight(head):
            return Work(cors.preflight, headers=cors.headers_for(head))
        path = head.path
        query = head.query
        if len(path) + len(query) <= _CACHED_BYTES_MAX:
            url = _parse_url_cached(self._router, head.method, path, query)
        else:
            url = _parse_url(self._router, head.method, path, query)
        match, query_parameters, body_bytes_max = url
        route = match.route
        if self._service.grant is not None:
            rights.check(self._service.grant, route.method, route.path)
        _check_length(head, body_bytes_max)

        async def answer(request: Request) -> Response:
            """Answer the request, and count it by route and status."""
            route_name = f"{route.method} {route.path}"
            try:
                response = await self._answer(match, query_parameters, request)
            except Exception:  # the server logs it
                self._service.requests[route_name, 500] += 1
                raise
            self._service.requests[route_name, int(response.status)] += 1
            return response

        # If the client closes its sending side, a stream or long poll is cancelled. Other requests
        # are still answered, because `nc -N` closes that side right after sending.
        ends_with_client = route.ends_with_client or bool(query_parameters.get("wait"))
        return Work(answer, body_bytes_max, ends_with_client, cors.headers_for(head))

    async def _answer(self, match: Found, query: dict[str, Any], request: Request) -> Response:
        """Call the route's handler, and return its response or the error response for its
        exception. `match` has the route and its path parameters, and `query` the query parameters.

        The handler normally uses the service's client. It gets another one if the request is about
        the cluster of another shard, or has an Idempotency-Key.
        """
        route = match.route
        call = Call(self._service, request, match.names, query, self._service.client)
        try:
            # `route.body` describes the body that the route accepts. It is "" if it accepts none.
            if request.body and not route.body and route.method != "GET":
                raise Problem(
                    400,
                    f"{route.method} {request.path:.200} does not accept a body: "
                    "pass parameters in the query string, such as ?wait=10",
                )
            if route.body and "content-range" in request.headers:
                raise Problem(
                    400,
                    "Content-Range is not supported, and nothing was changed: send "
                    "the whole body in one request (curl without -C)",
                )

            shard_service = None  # stays None if the service's own client reaches the right cluster
            if "shard" in query:
                shard_service = await self._service.shards.get(query["shard"])
            elif route.path.startswith(_WHOLE_CLUSTER_PATHS):  # such as /log
                # The default is the shard that this process monitors.
                shard_service = await self._service.shards.default()
            if shard_service:
                call.service = shard_service
                call.client = shard_service.client
            if idempotency.HEADER in request.headers and route.method != "GET":
                call.client = self._service.idempotency.client_of(request)
                call.has_key = True  # that is, an Idempotency-Key
            # Send the acks of earlier takes first, so that this request finds their messages gone.
            # A take without an Idempotency-Key skips this, because its handler waits for those acks
            # itself if they block a message.
            if not route.takes or call.has_key:
                await self._service.acks.send()
            if self._service.store.map is None:  # the cluster is not sharded
                response = await route.answer(call)
            else:  # each shard may use only its share of the connections and of the memory
                with self._service.shares.held(call.shard, len(request.body)):
                    response = await route.answer(call)
        except Problem as problem:
            response = problem.response()
        except RaftnetError as error:
            response = problem_of(error, call.has_key).response()
        response.headers = ALWAYS | response.headers
        return response


def _parse_url(router: Router, method: str, path: str, query: str) -> _ParsedUrl:
    """Find the route and parse the query. Raises Problem."""
    match = router.find(Request(method, path))
    route = match.route
    query_parameters = read_query(route, query)
    body_bytes_max = route.body_bytes_max
    for parameter in route.parameters:
        if parameter.name in query_parameters:  # one such as `lines` may allow a larger body
            body_bytes_max = max(body_bytes_max, parameter.body_bytes_max)
    return _ParsedUrl(match, query_parameters, body_bytes_max)


_parse_url_cached = functools.lru_cache(_CACHE_SIZE)(_parse_url)


def _check_length(head: Request, bytes_max: int) -> None:
    """Raise Problem if Content-Length announces a body that is too large."""
    length = head.headers.get("content-length", "")
    if length.isdecimal() and int(length) > bytes_max:
        raise Problem(
            413,
            f"the body has {length} bytes, but the maximum for this request is {bytes_max}",
            code=Status.LIMIT.name,
            limit=_LIMIT_NAMES.get(bytes_max, "body"),
        )
