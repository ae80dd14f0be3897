"""Waiters keep their order when the leader changes, and when their key moves to another shard."""

from raftnet import shards
from tests.cluster.locks.scene import (
    BLOCKING,
    GAP_S,
    KINDS,
    LIBRARIES,
    WAIT_S,
    LockCase,
    endless_turns,
    used,
)
from tests.support import forks
from tests.support.steadyleader import STEADY_LEADER
from tests.support.stores import store_of
from tools.processes import LocalCluster, wait_until

setUpModule = forks.instead_of_starts


class MovingLineCase(LockCase):
    def assert_order_survives(self, change, kinds=LIBRARIES):
        """Call `change` while waiters wait. The oldest one is the last to learn of it."""
        holder = self.hold()
        waiters = self.line_up(*kinds, gap_s=GAP_S)
        for waiter in waiters:
            waiter.freeze()
        change()
        self.wait_for_line(0)
        newcomers = self.line_up(BLOCKING)
        for waiter in reversed(waiters):
            self.let_return(waiter)
        self.assert_served_by_age(holder, waiters + newcomers)


class Failovers(MovingLineCase):
    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        cls.cluster = cls.enterClassContext(LocalCluster(3, arguments=STEADY_LEADER))

    def setUp(self):
        self.leader = self.cluster.start(WAIT_S).leader(WAIT_S)
        super().setUp()

    def test_a_transfer(self):
        follower = next(node for node in self.cluster.nodes if node is not self.leader)
        self.assert_order_survives(lambda: self.client.transfer(follower.address))
        self.assertEqual(used(self.client, "lock_waiters_max", self.leader.address), 0)

    def test_a_killed_leader(self):
        self.assert_order_survives(self.leader.kill, KINDS)

    def test_a_frozen_leader(self):
        def freeze():
            self.leader.suspend()
            self.client.kv_put("written by", "the next leader")

        self.addCleanup(self.leader.resume)
        self.assert_order_survives(freeze)
        self.leader.resume()
        wait_until(
            lambda: not used(self.client, "lock_waiters_max", self.leader.address),
            WAIT_S,
            "the former leader has no waiters",
        )

    def test_a_restart_of_all_nodes(self):
        def restart():
            self.cluster.kill()
            self.cluster.start(WAIT_S)

        self.assert_order_survives(restart)


class Shards(MovingLineCase):
    """The contenders are given shard 1."""

    @classmethod
    def setUpClass(cls):
        cls.enterClassContext(endless_turns())
        cls.clusters = cls.enterClassContext(store_of(2))
        cls.cluster = cls.clusters[0]

    def line_length(self):
        (number,) = shards.where(self.client, [self.key.encode()])
        return self.waiters_at(number)

    def waiters_at(self, number):
        return used(self.client, "lock_waiters_max", self.clusters[number - 1].addresses[0])

    def move_to(self, number):
        self.assertEqual(shards.move(self.client, [self.key.encode()], number), [])

    def test_a_move_to_another_shard(self):
        self.move_to(1)
        self.assert_order_survives(lambda: self.move_to(2), KINDS)
        self.assertEqual(self.waiters_at(1), 0)

    def test_a_move_from_another_shard(self):
        self.move_to(2)
        self.assert_order_survives(lambda: self.move_to(1))
        self.assertEqual(self.waiters_at(2), 0)

    def test_a_move_in_a_waiters_turn(self):
        self.move_to(1)
        holder = self.hold()
        waiters = self.line_up(*LIBRARIES)
        waiters[0].freeze()
        holder.release()
        self.move_to(2)
        waiters[0].resume()
        self.take_turns(waiters, holder)
        self.assert_nothing_remains()
