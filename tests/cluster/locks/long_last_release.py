"""Locks with the clients and nodes of 0.4.0, which know no lines.

python3 -m unittest tests.cluster.locks.long_last_release
"""

import tempfile
import unittest

from tests.cluster.locks.scene import (
    ASYNCIO,
    BLOCKING,
    GAP_S,
    KINDS,
    WAIT_S,
    LockCase,
    endless_turns,
    used,
)
from tests.support import forks, releases
from tests.support.secretfiles import secret_file
from tools.processes import LocalCluster, wait_until


def setUpModule():
    forks.instead_of_starts()
    folder = unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
    releases.unpack(releases.VERSION_0_4_0, folder)
    ReleaseCase.old = folder


class ReleaseCase(LockCase):
    """`old` is the folder of the release's programs."""

    @classmethod
    def start_old_nodes(cls, count, **options):
        cls.cluster = cls.enterClassContext(LocalCluster(count, **options))
        with forks.none(), releases.nodes_of(cls.old):
            cls.cluster.start(WAIT_S)


class OldClients(ReleaseCase):
    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start(WAIT_S)

    def test_waiters_keep_their_order_behind_an_old_holder(self):
        self.assert_served_in_order(self.hold(root=self.old), self.line_up(*KINDS))

    def test_an_old_waiter_that_jumps_the_line_costs_nobody_a_place(self):
        holder = self.hold()
        waiters = self.line_up(*KINDS, gap_s=GAP_S)
        old = self.start(root=self.old)
        wait_until(lambda: used(self.client, "watches_max"), WAIT_S, "the old waiter watches")
        waiters[0].freeze()
        holder.release()
        self.assertGreater(old.acquires(), holder.number)
        self.wait_for_line(2)
        self.let_return(waiters[0])
        self.assert_served_by_age(old, waiters)


class OldNodes(ReleaseCase):
    @classmethod
    def setUpClass(cls):
        cls.start_old_nodes(1)

    def line_length(self):
        return 0

    def test_all_waiters_get_the_lock(self):
        holder = self.hold()
        waiters = [self.start(kind) for kind in KINDS]
        self.assertEqual(self.start(BLOCKING, wait_s=0).says(), "timed out")
        self.assertEqual(self.start(ASYNCIO, wait_s=0.5).says(), "timed out")
        holder.release()
        self.take_turns(waiters, holder)
        self.assert_nothing_remains()
        self.assertNotRegex(self.cluster.nodes[0].log_text(), "WARNING(?!.*was paused)|ERROR")

    def test_a_waiter_does_not_keep_writing(self):
        holder = self.hold()
        before = self.client.leader_status().commit_index
        self.assertEqual(self.start(wait_s=1).says(), "timed out")
        self.assertLessEqual(self.client.leader_status().commit_index - before, 3)
        holder.release()


class OldSecuredNodes(OldNodes):
    @classmethod
    def setUpClass(cls):
        cls.start_old_nodes(1, secret=secret_file())

    def setUp(self):
        super().setUp()
        self.addCleanup(self.client.revoke_token, "own")
        self.servers = self.client.create_token("own", prefix=self.key)


class RollingUpgrade(ReleaseCase):
    @classmethod
    def setUpClass(cls):
        cls.start_old_nodes(3)

    def line_length(self):
        limits = self.client.statistics().limits
        return sum(each.used for each in limits if each.name == "lock_waiters_max")

    def test_waiters_line_up_as_soon_as_the_leader_is_upgraded(self):
        old_leader = self.cluster.leader(WAIT_S)
        first, second = (node for node in self.cluster.nodes if node is not old_leader)
        holder = self.hold()
        waiters = [self.start(kind) for kind in KINDS]
        self.upgrade(first)
        self.client.transfer(first.address)
        self.wait_for_line(3)
        self.client.transfer(old_leader.address)
        holder.release()
        owner = self.next_owner(waiters)
        self.assertGreater(owner.number, holder.number)
        waiters.remove(owner)
        self.upgrade(second)
        self.upgrade(old_leader)
        self.wait_for_line(2)
        owner.release()
        self.take_turns(waiters, owner)
        self.assert_nothing_remains()

    def upgrade(self, node):
        self.assertEqual(node.interrupt(WAIT_S), 0)
        with endless_turns():
            self.cluster.start(WAIT_S)
        self.cluster.wait_settled(WAIT_S)
