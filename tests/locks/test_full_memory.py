"""Waiting for a lock at a node whose memory is full."""

from raftnet.client import RefusedError
from raftnet.errors import ErrorCode
from tests.locks.scene import KINDS, WAIT_S, LockCase, endless_turns
from tools.processes import LocalCluster

_SMALL_MESSAGES = [bytes(200)] * 500  # these stay in memory


class FullMemory(LockCase):
    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        # A forked node would count the memory of the tests as its own.
        cls.cluster = cls.enterClassContext(LocalCluster(1, arguments=["--memory", "64M"]))
        cls.cluster.start(WAIT_S)

    def test_waiters_take_turns_behind_a_backlog(self):
        with self.assertRaises(RefusedError) as caught:
            while True:
                self.client.queue("backlog").enqueue_batch(_SMALL_MESSAGES)
        self.assertEqual(caught.exception.code, ErrorCode.FULL)
        self.assert_served_in_order(self.hold(), self.line_up(*KINDS))
