"""A paused queue on real nodes: no kind of consumer gets a message, whatever happens to them."""

import asyncio
import contextlib
import logging

from raftnet.client import AsyncClient
from raftnet.localcluster.shards import form_store
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.service import Service
from tests.support import forks
from tests.support.stores import WAIT_S, StoreCase, clusters_of
from tests.web.api.asking import lift_time_limits
from tests.web.sqs.asking import SqsCase
from tools.processes import wait_until

setUpModule = forks.instead_of_starts

JSON = {"accept": "application/json"}
WORK = ("work", "builtins:id", "-q", "mail", "--processes", "1", "--burst")


class PauseTest(SqsCase, StoreCase):
    """Shard 1 has three nodes. `operator` is a blocking client, and `client` an asyncio one."""

    def setUp(self):
        self.clusters = [
            *self.enterContext(clusters_of(1, 3, arguments=())),
            *self.enterContext(clusters_of(1)),
        ]
        form_store(self.clusters)
        self.operator = self.new_client()
        self.queue = self.operator.queue("mail")

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        lift_time_limits(self)
        logging.disable(logging.WARNING)
        self.addCleanup(logging.disable, logging.NOTSET)
        self.client = AsyncClient(self.clusters[0].endpoint, WAIT_S)
        self.service = Service(self.client)
        for close in (self.client.close, self.service.shards.close, self.service.acks.settled):
            self.addAsyncCleanup(close)
        self.api, self.dispatcher = Api(self.service, Router(ROUTES)), self.new_dispatcher()

    async def assert_nothing_is_delivered(self):
        before = self.queue.describe().ready
        self.queue.enqueue("more")
        self.assertEqual((self.queue.dequeue_many(9), self.queue.lease(30)), ([], []))
        self.assertEqual(await self.client.queue("mail").lease(30, wait_s=0.01), [])
        for route in ("lease", "take"):
            self.assertEqual((await self.post(f"/queues/mail/{route}")).status, 204)
        self.assertEqual(await self.receive("mail"), [])
        self.succeeds(*WORK)
        found = self.queue.describe()
        self.assertEqual(
            (found.ready, found.leased, found.settings["paused"]), (before + 1, 0, True)
        )

    async def test_it_lasts_through_a_failover_a_restart_and_a_move(self):
        first = self.clusters[0]
        StoreCase.put(self, 1, "mail")
        await self.create("mail")
        self.queue.enqueue("first")
        self.succeeds("pause", "-q", "mail")
        waiter = asyncio.create_task(self.client.queue("mail").dequeue(wait_s=10 * WAIT_S))
        self.addAsyncCleanup(_cancel, waiter)
        await self.assert_nothing_is_delivered()

        first.leader(WAIT_S).kill()
        await self.assert_nothing_is_delivered()

        first.kill()
        first.start(WAIT_S)
        await self.assert_nothing_is_delivered()

        StoreCase.put(self, 2, "mail")
        await self.assert_nothing_is_delivered()

        await asyncio.to_thread(
            wait_until,
            lambda: self.queue.describe().waiting,
            WAIT_S,
            "the consumer waits on the new shard",
        )
        self.assertFalse(waiter.done())
        await self.client.queue("mail").unpause()
        self.assertEqual((await waiter).text, "first")
        self.succeeds(*WORK)
        self.assertEqual(self.queue.describe()[1:5], (0, 0, 0, 0))


async def _cancel(task):
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task
