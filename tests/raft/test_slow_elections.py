"""Elections end with slow disks and on a network that has just become slow, and only the network
raises the election timeout."""

import unittest
from collections import deque

from raftnet.raft.core import Raft
from raftnet.raft.types import HeartbeatReply, PreVote, PreVoteReply, Role, VoteReply
from tests.raft.harness import Cluster

STEP_MS = 50
LIMIT_MS = 60_000


def settled_leader(seed: int, delay_ms: int = 0, sync_ms: int = 0) -> Raft | None:
    """Run three nodes that have measured nothing, until one has been the leader for 10 s."""
    cluster = Cluster([1, 2, 3], seed=seed)
    in_flight, syncing_since = deque(), {}
    leaders, since_ms = [], 0
    for now_ms in range(0, LIMIT_MS, STEP_MS):
        cluster.tick(STEP_MS)
        for node_id, node in cluster.nodes.items():
            if node.jobs and now_ms - syncing_since.setdefault(node_id, now_ms) >= sync_ms:
                cluster.sync(node_id)
                del syncing_since[node_id]
        in_flight += [(now_ms + delay_ms, envelope) for envelope in cluster.take()]
        while in_flight and in_flight[0][0] <= now_ms:
            cluster.deliver([in_flight.popleft()[1]])
        found = [(core, core.current_term) for core in cluster.cores if core.leads_ready]
        if found != leaders:
            leaders, since_ms = found, now_ms
        elif leaders and now_ms - since_ms >= 10_000:
            return leaders[0][0]
    return None


class SlowElectionsTest(unittest.TestCase):
    def candidate(self) -> tuple[Cluster, Raft]:
        cluster = Cluster([1, 2, 3])
        cluster.campaign(1)
        cluster.step(2, 1, PreVoteReply(1, 2, True))
        cluster.take()
        return cluster, cluster.core(1)

    def test_slow_disks_leave_the_timeout_at_its_minimum(self):
        for seed in range(5):
            with self.subTest(seed=seed):
                self.assertEqual(settled_leader(seed, sync_ms=1_500).election_timeout_ms, 500)

    def test_a_slow_network_is_measured_by_the_first_leader(self):
        for seed in range(5):
            with self.subTest(seed=seed):
                leader = settled_leader(seed, delay_ms=1_000)
                self.assertAlmostEqual(leader.election_timeout_ms, 8_000, delta=500)

    def test_the_election_timeout_starts_when_the_own_vote_is_durable(self):
        cluster, core = self.candidate()
        cluster.tick(1_500, 1)
        cluster.tick(499, 1)
        cluster.sync(1)
        self.assertEqual(cluster.take(PreVote), [])
        self.assertGreaterEqual(core.election_deadline_ms, core.now_ms + 500)

    def test_a_slow_vote_makes_the_next_elections_wait_longer(self):
        cluster, core = self.candidate()
        cluster.sync(1)
        core.elapse(2_000)
        cluster.step(2, 1, VoteReply(2, False))
        waits = []
        for _ in range(20):
            cluster.campaign(1)
            waits.append(core.election_deadline_ms - core.now_ms)
        self.assertTrue(4_000 < max(waits) < 8_000, waits)
        self.assertEqual(core.election_timeout_ms, 500)

    def test_a_slow_vote_gives_time_for_the_first_answer_only(self):
        cluster, core = self.candidate()
        cluster.sync(1)
        core.elapse(2_000)
        cluster.step(2, 1, VoteReply(2, True))
        cluster.tick(2_000, 1)
        self.assertIs(core.role, Role.LEADER)
        for voter in (2, 3):
            cluster.step(voter, 1, HeartbeatReply(2, 0, 0))
        cluster.tick(500, 1)
        self.assertIs(core.role, Role.FOLLOWER)

    def test_heartbeats_answered_without_their_time_are_not_lost(self):
        cluster = Cluster([1, 2])
        cluster.elect(1)
        for _ in range(20):
            cluster.core(2).resumed()
            cluster.beat()
        for _ in range(5):
            cluster.beat()
        self.assertEqual(cluster.core(1).timing.links[2].loss_permille, 0)
