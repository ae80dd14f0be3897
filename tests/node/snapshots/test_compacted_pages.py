"""A node compacts its pages without traffic, and its snapshots stay valid meanwhile."""

import unittest

from raftnet.wire import messagecommands
from tests.node.snapshots.test_backlog import (
    BODIES,
    BODY_BYTES,
    NEVER,
    BacklogCase,
    page_bytes,
)


class TestCompaction(BacklogCase):
    def make_sparse(self):
        """Keep a tenth of a backlog that is in a snapshot, and wait for the compaction."""
        self.start(log_bytes_min=NEVER, small_state_bytes=0, kept_ms=0, shrink_factor=NEVER)
        self.fill()
        self.take()
        ids = self.node.state.machine.executor.queues.by_name[b"q"].ids
        self.execute(
            messagecommands.encode_cancel_messages(
                b"q", [number for at, number in enumerate(ids) if at % 10]
            )
        )
        self.bodies = self.bodies[::10]
        self.wait(2_000)

    def lose_power(self):
        self.node.disk = self.node.disk.crash(lambda low, high: low)
        self.node.start()
        self.assert_holds_backlog(self.node.state.machine)

    def test_the_next_snapshot_frees_the_sparse_pages(self):
        self.make_sparse()
        self.take()
        self.wait(2_000)
        self.assertLessEqual(page_bytes(self.node), BODIES * BODY_BYTES // 10)
        self.lose_power()

    def test_the_older_snapshot_keeps_its_pages(self):
        self.make_sparse()
        self.lose_power()


if __name__ == "__main__":
    unittest.main()
