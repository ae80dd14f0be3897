"""Real nodes save cluster time when they stop."""

import time
import unittest

from raftnet import Client
from raftnet.node.timekeeper import FRESH_MS
from tools.processes import LocalCluster

IDLE_MS = 2 * FRESH_MS


def last_stamp_ms(cluster):
    """Return the cluster time of the last write."""
    with Client(cluster.addresses) as client:
        client.queue().size()  # returns once the node has applied its log
        now_ms, _ = client.queue().inspect(local=cluster.addresses[0])
        return now_ms


class StopTest(unittest.TestCase):
    def test_cluster_time_continues_after_a_restart(self):
        cluster = self.enterContext(LocalCluster(1)).start()
        with Client(cluster.addresses) as client:
            client.queue().enqueue("link", ttl_s=3_600)
        written_ms = last_stamp_ms(cluster)
        time.sleep(IDLE_MS / 1000)  # the time that must not be lost
        cluster.stop()
        cluster.start()
        self.assertGreaterEqual(last_stamp_ms(cluster) - written_ms, IDLE_MS - 1)
