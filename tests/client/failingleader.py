"""FailingLeaderCase: three fake nodes whose leader freezes or refuses, for tests of renewals."""

import threading
import time
import unittest
from unittest import mock

from raftnet.client import Client
from raftnet.errors import ErrorCode
from raftnet.wire.commands import decode_batch, split_commands
from raftnet.wire.frames import Kind
from raftnet.wire.requests import REQUEST_HEAD_BYTES
from tests.support import fakenode
from tools.processes import wait_until

LIMIT_S = 60.0  # only a guard against hanging
SHORT_TIMEOUT_S = 0.3  # too short to notice that a node is unreachable
_ELECTION_S = 1.1  # from the first unanswered request to a new leader


class FailingLeaderCase(unittest.TestCase):
    def setUp(self):
        self.cluster = fakenode.FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader, _, self.successor = [self.cluster.node() for _ in range(3)]
        self.addresses = [node.address for node in self.cluster.nodes]

    def refuse_next(self, count):
        """Have the leader refuse requests with an error that the connection does not retry."""
        self.leader.script += [fakenode.Refuse(ErrorCode.FULL)] * count

    def fail_over(self):
        """Freeze the leader, and replace it some time after it has ignored a request."""
        handle, has_ignored = fakenode._Connection._handle, threading.Event()

        def handle_unless_frozen(connection, kind, *frame):
            if connection.node is not self.leader:
                return handle(connection, kind, *frame)
            if kind == Kind.REQUEST:
                has_ignored.set()
            return True

        def elect():
            has_ignored.wait(LIMIT_S)
            time.sleep(_ELECTION_S)
            self.cluster.leader = self.successor.address

        self.enterContext(mock.patch.object(fakenode._Connection, "_handle", handle_unless_frozen))
        election = threading.Thread(target=elect)
        election.start()
        self.addCleanup(election.join)

    def applied(self, operation):
        """Return how many requests with this operation the cluster has applied."""
        bodies = [
            body for entry in list(self.cluster.entries) for body in decode_batch(entry.payload)
        ]
        return sum(
            command[0] == operation
            for body in bodies
            for command in split_commands(body, REQUEST_HEAD_BYTES)
        )

    def wait_for_applied(self, operation, count=1):
        wait_until(lambda: self.applied(operation) >= count, LIMIT_S, f"{count} {operation.name}")

    def assert_leased(self, queue):
        """Check that the only message of a queue has not returned to it."""
        with Client([self.cluster.leader]) as client:
            found = client.queue(queue).describe()
        self.assertEqual((found.leased, found.ready + found.delayed), (1, 0))
