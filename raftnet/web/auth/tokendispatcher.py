"""TokenDispatcher: the dispatcher of a web process whose cluster has tokens.

It hands each request to the Api of its *caller*, which is the state of the request's token
(callers.py), before the body is read. It answers CORS preflights and /healthz itself, so a request
without a token reaches no route.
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
    """The dispatcher. `own` supplies the health check and the counts of requests."""

    def __init__(self, callers: Callers, own: Service) -> None:
        self._callers = callers
        self._health = own.shards.health
        self._observer = own.observer
        self._requests = own.requests

    def begin(self, head: Request) -> Work | asyncio.Future[Work]:
        """Return the Work of a request that the Guard has admitted. If its token must first be
        checked with the nodes, return a future of the Work. Raises Problem."""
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
        except Problem as problem:  # copied, because all requests with this token share it
            raise self._refusal(
                head, Problem(problem.status, str(problem), problem.headers)
            ) from None
        if caller is None:
            raise self._refusal(head, unauthorized(head, REFUSED))
        return caller

    def _begin(self, head: Request, token: str, first_caller: Caller) -> Work:
        """Route the request, and wrap its handler in checks that the token is still valid."""
        work = first_caller.api.begin(head)

        async def answer(request: Request) -> Response:
            # The caller may have been dropped while the body arrived.
            caller = await self._authenticate(head, token)
            task = caller.note_request()  # the current task, which also sends the response
            if caller is first_caller:
                response = await work.answer(request)
            else:
                response = await caller.api.begin(head).answer(request)

            is_stream = not isinstance(response.body, bytes)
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
                # A disputed token is unknown to some shard, but still works on the others.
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
        self._requests["", problem.status] += 1
        return problem

    async def _answer_health(self, _: Request) -> Response:
        """Answer /healthz, which needs no token, without naming a node."""
        fault = self._callers.own_fault
        if not fault:
            health = await self._health()
            if not health.serves:
                if self._observer.shard:
                    fault = "no listed shard is serving"
                else:
                    fault = "no leader is available"
                fault += ": see /status for the reason"
        if fault:
            response = answers.line(fault, 503)
        else:
            response = answers.line("ok", 200)
        response.headers = ALWAYS | response.headers
        self._requests[f"GET {HEALTH}", response.status] += 1
        return response
