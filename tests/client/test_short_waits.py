"""A watch that is read with short waits, as Celery's `get()` does."""

import unittest
from unittest import mock

from raftnet.client import Client
from raftnet.client.core import timeouts
from raftnet.client.internal.pooledwatch import PooledWatch
from tests.support.fakenode import FakeCluster
from tools.processes import wait_until

LIMIT_S = 30
WAIT_S = 0.01


class SilentLeader(unittest.TestCase):
    def check_leaves_it(self, start_watch, wait_s=WAIT_S):
        for name in ("QUIET_S_MIN", "ANSWER_S_MIN"):
            self.enterContext(mock.patch.object(timeouts, name, 10 * WAIT_S))
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        old, new = cluster.node(), cluster.node()
        client = self.enterContext(Client([old.address, new.address]))
        client.kv_put("colour", "blue")
        with start_watch(client, b"colour") as watch:
            self.assertEqual(watch.take(LIMIT_S).value, b"blue")
            for connection in old.connections:
                connection._deaf = True
            cluster.leader = new.address

            def has_left():
                watch.take(wait_s)
                return watch._link.address == new.address

            wait_until(has_left, LIMIT_S, "the watch has gone to the new leader")

    def test_a_watch_leaves_it(self):
        self.check_leaves_it(Client.watch)

    def test_a_polled_watch_leaves_it(self):
        self.check_leaves_it(Client.watch, wait_s=0)

    def test_a_pooled_watch_leaves_it(self):
        self.check_leaves_it(PooledWatch)


if __name__ == "__main__":
    unittest.main()
