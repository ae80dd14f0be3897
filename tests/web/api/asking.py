"""The API on a cluster that is played in this process, asked without sockets."""

import asyncio
import json
import unittest
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from unittest import mock

from raftnet.client import AsyncClient
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.http.messages import Problem, Request, Response
from raftnet.web.service import Service
from tests.support.fakenode import FakeCluster

LIMIT_S = 30.0


def lift_time_limits(test: unittest.TestCase) -> None:
    """Let the web process wait for slow nodes. A test of one of these limits sets it itself."""
    for name in (
        "api.delivery._SETTLED_S",
        "observer.contact.NODE_S",
        "observer.contact._BRIEF_S",
        "observer.scans._WAIT_S",
        "observer.observer._HEALTH_S",
    ):
        test.enterContext(mock.patch(f"raftnet.web.{name}", LIMIT_S))


class Answered(NamedTuple):
    """What a client sees."""

    status: int
    body: bytes
    headers: dict[str, str]

    @property
    def json(self) -> Any:
        """What it says."""
        return json.loads(self.body)

    @property
    def detail(self) -> str:
        """Of a problem."""
        assert self.headers["Content-Type"] == "application/problem+json", self
        return self.json["detail"]


class ApiCase(unittest.IsolatedAsyncioTestCase):
    """A cluster of one node."""

    def setUp(self) -> None:
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        lift_time_limits(self)
        self.client = AsyncClient([self.node.address], LIMIT_S)
        self.addAsyncCleanup(self.client.close)
        service = Service(self.client)
        self.addAsyncCleanup(service.acks.settled)
        self.api = Api(service, Router(ROUTES))

    async def ask(
        self,
        method: str,
        target: str,
        body: bytes | str | None = None,
        arrives: bool = True,
        read: Callable[[], Awaitable[None]] | None = None,
        **headers: str,
    ) -> Answered:
        """As the server does. Without a `body` none is sent; `if_match`: the header If-Match;
        `arrives`: the client is there until it has the answer, and while it does `read`."""
        path, _, query = target.partition("?")
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        if body is not None:
            body = body.encode() if isinstance(body, str) else body
            named = {"content-length": str(len(body))} | named
        head = Request(method, path, query, named)
        try:
            work = self.api.begin(head)
            assert len(body or b"") <= work.body_bytes_max, "begin has refused it"
            response = await work.answer(head._replace(body=body or b""))
        except Problem as problem:
            response = problem.response()
        if read is not None:
            await read()
        return await _received(response, arrives)

    async def get(self, target: str, **headers: str) -> Answered:
        """A GET."""
        return await self.ask("GET", target, **headers)

    async def post(self, target: str, body: bytes | str | None = None, **headers: Any) -> Answered:
        """A POST."""
        return await self.ask("POST", target, body, **headers)

    async def put(self, target: str, body: bytes | str | None = None, **headers: Any) -> Answered:
        """A PUT."""
        return await self.ask("PUT", target, body, **headers)


async def _received(response: Response, arrives: bool) -> Answered:
    body = response.body
    if not isinstance(body, bytes):
        body = b"".join([piece async for piece in body])
    if response.told is not None:
        await response.told(arrives)
    return Answered(int(response.status), body, response.headers)
