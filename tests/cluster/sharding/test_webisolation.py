"""While one shard is down, a web process serves the names of the other without waiting for it."""

import asyncio
import contextlib
import logging
import unittest
from unittest import mock

from raftnet import shards
from raftnet.client import AsyncClient, Client, RaftnetError
from raftnet.client.calls import routing
from raftnet.client.internal import idempotent
from raftnet.security.credentials import read_url
from raftnet.web import idempotency
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.auth.callers import Callers
from raftnet.web.http.limits import Limits
from raftnet.web.service import Service
from raftnet.web.shares import Shares
from tests.support import forks
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, store_of
from tests.web.api.asking import lift_time_limits
from tests.web.sqs.asking import SqsCase

HANG_S = 20.0  # shorter than every time limit of the web process in these tests


def setUpModule():
    forks.instead_of_starts()
    IsolationTest.clusters = unittest.enterModuleContext(store_of(2, secret=secret_file()))
    IsolationTest.operator = operator = unittest.enterModuleContext(
        Client(IsolationTest.clusters[0].endpoint, WAIT_S)
    )
    for number in (1, 2):
        shards.move(operator, [b"on%d" % number], number)


class IsolationTest(SqsCase):
    """The web process was given shard 1 only. Names that begin with `on2/` are on shard 2."""

    def setUp(self):
        pass

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        lift_time_limits(self)
        logging.disable(logging.WARNING)
        self.addCleanup(logging.disable, logging.NOTSET)
        self.client = await self.enterAsyncContext(AsyncClient(self.clusters[0].endpoint, WAIT_S))
        self.own = Service(self.client, shares=Shares(Limits(connections_max=8)))
        self.addAsyncCleanup(self.own.shards.close)
        self.callers = await self.enterAsyncContext(Callers(self.own, Router(ROUTES)))
        await self.own.observer.look()  # as the dashboard does at the start
        self.use(self.own)

    def use(self, service):
        self.service = service
        self.api, self.dispatcher = Api(service, Router(ROUTES)), self.new_dispatcher()

    def token(self, name, **rights):
        return read_url(self.operator.create_token(name, **rights))[1].token

    @contextlib.asynccontextmanager
    async def suspended(self, number):
        (node,) = self.clusters[number - 1].nodes
        node.suspend()
        try:
            async with asyncio.timeout(HANG_S):
                yield
        finally:
            node.resume()

    async def test_new_known_and_revoked_tokens(self):
        self.enterContext(mock.patch.object(idempotent, "FIRST_SHARD_S", 0.05))
        known, new = self.token("known"), self.token("new", prefix="on2/")
        revoked, dropped = self.token("revoked"), self.token("dropped")
        for token in (known, dropped):
            self.assertIsNotNone(await self.callers.check(token))
        for name in ("revoked", "dropped"):
            self.operator.revoke_token(name)
        async with self.suspended(1):
            for token in (known, new):
                self.use((await self.callers.check(token)).service)
                first, again = [
                    await self.post("/queues/on2%2Ft", "m", idempotency_key="k") for _ in range(2)
                ]
                self.assertEqual((first.status, again.body), (201, first.body))
                await self.sqs("SendMessage", "on2/t", MessageBody="m")
                self.assertEqual(len(await self.receive("on2/t", MaxNumberOfMessages=9)), 2)
            while self.callers.known(dropped):
                await asyncio.sleep(0.01)
            self.assertEqual(
                [await self.callers.check(each) for each in (revoked, dropped)], [None, None]
            )

    async def test_a_token_that_one_shard_has_missed_works_on_the_other(self):
        self.clusters[1].kill()
        with (
            mock.patch("raftnet.client.calls.store.LOOK_S", 0.3),
            contextlib.suppress(RaftnetError),
        ):
            self.operator.create_token("missed")
        self.clusters[1].start(WAIT_S)
        self.addCleanup(shards.sync, self.operator, [], False)
        caller = await self.callers.check(read_url(self.operator.token_url("missed"))[1].token)
        async with asyncio.timeout(HANG_S):
            while not caller.watch.is_disputed:
                await asyncio.sleep(0.01)
        self.use(caller.service)
        self.assertEqual(
            [(await self.post(f"/queues/on{number}%2Fm", "m")).status for number in (2, 1)],
            [401, 201],
        )
        self.assertTrue(caller.is_valid)

    async def test_acknowledgements_and_reads(self):
        names = "on1/a", "on2/a"
        for name in names:
            await self.client.queue(name).enqueue("m")
        leased = [await self.client.queue(name).lease(600) for name in names]
        async with self.suspended(1):
            for messages in leased:
                self.service.acks.add(messages)
            found = await self.get("/queues/on2%2Fa", accept="application/json")
            self.assertEqual(found.json["leased"], 0)
            self.assertEqual((await self.get("/queues?prefix=on2/")).status, 200)
            await self.sqs("ListQueues", QueueNamePrefix="on2/")
            self.assertEqual((await self.get("/status?shard=2")).status, 200)

    async def test_a_listing_names_the_shard_that_it_lacks(self):
        self.enterContext(mock.patch.multiple(routing, LISTING_S=0.3, _LISTING_PART=1_000))
        self.clusters[1].kill()
        self.addCleanup(self.clusters[1].start, WAIT_S)
        async with asyncio.timeout(HANG_S):
            answer = await self.get("/queues")
            self.assertEqual(answer.status, 503)
            self.assertIn("shard 2", answer.detail)
            self.assertIn("shard 2", await self.refused("ServiceUnavailable", "ListQueues"))

    async def test_requests_that_pile_up_leave_room(self):
        async with self.suspended(2):
            stuck = [asyncio.create_task(self.post("/queues/on2%2Fp", "m")) for _ in range(6)]
            await asyncio.sleep(0)
            self.assertIn("shard 2", (await self.post("/queues/on2%2Fp", "m")).detail)
            self.assertIn(
                "shard 2",
                await self.refused("ServiceUnavailable", "SendMessage", "on2/p", MessageBody="m"),
            )
            self.assertEqual((await self.post("/queues/on1%2Fp", "m")).status, 201)
        self.assertEqual({each.status for each in await asyncio.gather(*stuck)}, {201})
        self.assertEqual((await self.post("/queues/on2%2Fp", "m")).status, 201)

    async def test_commands_with_keys_that_pile_up_leave_room(self):
        self.enterContext(mock.patch.object(idempotency, "UNDER_WAY_BYTES_MAX", 10))
        async with self.suspended(2):
            stuck = asyncio.create_task(self.post("/queues/on2%2Fk", "m", idempotency_key="1"))
            await asyncio.sleep(0)
            self.assertEqual(
                [
                    (await self.post(f"/queues/on{number}%2Fk", "m", idempotency_key="2")).status
                    for number in (2, 1)
                ],
                [503, 201],
            )
        self.assertEqual((await stuck).status, 201)


if __name__ == "__main__":
    unittest.main()
