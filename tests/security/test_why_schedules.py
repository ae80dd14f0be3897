"""Schedules that cannot tick, with tokens and a real node."""

import asyncio
import unittest
from unittest import mock

from raftnet.client import AsyncClient, Client
from raftnet.errors import RefusedError
from raftnet.input import timetable
from raftnet.localcluster.processes import LocalCluster, wait_until
from raftnet.report import why
from tests.support.secretfiles import secret_file
from tests.support.steadyleader import STEADY_LEADER
from tests.thorough import only_thorough

WAIT_S = 60.0


def findings(client):
    return [each.kind for each in why.explain(why.look_around(client.endpoint, WAIT_S))]


@only_thorough
class TestWhyWithTokens(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = LocalCluster(1, arguments=STEADY_LEADER, secret=secret_file())
        cls.enterClassContext(cluster).start(WAIT_S)
        cls.root = cls.enterClassContext(Client(cluster.addresses, secret=secret_file()))
        cls.tenant_url = cls.root.create_token("tenant", prefix="tenant/")

    def test_a_read_token_sees_a_stuck_schedule_and_a_prefix_token_does_not(self):
        reader = self.enterContext(Client(self.root.create_token("reader", "read")))
        tenant = self.enterContext(Client(self.tenant_url))
        with mock.patch.object(timetable, "checked_rule", return_value=("no rule", "UTC")):
            self.root.queue("reports").schedule("daily", "x", cron="@daily")
        wait_until(lambda: "schedule_bad_rule" in findings(reader), WAIT_S, "the finding")
        self.assertEqual(findings(tenant), ["all_well", "tolerates_nothing"])

    def test_clients_continue_after_the_leader_has_refused_a_zone(self):
        async def with_asyncio():
            async with AsyncClient(self.tenant_url) as client:
                queue = client.queue("tenant/q")
                with self.assertRaisesRegex(RefusedError, "time zone No/Zone"):
                    await queue.schedule("daily", "x", cron="@daily", zone="No/Zone")
                await queue.enqueue("b")

        self.enterContext(mock.patch.object(timetable, "load_zone", return_value=None))
        tenant = self.enterContext(Client(self.tenant_url))
        queue = tenant.queue("tenant/q")
        queue.enqueue("a")
        with self.assertRaisesRegex(RefusedError, r"time zone No/Zone: [^(]*$"):
            queue.schedule("daily", "x", cron="@daily", zone="No/Zone")
        asyncio.run(with_asyncio())
        self.assertEqual((len(queue.dequeue_many(9)), tenant.schedules()), (2, []))
