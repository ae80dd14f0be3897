"""Dispatches requests through the table of routes."""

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
_LIMITS = {WireConfig().message_bytes_max: "message_bytes_max"}  # limit names for errors
_KEPT, _KEPT_BYTES_MAX = 256, 1024  # number of cached URLs, and their maximum length
_ASK_THE_LEADER = "/log", "/cluster/"  # routes that the client sends to its own cluster


class _Reading(NamedTuple):
    """A parsed method and URL. It is cached and shared by requests, so it must not be modified."""

    found: Found
    given: dict[str, Any]  # query parameters
    body_bytes_max: int


class Api:
    """The request dispatcher. An HttpServer calls `begin` for each request."""

    def __init__(self, service: Service, router: Router) -> None:
        self._service = service
        self._router = router

    def begin(self, head: Request) -> Work:
        """Route a request that the Guard has admitted. Raises Problem."""
        try:
            return self._begin(head)
        except Problem as problem:
            problem.headers = problem.headers | cors.headers_for(head)
            self._service.requests["", problem.status] += 1
            raise

    def _begin(self, head: Request) -> Work:
        if cors.is_preflight(head):
            return Work(cors.preflight, headers=cors.headers_for(head))
        path, query = head.path, head.query
        read = _read_again if len(path) + len(query) <= _KEPT_BYTES_MAX else _read
        found, given, body_bytes_max = read(self._router, head.method, path, query)
        route = found.route
        if self._service.grant is not None:
            rights.check(self._service.grant, route.method, route.path)
        _check_length(head, body_bytes_max)

        async def answer(request: Request) -> Response:
            name = f"{route.method} {route.path}"
            try:
                response = await self._answer(found, given, request)
            except Exception:  # the server logs it
                self._service.requests[name, 500] += 1
                raise
            self._service.requests[name, int(response.status)] += 1
            return response

        # A half-close cancels a waiting request; a quick request is still answered, for `nc -N`.
        return Work(
            answer,
            body_bytes_max,
            route.ends_with_client or bool(given.get("wait")),
            cors.headers_for(head),
        )

    async def _answer(self, found: Found, given: dict[str, object], request: Request) -> Response:
        route = found.route
        call = Call(self._service, request, found.names, given, self._service.client)
        try:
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
            other = None
            if "shard" in given:
                other = await self._service.shards.get(call.given["shard"])
            elif route.path.startswith(_ASK_THE_LEADER):
                other = await self._service.shards.default()
            if other:
                call.service, call.client = other, other.client
            if idempotency.HEADER in request.headers and route.method != "GET":
                call.client, call.has_key = self._service.idempotency.client_of(request), True
            if not route.takes or call.has_key:
                await self._service.acks.send()
            if self._service.store.map is None:
                response = await route.answer(call)
            else:
                with self._service.shares.held(call.shard, len(request.body)):
                    response = await route.answer(call)
        except Problem as problem:
            response = problem.response()
        except RaftnetError as error:
            response = problem_of(error, call.has_key).response()
        response.headers = ALWAYS | response.headers
        return response


def _read(router: Router, method: str, path: str, query: str) -> _Reading:
    """Find the route and parse the query. Raises Problem."""
    found = router.find(Request(method, path))
    route = found.route
    given = read_query(route, query)
    body_bytes_max = max(
        [
            route.body_bytes_max,
            *(
                parameter.body_bytes_max
                for parameter in route.parameters
                if parameter.name in given
            ),
        ]
    )
    return _Reading(found, given, body_bytes_max)


_read_again = functools.lru_cache(_KEPT)(_read)


def _check_length(head: Request, bytes_max: int) -> None:
    """Raise Problem if Content-Length announces a body that is too large."""
    length = head.headers.get("content-length", "")
    if length.isdecimal() and int(length) > bytes_max:
        raise Problem(
            413,
            f"the body has {length} bytes, but the maximum for this request is {bytes_max}",
            code=Status.LIMIT.name,
            limit=_LIMITS.get(bytes_max, "body"),
        )
