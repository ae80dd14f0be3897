"""What people see who watch a node: entries and who acknowledged them, heartbeats, trouble."""

import signal
import unittest

from raftnet.errors import ErrorCode
from raftnet.node.logs.progresslog import executed_text, heartbeat_text
from raftnet.node.logs.raftevents import log_membership
from raftnet.raft.membership import QuorumRule
from raftnet.report.entries import describe_membership
from raftnet.wire import commands, joining, queuecommands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.queuecommands import Setting
from tests.support.replicas import Nodes, ReplicaCase
from tools.processes import LocalCluster

A, B, C, D = (f"127.0.0.1:500{n}" for n in (1, 2, 3, 4))


class WatchingCase(ReplicaCase):
    def setUp(self):
        self.nodes = Nodes()

    def founded(self, *addresses: str, rule: int = QuorumRule.MAJORITY):
        """(the leader, the others)."""
        found = self.nodes.founders(*addresses, rule=rule)
        self.nodes.run_until(self.nodes.settled)
        leader = self.nodes.serving()
        return leader, [node for node in found if node is not leader]

    def pass_s(self, seconds: float) -> None:
        for _ in range(int(seconds * 50)):
            self.nodes.step()


class TestEntries(WatchingCase):
    def test_who_acknowledged_it(self):
        leader, others = self.founded(A, B, C, D, rule=QuorumRule.HALF_ROUNDED_UP_PLUS_ONE)
        leader.lines.lines.clear()
        self.nodes.kill(others[0].begin.address)
        self.assert_enqueued(self.nodes.enqueue(leader, b"1"))
        self.nodes.step()
        line = next(x for x in leader.lines.lines if x.startswith("executed entry "))
        holders = [n.begin.address[-4:] for n in (leader, *others[1:])]
        self.assertRegex(
            line,
            r'^executed entry \d+: enqueue q "1"; acknowledged by 3 of 4 '
            r"\((\d+, ){2}\d+\), 3 needed$",
        )
        for port in holders:
            self.assertIn(port, line)
        self.pass_s(0.3)
        for follower in others[1:]:
            self.assertIn(line.partition("; acknowledged")[0], follower.lines.lines)

    def test_members_are_sorted_by_address(self):
        addresses = [f"127.0.0.1:{port}" for port in range(997, 1003)]
        leader, _ = self.founded(*addresses)
        self.assert_enqueued(self.nodes.enqueue(leader, b"1"))
        self.pass_s(0.3)
        state = leader.state
        # A membership is ordered by node id, so the test needs ids in another order.
        self.assertNotEqual([member.address for member in state.raft.membership.members], addresses)
        log_membership(state)
        self.assertIn(f": {', '.join(addresses)}; quorum 4", leader.lines.lines[-1])
        self.assertIn(", ".join(addresses), describe_membership(state.raft.membership))
        last = state.raft.log.last_index
        (entry,) = state.raft.log.entries(last, last, 1 << 30)
        self.assertIn("(997, 998, 999, 1000, 1001, 1002)", executed_text(state, entry))

    def test_only_what_somebody_asked_for(self):
        leader, _ = self.founded(A)
        state = leader.state

        def entry_of(*pieces: bytes):
            before = state.raft.log.last_index
            body = requests.encode_request(requests.NO_SESSION, 1, 0, list(pieces))
            self.nodes.answer_to(leader, Kind.REQUEST, body)
            return next(iter(state.raft.log.entries(before + 1, before + 1, 1 << 30)))

        long = entry_of(
            commands.encode_enqueue(b"q", [b"x" * 300]), commands.encode_enqueue(b"q", [b"y"])
        )
        text = executed_text(state, long)
        self.assertLess(len(text), 200)
        self.assertIn("and 1 more command", text)
        large = entry_of(commands.encode_enqueue(b"q", [b"x" * 100_000]))
        self.assertIn("bytes of commands", executed_text(state, large))
        for count, shown in ((1, ": dequeue q; "), (10, ": dequeue q count 10; ")):
            entry = entry_of(commands.encode_dequeue(b"q", count))
            self.assertIn(shown, executed_text(state, entry))
        entry = entry_of(commands.encode_dequeue(b"q", 1, 90_000))
        self.assertIn(": dequeue q wait 1m30s; ", executed_text(state, entry))
        entry = entry_of(queuecommands.encode_configure(b"q", {Setting.TTL_MS: 3_600_000}))
        self.assertIn(": configure q ttl 1h; ", executed_text(state, entry))


