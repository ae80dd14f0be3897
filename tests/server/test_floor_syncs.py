"""A write that waits for the floor's syncs is not overdue. The tests step clock and disk."""

import queue
import threading
from unittest import mock

from tests.server.network import test_accepting
from tools.processes import wait_until

LIMIT_S = test_accepting.LIMIT_S


class FloorSyncsTest(test_accepting.AcceptingCase):
    def setUp(self):
        """A single leader has begun to raise the floor, and a write waits for that."""
        super().setUp()
        server = self.server
        self.state = server.replica.state
        self.enterContext(mock.patch.object(server._worker, "look"))
        wait_until(self.has_settled, LIMIT_S, "the node is the leader, and its disk is idle")
        self.term = self.state.raft.current_term

        self.syncs = queue.SimpleQueue()  # an event that ends each sync that has begun
        disk = server._store.disk
        self.enterContext(mock.patch.object(disk, "sync", self.wait_for_the_test))
        type(server._worker).look(server._worker)
        self.sync = self.syncs.get(timeout=LIMIT_S)
        self.addCleanup(lambda: self.sync.set())
        self.write_may_end = threading.Event()
        self.addCleanup(self.write_may_end.set)
        self.enterContext(
            mock.patch.object(server._store, "perform", lambda _: self.write_may_end.wait(LIMIT_S))
        )
        self.state.raft.propose(bytes(8))  # a time stamp, and no request
        self.pass_time(0)

    def has_settled(self):
        raft = self.state.raft
        if raft is not None and raft.leads_ready and raft.disk_idle:
            return True
        self.pass_time(100)
        return False

    def wait_for_the_test(self, _handle):
        ends = threading.Event()
        self.syncs.put(ends)
        ends.wait(LIMIT_S)

    def pass_time(self, elapsed_ms):
        self.server.replica.elapse(self.state.now_ms + elapsed_ms)
        self.state.due_ms = 0
        self.server._turn()

    def end_sync(self, after_ms):
        self.pass_time(after_ms)
        before = self.server._worker.progress
        self.sync.set()
        wait_until(lambda: self.server._worker.progress is not before, LIMIT_S, "the sync ends")
        self.pass_time(0)

    def test_two_slow_syncs_and_a_slow_write_depose_no_leader(self):
        self.end_sync(after_ms=2_900)
        self.sync = self.syncs.get(timeout=LIMIT_S)
        self.end_sync(after_ms=2_900)
        self.pass_time(2_900)
        self.assertTrue(self.state.leads)
        self.assertEqual(self.state.raft.current_term, self.term)
        self.pass_time(100)
        self.assertFalse(self.state.leads)

    def test_a_disk_that_hangs_in_a_sync_of_the_floor_deposes_the_leader(self):
        self.end_sync(after_ms=10)
        self.sync = self.syncs.get(timeout=LIMIT_S)
        self.pass_time(3_000)
        self.assertFalse(self.state.leads)
