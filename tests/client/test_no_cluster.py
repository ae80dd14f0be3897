"""A program that finds no cluster gets one early warning with advice."""

import asyncio
import unittest
from unittest import mock

from raftnet import App
from raftnet.client import AsyncClient, Client, NoAnswerError
from raftnet.client.core import unreachable
from tests.support.fakenode import FakeCluster
from tools.processes import HOST, free_ports

LIMIT_S = 60.0


class Warned(Exception):
    """Ends a call at its warning, long before its timeout."""


def mail() -> None:
    pass


class WarningTest(unittest.TestCase):
    def setUp(self):
        self.address = f"{HOST}:{free_ports(1)[0]}"
        self.advice = f"{self.address}: connection refused.*; check the addresses"
        self.warn = self.enterContext(mock.patch.object(unreachable.logs, "warn"))

    def warning_of(self, call):
        self.warn.side_effect = Warned
        self.assertRaises(Warned, call)
        return self.warn.call_args.args[0]

    async def warning_of_async(self, call):
        warning = asyncio.get_running_loop().create_future()
        self.warn.side_effect = warning.set_result
        calling = asyncio.create_task(call())
        await asyncio.wait_for(warning, LIMIT_S / 2)
        calling.cancel()
        return warning.result()

    def test_a_client_warns_once(self):
        with Client(self.address, LIMIT_S) as client:
            self.assertRegex(self.warning_of(client.queues), self.advice)
            client._nodes.nobody("the link of another thread has failed too")
        self.warn.assert_called_once()

    def test_an_async_client_warns(self):
        async def main():
            async with AsyncClient(self.address, LIMIT_S) as client:
                return await self.warning_of_async(client.queues)

        self.assertRegex(asyncio.run(main()), self.advice)

    def test_tasks_warn(self):
        task = App("shop", servers=self.address).task(mail)
        self.assertRegex(self.warning_of(task.enqueue), self.advice)
        self.assertRegex(asyncio.run(self.warning_of_async(task.aenqueue)), self.advice)

    def test_with_the_default_addresses_it_says_how_to_start_a_cluster(self):
        with (
            mock.patch.object(unreachable, "SERVERS_DEFAULT", self.address),
            Client(self.address, LIMIT_S) as client,
        ):
            self.assertRegex(
                self.warning_of(client.queues),
                "start a local cluster with `.+`, or set RAFTNET_SERVERS",
            )

    def test_a_programs_own_function_replaces_the_warning(self):
        with Client(self.address, LIMIT_S, nobody=mock.Mock(side_effect=Warned)) as client:
            self.assertRaises(Warned, client.queues)
        self.warn.assert_not_called()

    def test_a_later_outage_gets_no_advice_about_addresses(self):
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        node = cluster.node()
        with Client(node.address, 0.3) as client:
            client.queues()
            node.close()
            self.assertRaisesRegex(NoAnswerError, "refused", client.queues)
        self.warn.assert_not_called()


if __name__ == "__main__":
    unittest.main()