class TestHeartbeats(WatchingCase):
    def test_by_role(self):
        node = self.nodes.add(A)
        self.assertIn("in case an existing cluster", heartbeat_text(node.state))
        self.nodes.run_until(self.nodes.settled)
        self.assertIn("single-node cluster", heartbeat_text(node.state))
        joining_node = self.nodes.add(B, join=A)
        self.nodes.step()
        self.assertIn(f"joining through {A}", heartbeat_text(joining_node.state))
        self.nodes.run_until(
            lambda: self.nodes.settled() and joining_node.state.role_name == "follower"
        )
        self.pass_s(0.3)
        self.assertEqual(
            heartbeat_text(node.state), "heartbeats: 10 per second to 1 node, 1 responding"
        )
        self.assertRegex(heartbeat_text(joining_node.state), rf"^heartbeat from {A} 0\.\d s ago$")

    def test_trouble_is_told(self):
        leader, (one, other) = self.founded(A, B, C)
        leader.lines.lines.clear()
        self.nodes.kill(one.begin.address)
        self.pass_s(3)
        silent = f"{one.begin.address} has not responded for 2 s"
        self.assertEqual(leader.lines.lines.count(silent), 1)
        self.assertIn("to 2 nodes, 1 responding", heartbeat_text(leader.state))
        self.nodes.revive(one.begin.address)
        self.pass_s(1)
        self.assertIn(f"{one.begin.address} is reachable again", leader.lines.lines)
        for node in (one, other):
            self.nodes.kill(node.begin.address)
        self.pass_s(2)
        self.assertIn(
            "stepping down as leader: only 1 of 3 nodes is reachable, and the quorum is 2",
            leader.lines.lines,
        )
        self.assertRegex(
            heartbeat_text(leader.state),
            r"^no leader for \d s: 1 of 3 reachable, 2 "
            "needed$",
        )
        self.pass_s(30)
        self.assertTrue(
            any(
                line.startswith("no leader: 1 of 3 nodes is reachable; announcing")
                for line in leader.lines.lines
            )
        )

    def test_a_new_leader_does_not_count_the_dead(self):
        leader, _ = self.founded(A, B, C)
        self.nodes.kill(leader.begin.address)
        self.nodes.run_until(lambda: self.nodes.serving() not in (None, leader))
        self.assertIn("to 2 nodes, 1 responding", heartbeat_text(self.nodes.serving().state))

    def test_a_leader_that_steps_down_is_not_lost(self):
        leader, _ = self.founded(A, B, C)
        self.pass_s(12)
        leader.replica.leadership.hand_over("stopping")
        self.nodes.run_until(lambda: self.nodes.serving() not in (None, leader))
        self.assertFalse([x for x in leader.lines.lines if "announcing this node's address" in x])

    def test_a_node_that_may_not_join_yet_is_no_client(self):
        _, (follower, _) = self.founded(A, B, C)
        self.nodes.ask(follower, Kind.JOIN, joining.encode_join(77, D, 0))
        self.assertIn("refused a join request: NOT_LEADER", follower.lines.lines[-1])
        self.assertEqual(follower.state.why_not_serving()[0], ErrorCode.NOT_LEADER)


class TestStopping(unittest.TestCase):
    def test_a_node_that_stops_does_not_say_that_others_have_gone(self):
        leader = self.enterContext(LocalCluster(2)).start().leader()
        leader.signal(signal.SIGINT)
        self.assertEqual(leader.wait(30), 0)
        _, stopping, rest = leader.log_text().partition("SIGINT: stopping")
        self.assertTrue(stopping)
        self.assertNotIn("disconnected: this node is stopping", rest)
