"""TokenDispatcher: the dispatcher of a web process whose cluster has tokens.

It hands each request to the Api of its caller, before the body is read. It answers preflights and
/healthz itself, so a request without a token reaches no route.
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
        """Route a request that the Guard has admitted. Raises Problem."""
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
        return self._begin(head, token, await self._check(head, token))

    async def _check(self, head: Request, token: str) -> Caller:
        try:
            caller = await self._callers.check(token)
        except Problem as problem:  # copied, because all requests with this token share it
            raise self._refusal(
                head, Problem(problem.status, str(problem), problem.headers)
            ) from None
        if caller is None:
            raise self._refusal(head, unauthorized(head, REFUSED))
        return caller

    def _begin(self, head: Request, token: str, first: Caller) -> Work:
        work = first.api.begin(head)

        async def answer(request: Request) -> Response:
            caller = await self._check(head, token)  # it may have gone while the body arrived
            task = caller.note_request()  # it also sends the response
            response = await (work if caller is first else caller.api.begin(head)).answer(request)
            is_stream = not isinstance(response.body, bytes)
            if (
                response.status == 401
                and isinstance(response.body, bytes)
                and (EXPIRED_HERE.encode() in response.body)
            ):
                raise Problem(
                    503,
                    "the token has expired by the clock of the node that you asked "
                    "for, but not by the leader's: use another node, and correct the "
                    "clock (see /status)",
                )
            if response.status == 401 or is_stream and not caller.is_valid:
                if not (caller.is_closed or caller.watch.is_disputed):
                    self._callers.drop(token)
                raise unauthorized(head, REFUSED)
            if is_stream:
                caller.streams.add(task)
                task.add_done_callback(caller.streams.discard)
            return response

        return work._replace(answer=answer)

    def _refusal(self, head: Request, problem: Problem) -> Problem:
        problem.headers = ALWAYS | problem.headers | cors.headers_for(head)
        self._requests["", problem.status] += 1
        return problem

    async def _answer_health(self, _: Request) -> Response:
        """Answer without naming a node."""
        fault = self._callers.own_fault
        if not fault and not (await self._health()).serves:
            fault = (
                "no listed shard is serving" if self._observer.shard else "no leader is available"
            ) + ": see /status for the reason"
        response = answers.line(fault or "ok", 503 if fault else 200)
        response.headers = ALWAYS | response.headers
        self._requests[f"GET {HEALTH}", response.status] += 1
        return response
