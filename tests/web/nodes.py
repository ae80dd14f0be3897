"""Web processes, played in this process, in front of real nodes."""

import asyncio
import unittest
from typing import Any

from raftnet.client import AsyncClient
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.service import Service
from tests.support.steadyleader import STEADY_LEADER
from tests.web.api.asking import LIMIT_S, ApiCase, lift_time_limits
from tools.processes import LocalCluster


class NodesCase(ApiCase):
    """A module starts its cluster with `start_cluster`."""

    cluster: Any

    def setUp(self) -> None:
        """There are nodes already."""

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        lift_time_limits(self)
        self.client, self.api = self.web()

    def web(self) -> tuple[AsyncClient, Api]:
        """One more web process."""
        client = AsyncClient(self.cluster.addresses, LIMIT_S)
        self.addAsyncCleanup(client.close)
        service = Service(client)
        self.addAsyncCleanup(service.acks.settled)
        return client, Api(service, Router(ROUTES))


def start_cluster(count: int) -> None:
    """For setUpModule."""
    cluster = unittest.enterModuleContext(LocalCluster(count, arguments=STEADY_LEADER))
    NodesCase.cluster = cluster.start()
