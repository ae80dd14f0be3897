"""TokenDispatcher: the dispatcher of a web process whose cluster has tokens.

It hands each request to the Api of its *caller*, which is the state of the request's token
(callers.py), before the body is read. It answers CORS preflights and /healthz itself, so a request
without a token reaches no route.

A request's *head* is its request line and headers. Its *Work* has the function `answer`, which the
server calls once the body has arrived. A *Problem* is an error response that is raised.
"""

import asyncio

from raftnet.web.api import answers, cors
from raftnet.web.api.api import ALWAYS
from raftnet.web.api.rights import HEALTH
from raftnet.web.auth.callers import Caller, Callers
from raftnet.web.auth.tokenheader import REFUSED, token_of, unauthorized
from raftnet.web.http.messages import Problem, Request, Response, Work
from raftnet.web.service import Service
from raftnet.wire.auth import EXPIRED_HERE


class TokenDispatcher:
    """Authenticates and routes requests. `own` is the service that uses the process's own
    credential; it supplies the health check and the counts of requests."""

    def __init__(self, callers: Callers, own: Service) -> None:
        self._callers = callers
        self._health = own.shards.health
        self._observer = own.observer
        self._requests = own.requests

    def begin(self, head: Request) -> Work | asyncio.Future[Work]:
        """Return the Work of a request that has passed the cross-site checks. If its token must
        first be checked with the nodes, return a future of the Work. Raises Problem."""
        if cors.is_preflight(head):  # browsers send no token with it
            return Work(cors.preflight, headers=cors.headers_for(head))
        if head.path == HEALTH and head.method in ("GET", "HEAD"):
            return Work(self._answer_health, headers=cors.headers_for(head))
        try:
            token = token_of(head)
        except Problem as problem:
            raise self._refusal(head, problem) from None
        caller = self._callers.known(token)
        if caller is None:
            return asyncio.create_task(self._begin_unknown(head, token))
        return self._begin(head, token, caller)

    async def _begin_unknown(self, head: Request, token: str) -> Work:
        """Check an unknown token with the nodes, and then route the request."""
        caller = await self._authenticate(head, token)
        return self._begin(head, token, caller)

    async def _authenticate(self, head: Request, token: str) -> Caller:
        """Return the token's caller. Raises Problem if the token is refused or cannot be
        checked."""
        try:
            caller = await self._callers.check(token)
        except Problem as problem:
            # Concurrent requests with this token get the same exception, and `_refusal` changes its
            # headers, so pass a copy.
            raise self._refusal(
                head, Problem(problem.status, str(problem), problem.headers)
            ) from None
        if caller is None:
            raise self._refusal(head, unauthorized(head, REFUSED))
        return caller

    def _begin(self, head: Request, token: str, caller_at_start: Caller) -> Work:
        """Route the request, and wrap its handler in checks that the token is still valid."""
        work = caller_at_start.api.begin(head)

        async def answer(request: Request) -> Response:
            # While the body arrived, the token may have been revoked, or its caller replaced.
            caller = await self._authenticate(head, token)
            # Count this request as in flight. `task` is the current task, which sends the response.
            task = caller.note_request()
            if caller is caller_at_start:
                response = await work.answer(request)
            else:  # `work` would use the client of the old caller, which is closed
                response = await caller.api.begin(head).answer(request)

            is_stream = not isinstance(response.body, bytes)
            # Only the leader's clock decides on expiry. If just a follower thinks that the token
            # has expired, keep the token, and answer 503 instead of 401. A client can ask for a
            # particular follower with `?node=`.
            if (
                response.status == 401
                and isinstance(response.body, bytes)
                and EXPIRED_HERE.encode() in response.body
            ):
                raise Problem(
                    503,
                    "the token has expired by the clock of the node that you asked "
                    "for, but not by the leader's: use another node, and correct the "
                    "clock (see /status)",
                )
            if response.status == 401 or (is_stream and not caller.is_valid):
                # Forget the token, unless that has already happened or it is disputed. A disputed
                # token is unknown to some shard, but still works on the others.
                if not (caller.is_closed or caller.watch.is_disputed):
                    self._callers.drop(token)
                raise unauthorized(head, REFUSED)
            if is_stream:  # dropping the caller cancels its streams
                caller.streams.add(task)
                task.add_done_callback(caller.streams.discard)
            return response

        return work._replace(answer=answer)

    def _refusal(self, head: Request, problem: Problem) -> Problem:
        """Count the problem as a request without a route, and return it with the usual headers."""
        problem.headers = ALWAYS | problem.headers | cors.headers_for(head)
        self._requests["", problem.status] += 1  # by route and status, for the metrics
        return problem

    async def _answer_health(self, _: Request) -> Response:
        """Answer /healthz. It needs no token, so the text must not reveal any node's address."""
        fault = self._callers.own_fault  # why the nodes refuse this process's credential, or ""
        if not fault:
            health = await self._health()
            if not health.serves:
                is_sharded = bool(self._observer.shard)
                if is_sharded:  # the health check has tried each shard that `--servers` lists
                    fault = "no listed shard is serving"
                else:
                    fault = "no leader is available"
                fault += ": see /status for the reason"
        if fault:
            response = answers.line(fault, 503)
        else:
            response = answers.line("ok", 200)
        response.headers = ALWAYS | response.headers  # adds the headers that every response has
        self._requests[f"GET {HEALTH}", response.status] += 1
        return response
