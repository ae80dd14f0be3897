"""Tables and JSON of status and members, from tables of statuses."""

import unittest
from unittest import mock

from raftnet.client.admin.progress import held_text, share_text
from raftnet.client.core.endpoint import endpoint_of
from raftnet.report import statusview
from raftnet.wire.requests import UNKNOWN_AGE, MemberStatus, NodeStatus


def play() -> NodeStatus:
    """The leader's view: itself, a learner that stays, one that is not reachable, and a newcomer at
    the address of that one."""
    members = [MemberStatus(1, "h:1", True, True, 100, 0),
               MemberStatus(2, "h:2", False, True, 50, 7, True, 20, 90, 35),
               MemberStatus(3, "h:3", True, False, 80, 185_000),
               MemberStatus(4, "h:3", False, False, 0, UNKNOWN_AGE)]
    return NodeStatus(b"c" * 16, 1, 1, "leader", 3, 100, 100, 101, 0, 101, 7, True, 0, "h:1", "",
                      "test", members, 101, 1, ["h:1", "h:5"], 160, 800, "it is slow")


class StatusViewTest(unittest.TestCase):
    def test_members(self):
        leader = play()
        found = statusview.members_object(leader.members)
        self.assertEqual([(m["stays"], m["silent_ms"]) for m in found],
                         [(False, 0), (True, 7), (False, 185_000), (False, None)])
        lines = statusview.members_lines(found, "h:1")
        for line, words in zip(lines[1:], ("voter, leader", "learner, stays",
                                           "no, silent for 3 min 5 s", "no, unreachable since")):
            self.assertIn(words, line)
        self.assertEqual([(m["rtt_ms"], m["rtt_slow_ms"], m["loss_permille"]) for m in found[:2]],
                         [(None, None, 0), (20, 90, 35)])
        self.assertIn("20 ms (slow 90 ms, 3.5 % lost)", lines[2])
        readable = statusview.members_lines(found, "h:1", readable=True)
        for line, words in zip(readable[2:], ("permanent learner", "no, for 3 min 5 s",
                                              "no, since the leader started"), strict=True):
            self.assertIn(words, line)

    def test_times_of_the_leader(self):
        view = statusview.status_object({"h:1": play(), "h:2": "h:2: gone"})
        self.assertEqual(view["nodes"][0]["election_timeout_ms"], 800)
        self.assertEqual(statusview.status_lines(view)[3:], [
            "heartbeat interval 160 ms, election timeout 0.8-1.6 s (it is slow)"])

    def test_the_reason_for_the_times_is_translated_for_people_only(self):
        leader = play()
        leader.timing = "the floor"
        view = statusview.status_object({"h:1": leader})
        self.assertEqual(view["nodes"][0]["timing"], "the floor")
        self.assertEqual(statusview.status_lines(view)[-1],
                         "heartbeat interval 160 ms, election timeout 0.8-1.6 s (the minimum)")

    def test_versions_are_named_only_if_they_differ(self):
        found = {"h:1": play(), "h:2": "h:2: gone", "h:3": play(), "h:4": play()}
        self.assertEqual(statusview.version_lines(statusview.status_object(found)), [])
        found["h:3"].version = "0.1.0"
        self.assertEqual(statusview.version_lines(statusview.status_object(found)),
                         ["version 0.1.0 runs on h:3", "version test runs on h:1, h:4"])

    def test_the_quorum(self):
        self.assertEqual(statusview.quorum_line(play()), "quorum: 2 of 2 voters (majority)")

    def test_what_is_under_way(self):
        leader = play()
        lines = statusview.changes_lines(leader)
        self.assertIn("entry 101 is not committed yet (commit index 100)", lines[0])
        self.assertIn("the members are changing to h:1, h:5 (members --set); h:5 has not joined "
                      "yet", lines[1])
        self.assertIn("to be removed afterwards: h:2, h:3, h:3", lines[1])
        leader.membership_index, leader.target = 100, []
        self.assertEqual(statusview.changes_lines(leader), [])

    def test_status(self):
        newcomer = play()
        newcomer.node_id, newcomer.role, newcomer.address = 4, "removed", "h:3"
        view = statusview.status_object({"h:1": play(), "h:2": "h:2: gone", "h:3": newcomer})
        self.assertEqual((view["leader"], view["membership_index"], view["change_under_way"],
                          view["target"]), ("h:1", 101, True, ["h:1", "h:5"]))
        first, second, third = view["nodes"]
        self.assertEqual((first["stays"], first["silent_ms"], first["membership_index"]),
                         (False, 0, 101))
        self.assertEqual((second["stays"], second["voter"], second["reachable"]),
                         (True, False, False))
        # by its node id, not by its address, which is also another's; four roles outside
        self.assertEqual((third["node_id"], third["voter"], third["role"], third["state"]),
                         (f"{4:016x}", False, "learner", "removed"))
        self.assertIn("removed", statusview.status_lines(view)[3])
        self.assertIsNone(statusview.status_object({"h:2": "h:2: gone"})["target"])

    def test_the_leader_has_no_lag(self):
        leader, follower, foreign = play(), play(), play()
        follower.node_id, follower.role, follower.address = 2, "follower", "h:2"
        follower.commit_index, follower.applied_index = 101, 98     # it answered a moment later
        foreign.cluster_id, foreign.term, foreign.commit_index = b"d" * 16, 9, 5_000
        found = {"h:1": leader, "h:2": follower}
        for others, lags in (({}, [0, 3]), ({"h:9": foreign}, [0, 3, 0])):
            nodes = statusview.status_object(found | others)["nodes"]
            self.assertEqual([node["lag"] for node in nodes], lags)
        follower.term += 1                                          # the leader is deposed
        self.assertEqual(statusview.status_object(found)["nodes"][0]["lag"], 1)

    def test_snapshots_on_their_way(self):
        leader = play()
        leader.members[1].snapshot_bytes, leader.members[1].snapshot_size = 40 * 10**6, 112 * 10**6
        leader.log_bytes, leader.note = 1_000, "taking a snapshot up to entry 90"
        newcomer = NodeStatus(b"c" * 16, 4, 1, "learner", 3, 0, 0, 0, 0, 0, 7, False, 0, "h:4",
                              "h:1", "test", [], disk_full=True, snapshot_bytes=5, snapshot_size=9,
                              note="receiving a snapshot up to entry 90")
        view = statusview.status_object({"h:1": leader, "h:2": "h:2: gone", "h:4": newcomer})
        names = ("snapshot_bytes", "snapshot_size", "log_bytes", "disk_full", "note")
        self.assertEqual([[node[name] for name in names] for node in view["nodes"]], [
            [0, 0, 1_000, False, "taking a snapshot up to entry 90"],
            [40 * 10**6, 112 * 10**6, None, None, None],
            [5, 9, 0, True, "receiving a snapshot up to entry 90"]])
        self.assertEqual(statusview.status_lines(view)[-3:], [
            "h:1: taking a snapshot up to entry 90",
            "h:2: 40.0 of 112.0 MB of the snapshot received",
            "h:4: receiving a snapshot up to entry 90; 5 of 9 bytes of the snapshot received; the "
            "disk is full"])
        self.assertEqual([(m["snapshot_bytes"], m["snapshot_size"])
                          for m in statusview.members_object(leader.members)][:2],
                         [(0, 0), (40 * 10**6, 112 * 10**6)])
        self.assertIn("h:2 is catching up from a snapshot: 40.0 of 112.0 MB received",
                      statusview.changes_lines(leader))
        self.assertIn("catching up from a snapshot", held_text(leader.members[1], leader))
        leader.members[1].snapshot_bytes = 112 * 10**6
        self.assertIn("has received the whole snapshot (112.0 MB) and is verifying it",
                      statusview.changes_lines(leader)[1])
        # what the leader knows written there counts before what has come there
        newcomer.node_id = 2
        found = statusview.status_object({"h:1": leader, "h:4": newcomer})["nodes"][1]
        self.assertEqual(found["snapshot_size"], 112 * 10**6)

    def test_shares(self):
        for part, whole, text in ((0, 9_000, "0 bytes of 9.0 kB"), (1, 2, "1 of 2 bytes"),
                                  (999_000, 10**6, "999.0 kB of 1.0 MB"),
                                  (10**9, 2 * 10**9, "1.0 of 2.0 GB")):
            self.assertEqual(share_text(part, whole), text)

    def test_a_node_that_heals(self):
        node = NodeStatus(bytes(16), 9, 1, "joining", 0, 0, 0, 0, 0, 0, 0, False, 0, "h:1", "",
                          "test", [], note="its files", healing_contacts=["h:2"])
        with mock.patch.object(statusview, "_ask", lambda at, *_: node if at.address == "h:1"
                               else f"{at.address}: gone"):
            found = statusview.ask_all(endpoint_of("h:1"), 1.0, follow=True)
        self.assertEqual(set(found), {"h:1", "h:2"})
        view = statusview.status_object(found)
        self.assertEqual([(n["healing_contacts"], n["note"]) for n in view["nodes"]],
                         [(["h:2"], "its files"), (None, None)])
        self.assertEqual(statusview.status_lines(view)[-1], "h:1: its files")


if __name__ == "__main__":
    unittest.main()
