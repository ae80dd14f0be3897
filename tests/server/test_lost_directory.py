"""Real nodes whose data directory is deleted while they run."""

import shutil
import unittest

from raftnet.client import Client
from tests.support import forks
from tools.processes import LocalCluster, wait_until

setUpModule = forks.instead_of_starts

LIMIT_S = 120.0
GONE = "the data directory is no longer accessible"


class LostDirectoryTest(unittest.TestCase):
    """Three nodes; the leader's directory goes."""

    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(3))
        self.leader = self.cluster.start().leader()

    def remove(self) -> None:
        shutil.rmtree(self.cluster.data_of(self.leader.address))

    def assert_ended(self) -> None:
        wait_until(lambda: not self.leader.running, LIMIT_S, "it ends")
        self.assertEqual(self.leader.exit_status, 1)
        self.assertIn(GONE, self.leader.last_line())
        self.assertNotIn("Traceback", self.leader.log_text())
        self.assertNotIn("all data is synced", self.leader.log_text())

    def test_it_ends_and_the_others_go_on(self):
        with Client(self.cluster.addresses, timeout_s=LIMIT_S) as client:
            first = client.queue().enqueue("before")
            self.remove()
            self.assert_ended()
            second = client.queue().enqueue("after")
            self.assertEqual([m.id for m in client.queue().dequeue_many(9)], [first, second])

    def test_it_is_stopped_before_it_looks(self):
        self.leader.suspend()
        self.remove()
        self.leader.resume()
        self.leader.interrupt()
        self.assert_ended()


if __name__ == "__main__":
    unittest.main()
