"""Waiting for a lock at a node whose memory is full."""

from raftnet.client import RefusedError
from raftnet.config import PagingConfig
from raftnet.errors import ErrorCode
from tests.cluster.locks.scene import LIBRARIES, WAIT_S, LockCase, endless_turns
from tests.support import forks
from tools.processes import LocalCluster

setUpModule = forks.instead_of_starts

_SMALL_MESSAGES = [bytes(PagingConfig().body_bytes_min - 1)] * 500  # too small to be paged


class FullMemory(LockCase):
    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        cls.cluster = cls.enterClassContext(LocalCluster(1, arguments=["--memory", "64M"]))
        with forks.none():  # a forked node would count the memory of the tests as its own
            cls.cluster.start(WAIT_S)

    def test_waiters_take_turns_behind_a_backlog(self):
        with self.assertRaises(RefusedError) as caught:
            while True:
                self.client.queue("backlog").enqueue_batch(_SMALL_MESSAGES)
        self.assertEqual(caught.exception.code, ErrorCode.FULL)
        self.assert_served_in_order(self.hold(), self.line_up(*LIBRARIES))
