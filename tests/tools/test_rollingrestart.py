"""The order of a rolling restart, with nodes that are played: a leader under load has mostly
committed more than it has applied."""

import itertools
import random
import tempfile
import unittest
from types import SimpleNamespace
from unittest import mock

from raftnet.localcluster import rollingrestart
from raftnet.localcluster.processes import LocalCluster


class PlayedNode:
    """It stops and starts at once. At each look the cluster has committed one entry more."""

    def __init__(self, place, role, indexes, behind):
        self.address, self.pid, self.running, self.exit_status = f"h:{place}", place, True, 0
        self._role, self._indexes, self._behind = role, indexes, behind

    def signal(self, number):
        self.running = False

    def start(self):
        self.running = True

    def status(self):
        index = next(self._indexes)
        return SimpleNamespace(
            node_id=self.pid,
            role=self._role,
            term=1,
            founded=True,
            commit_index=index,
            applied_index=index - next(self._behind),
            members=[
                SimpleNamespace(node_id=place, reachable=True, match_index=index)
                for place in range(3)
            ],
        )


class UnderLoad(unittest.TestCase):
    def cluster(self, leader_behind):
        """The first node leads; `leader_behind`: how far it is behind, look after look."""
        cluster = LocalCluster(0, data=self.enterContext(tempfile.TemporaryDirectory()))
        indexes = itertools.count(1000)
        cluster.nodes = [PlayedNode(0, "leader", indexes, itertools.cycle(leader_behind))] + [
            PlayedNode(place, "follower", indexes, itertools.repeat(0)) for place in (1, 2)
        ]
        return cluster

    def test_a_leader_that_is_always_a_little_behind_is_found(self):
        cluster = self.cluster([1])
        self.assertIs(cluster.find_leader(), cluster.nodes[0])

    def test_one_that_is_far_behind_does_not_serve_yet(self):
        self.assertIsNone(self.cluster([500]).find_leader())

    def test_the_leader_is_last_though_it_is_not_found_at_every_look(self):
        self.enterContext(mock.patch.object(rollingrestart, "_LOOK_S", 0))
        for seed in range(20):
            with self.subTest(seed):
                cluster, lines = self.cluster(random.Random(seed).choices((0, 500), k=1000)), []
                rolling = rollingrestart.Rolling(cluster, lines.append, lambda: None)
                self.assertTrue(rolling.run(), lines)
                self.assertEqual(
                    [line.split(": ")[1] for line in lines[1:-1]],
                    ["restart h:1", "restart h:2", "restart h:0 (the leader)"],
                )


if __name__ == "__main__":
    unittest.main()
