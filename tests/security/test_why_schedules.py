"""`why` with tokens, against a real node that does not know a schedule's zone."""

import unittest
from unittest import mock

from raftnet.client import Client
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
    def test_a_read_token_sees_a_stuck_schedule_and_a_prefix_token_does_not(self):
        cluster = self.enterContext(LocalCluster(1, arguments=STEADY_LEADER, secret=secret_file()))
        cluster.start(WAIT_S)
        root = self.enterContext(Client(cluster.addresses, secret=secret_file()))
        reader = self.enterContext(Client(root.create_token("reader", "read")))
        tenant = self.enterContext(Client(root.create_token("tenant", prefix="tenant/")))
        with mock.patch.object(timetable, "load_zone", return_value=None):      # no zone data
            root.queue("reports").schedule("daily", "x", cron="@daily", zone="No/Zone")
        wait_until(lambda: "schedule_unknown_zone" in findings(reader), WAIT_S, "the finding")
        self.assertEqual(findings(tenant), ["all_well", "tolerates_nothing"])
