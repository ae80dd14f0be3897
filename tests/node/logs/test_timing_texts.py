"""The reason for a node's timeouts: fixed words in STATUS_REPLY, plain words in the log."""

from raftnet.node.logs.raftevents import timing_text
from tests.support.replicas import Nodes, ReplicaCase


def both(node):
    return timing_text(node.state), timing_text(node.state, readable=True)


class TimingTexts(ReplicaCase):
    def test_each_reason(self):
        nodes = Nodes()
        founders = nodes.founders("h:1", "h:2", "h:3")
        nodes.run_until(nodes.settled)
        leader = nodes.serving()
        follower = next(node for node in founders if node is not leader)
        nodes.run_until(lambda: follower.state.raft.timing.announced_ms)
        self.assertEqual(both(leader), ("the floor", "the minimum"))
        self.assertEqual(both(follower), ("as the leader announced", "set by the leader"))

        timing = leader.state.raft.timing
        for link in timing.links.values():
            link.usual_ms, link.slow_ms = 900, 1200
        timing.bottleneck = follower.state.node_id
        timing.election_timeout_ms = timing.links[timing.bottleneck].need_ms
        address = follower.state.address
        self.assertEqual(
            both(leader),
            (
                f"round trips to {address} take 900 ms, one in ten over 1200 ms",
                f"RTT to {address} is 900 ms, 90th percentile 1200 ms",
            ),
        )

        timing.election_timeout_ms *= 2
        self.assertEqual(
            both(leader), ("the network was slower a moment ago", "the network was slow recently")
        )
