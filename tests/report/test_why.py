"""`why`: tables of what nodes say, and what is found in them."""

import copy
import unittest

from raftnet.client.core.endpoint import SERVERS_DEFAULT
from raftnet.client.values.advice import COMMAND
from raftnet.manual import page_path
from raftnet.raft.membership import QuorumRule
from raftnet.report.clusterview import Look
from raftnet.report.statusview import duration
from raftnet.report.why import explain
from raftnet.wire.memory import MemoryUse
from raftnet.wire.requests import MemberStatus, NodeStatus

OURS, OTHER, NONE = b"c" * 16, b"d" * 16, bytes(16)
REFUSED = "connection refused"
AS_BEFORE = "with its original command and data directory"


def address(number: int) -> str:
    return f"h:{number}"


class Play:
    """A cluster of nodes 1 to `count` at h:1, h:2, ...; node 1 leads; all is well at first."""

    def __init__(self, count: int = 3, learners: int = 0, rule: int = QuorumRule.MAJORITY):
        self.statuses: dict[str, NodeStatus | str] = {}
        self.said: dict[str, str] = {}
        self.memory: dict[str, MemoryUse] = {}
        self.absent_ms: dict[int, float] = {}
        self.servers = [address(n) for n in range(1, count + 1)]
        for number in range(1, count + learners + 1):
            members = [MemberStatus(n, address(n), n <= count, True, 100, 5)
                       for n in range(1, count + learners + 1)]
            self.statuses[address(number)] = NodeStatus(
                OURS, number, 1, "leader" if number == 1 else "follower", 3, 100, 100, 100, 0, 100,
                7, True, rule, address(number), "" if number == 1 else "h:1", "test", members, 2)

    def node(self, number: int) -> NodeStatus:
        return self.statuses[address(number)]

    def member(self, number: int, at: int = 1) -> MemberStatus:
        """How node `at` sees a member."""
        return next(m for m in self.node(at).members if m.node_id == number)

    def kill(self, number: int, silent_ms: int = 185_000) -> None:
        """It does not answer, and no other hears it."""
        self.statuses[address(number)] = f"{address(number)}: {REFUSED}"
        for status in self.statuses.values():
            for member in status.members if isinstance(status, NodeStatus) else ():
                if member.node_id == number:
                    member.reachable, member.silent_ms = False, silent_ms

    def follow(self, **fields) -> None:
        """The same on every node that answers."""
        for status in self.statuses.values():
            for name, value in fields.items():
                if isinstance(status, NodeStatus):
                    setattr(status, name, value)

    def look(self) -> Look:
        return Look(self.servers, copy.deepcopy(self.statuses), dict(self.said),
                    dict(self.memory), absent_ms=dict(self.absent_ms))


class WhyTest(unittest.TestCase):
    def find(self, play: Play, earlier: Look | None = None) -> list:
        self.findings = explain(play.look(), earlier)
        for finding in self.findings:
            for command in COMMAND.findall(finding.advice):
                self.assertTrue(finding.line.endswith(command), finding.line)
        return self.findings

    def assert_found(self, findings: list, *kinds: str) -> None:
        """These kinds, in this order."""
        self.assertEqual([finding.kind for finding in findings], list(kinds),
                         [finding.line for finding in findings])

    def assert_first(self, findings: list, kind: str, *words: str, wrong: bool = True) -> None:
        """The first finding, with all of these words."""
        first = findings[0]
        self.assertEqual((first.kind, first.wrong), (kind, wrong), first.line)
        for word in words:
            self.assertIn(word, first.line)

    # --- all is well

    def test_all_well(self):
        findings = self.find(Play())
        self.assert_found(findings, "all_well")
        self.assert_first(findings, "all_well", "all is well: h:1 is the leader in term 3, 3 of 3 "
                          "voters are reachable (tolerates 1 failure), 100 entries are committed",
                          wrong=False)
        self.assertIn("(tolerates 2 failures)", self.find(Play(5))[0].line)

    def test_a_finding_is_one_line_whatever_a_node_sends(self):
        play = Play()
        play.kill(2)
        play.statuses["h:2"] = "h:2: two\r\nlines"
        self.assert_first(self.find(play), "not_heard", "(two lines)")

    def test_nobody_answers(self):
        play = Play()
        play.statuses = {a: f"{a}: {REFUSED}" for a in play.servers}
        self.assert_first(self.find(play), "nobody_answers", "h:2: connection refused",
                          AS_BEFORE, "node.py OWN-ADDRESS --cluster h:1,h:2,h:3 --insecure")

    def test_a_new_cluster_is_advised_as_one_cluster(self):
        for servers, command in (
                ("127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003", "tools/localcluster.py"),
                ("127.0.0.1:7,127.0.0.1:6,127.0.0.1:8", "tools/localcluster.py --port 6 --nodes 3"),
                ("[::1]:1,[::1]:2,[::1]:3", "OWN-ADDRESS --cluster '[::1]:1,[::1]:2,[::1]:3'"),
                ("h:1", "OWN-ADDRESS --cluster ADDRESS-1,ADDRESS-2,ADDRESS-3 --insecure")):
            with self.subTest(servers):
                look = Look(servers.split(","), dict.fromkeys(servers.split(","), REFUSED))
                self.assertEqual(explain(look)[0].advice[-len(command):], command)

    def test_memory(self):
        play = Play()
        play.memory = {"h:1": MemoryUse(740, 1_000, False), "h:3": MemoryUse(0, 0, False)}
        self.assert_found(self.find(play), "all_well")
        play.memory["h:2"] = MemoryUse(750_000_000, 1_000_000_000, False)
        self.assert_found(self.find(play), "all_well", "memory_short")
        self.assertIn("h:2 uses 750.0 MB of 1.0 GB of memory", self.findings[1].line)
        play.memory["h:1"] = MemoryUse(950_000_000, 1_000_000_000, True)
        self.assert_first(self.find(play), "memory_full", "puts are refused", "--memory")

    # --- what stops the whole cluster

    def test_no_quorum(self):
        play = Play()
        play.node(1).role = "follower"
        play.kill(2)
        play.kill(1, 4_000)
        self.assert_first(self.find(play), "no_quorum",
                          "1 of 3 voters is running and 2 are needed",
                          "h:1 (connection refused, no response for 4 s)",
                          "h:2 (connection refused, no response for 3 min 5 s)",
                          "Start at least 1 of")
        self.assert_found(self.findings, "no_quorum")

    def test_no_quorum_by_the_larger_rule(self):
        play = Play(rule=QuorumRule.HALF_ROUNDED_UP_PLUS_ONE)
        play.kill(3)
        self.assert_first(self.find(play), "no_quorum",
                          "2 of 3 voters are running and 3 are needed",
                          "half-rounded-up-plus-one", "a majority would be 2")
        self.assert_found(self.findings, "no_quorum", "tolerates_nothing")

    def test_a_leader_that_hears_no_quorum_is_none(self):
        play = Play()
        for number in (2, 3):
            play.member(number).reachable = False
            play.node(number).role = "candidate"
            play.node(number).leader = ""
        self.assert_first(self.find(play), "no_leader", "h:1 cannot reach h:2", "firewalls")

    def test_no_leader_though_a_quorum_runs(self):
        play = Play()
        play.kill(1)
        for number in (2, 3):
            play.node(number).leader = ""
        self.assert_first(self.find(play), "no_leader",
                          "2 of 3 voters are running and the quorum is 2",
                          "h:2 in term 3", "election")

    def test_a_leader_that_only_the_others_reach(self):
        play = Play()
        play.statuses["h:1"] = "h:1: timed out"
        self.assert_first(self.find(play), "leader_unreachable", "h:1 as the leader",
                          "timed out")

    def test_a_leader_that_too_few_follow_is_not_named(self):
        play = Play(5)
        play.statuses["h:1"] = "h:1: timed out"
        for number in (3, 4, 5):
            play.node(number).leader = ""
        self.assert_first(self.find(play), "no_leader")

    def test_it_is_about_the_cluster_whose_members_answer(self):
        play = Play(1)
        gone = Play(3).node(1)              # names more members, and is none of them itself
        gone.cluster_id, gone.node_id, gone.address = OTHER, 50, "h:9"
        play.statuses["h:9"] = gone
        self.assert_first(self.find(play), "other_cluster", "h:9 belongs to a different cluster",
                          "64646464")

    def test_what_is_wrong_comes_first(self):
        play = Play(3, 1)
        play.follow(last_index=20_000, stable_index=20_000)
        play.node(2).applied_index = 90
        before = play.look()
        play.member(4).match_index = 110
        self.assert_found(self.find(play, before), "apply_stands", "learner_behind")

    def test_different_states(self):
        play = Play()
        play.node(3).digest = 8
        self.assert_first(self.find(play), "states_differ", "h:1 and h:3", "00000007")

    def test_founding(self):
        play = Play()
        play.statuses = {"h:1": NodeStatus(NONE, 1, 1, "founding", 0, 0, 0, 0, 0, 0, 0, False, 0,
                                           "h:1", "", "test", []),
                         "h:2": f"h:2: {REFUSED}"}
        play.said = {"h:1": "waiting for h:2, h:3"}
        self.assert_first(self.find(play), "founding_waits", "waiting for h:2, h:3",
                          "--cluster")
        play = Play()
        play.follow(founded=False)
        play.kill(3)
        self.assert_first(self.find(play), "founding_incomplete", "missing: h:3")

    # --- single nodes

    def test_a_member_that_is_not_heard(self):
        play = Play()
        play.kill(2)
        self.assert_first(self.find(play), "not_heard",
                          "h:2 (voter) has not responded for 3 min 5 s",
                          "2 of 3 voters are reachable (one more failure stops the cluster)",
                          AS_BEFORE, "operating/nodes.md")
        self.assertNotIn(".py", self.findings[0].line)
        play.statuses["h:2"] = "h:2: timed out"
        self.assert_first(self.find(play), "not_heard", "hung or suspended")
        play = Play(5)
        play.kill(2, 0xFFFFFFFF)
        self.assert_first(self.find(play), "not_heard", "since the leader started",
                          "tolerates 1 failure")

    def test_between_leader_and_member(self):
        play = Play()
        play.member(3).reachable = False
        self.assert_first(self.find(play), "not_heard_by_leader", "h:3", "h:1", "network")
        play = Play()
        play.statuses["h:3"] = "h:3: timed out"
        self.assert_found(self.find(play), "may_have_failed")
        play.absent_ms[3] = 1_000           # the leader has heard it 5 ms ago
        self.assert_found(self.find(play), "all_well", "not_reached_from_here")

    def test_learners(self):
        play = Play(3, 1)
        play.member(4).match_index = 40
        before = play.look()
        self.assert_first(self.find(play), "learner_stuck", "has 40 of 100 entries")
        self.assert_first(self.find(play, before), "learner_stuck")
        play.member(4).match_index = 60
        self.assert_found(self.find(play, before), "all_well")
        play.follow(last_index=20_000, stable_index=20_000)
        self.assert_found(self.find(play, before), "all_well", "learner_behind")
        self.assertIn("20 more", self.findings[1].line)
        play.kill(4)
        self.assert_first(self.find(play, before), "not_heard", "h:4 (learner)",
                          "does not count for the quorum")

    def test_a_learner_that_is_not_promoted(self):
        play = Play(3, 1)
        self.assert_first(self.find(play), "not_promoted")
        self.assert_first(self.find(play, play.look()), "not_promoted", "h:4", "not a voter yet")
        play.member(4).stays = True
        self.assert_found(self.find(play, play.look()), "all_well")

    def test_after_a_new_election_progress_counts_anew(self):
        play = Play(3, 1)
        before = play.look()
        play.follow(term=4)
        play.member(4).match_index = 0
        self.assert_found(self.find(play, before), "all_well")

    def test_a_voter_that_gets_no_more(self):
        play = Play()
        play.member(2).match_index = 90
        before = play.look()
        self.assert_first(self.find(play), "voter_stuck", "is 10 entries behind")
        self.assert_first(self.find(play, before), "voter_stuck")
        play.member(2).match_index = 95
        self.assert_found(self.find(play, before), "all_well")

    def test_the_first_entry_after_an_idle_time_is_only_in_flight(self):
        for is_voter in (True, False):
            with self.subTest(is_voter=is_voter):
                play = Play()
                play.member(3).voter = is_voter
                before = play.look()
                leader = play.node(1)
                leader.last_index = leader.stable_index = 101
                leader.commit_index = leader.applied_index = 101
                play.member(2).match_index = 101
                stuck = {"voter_stuck", "learner_stuck"}
                self.assertFalse(stuck & {each.kind for each in self.find(play, before)})
                self.assertTrue(stuck & {each.kind for each in self.find(play, play.look())})

    def test_slow_disk_and_apply(self):
        play = Play()
        play.node(2).stable_index = 90
        before = play.look()
        self.assert_first(self.find(play, before), "disk_stands", "the disk of h:2", "10 entries")
        play.node(2).stable_index = 95
        self.assert_found(self.find(play, before), "all_well")
        play = Play()
        play.node(3).applied_index = 90
        before = play.look()
        self.assert_first(self.find(play, before), "apply_stands", "h:3", "10 entries")
        play.node(3).applied_index = 95
        self.assert_found(self.find(play, before), "all_well")

    def test_a_stuck_change(self):
        play = Play()
        play.node(1).membership_index = 101
        before = play.look()
        self.assert_first(self.find(play), "change_stuck")
        self.assert_first(self.find(play, before), "change_stuck", "entry 101", "commit index 100",
                          "h:2, h:3")
        play.node(1).membership_index = 103
        self.assert_found(self.find(play, before), "all_well")

    def test_a_target_that_is_not_reached(self):
        play = Play()
        play.node(1).target = ["h:1", "h:2", "h:9"]
        play.statuses["h:9"] = f"h:9: {REFUSED}"
        before = play.look()
        self.assert_first(self.find(play, before), "target_not_reached", "change to h:1, h:2, h:9",
                          "h:9 has not joined yet (connection refused)",
                          "to be removed afterwards: h:3", "python3 node.py h:9 --join h:1")
        self.assertEqual(self.findings[0].line.count("node.py"), 1)
        play.node(1).membership_index = 50
        self.assert_first(self.find(play, before), "target_not_reached")     # moves, and cannot
        # one more that moves is no reason to say that it stands
        play = Play(3, 1)
        play.node(1).target = ["h:1", "h:2", "h:4"]
        play.member(4).match_index = 10
        before = play.look()
        self.assert_found(self.find(play), "target_not_reached", "learner_stuck")
        play.member(4).match_index = 20
        self.assert_found(self.find(play, before), "all_well", "target_not_reached")

    def test_a_target_by_another_name_of_a_member(self):
        play = Play()
        play.node(1).target = ["h:1", "h:2", "x:3"]
        play.statuses["x:3"] = play.node(3)
        for before in (None, play.look()):
            self.assert_first(self.find(play, before), "target_not_reached",
                              "x:3 is another name for the node h:3", "the node's own address")

    def test_tolerance(self):
        for count, rule, enough in ((3, QuorumRule.HALF_ROUNDED_UP_PLUS_ONE, 4),
                                    (2, QuorumRule.MAJORITY, 3), (1, QuorumRule.MAJORITY, 3)):
            with self.subTest(count=count):
                findings = self.find(Play(count, rule=rule))
                self.assert_found(findings, "all_well", "tolerates_nothing")
                self.assertIn(f"With {enough} voters", findings[1].line)
                self.assertEqual("rounded up" in findings[1].line, count == 3)
        self.assert_found(self.find(Play(4, rule=QuorumRule.HALF_ROUNDED_UP_PLUS_ONE)), "all_well")

    # --- snapshots, full disks, damage

    def test_a_member_that_is_sent_the_snapshot(self):
        for number, learners in ((2, 0), (4, 1)):
            with self.subTest(learners=learners):
                play = Play(3, learners)
                play.follow(last_index=20_000, commit_index=20_000, applied_index=20_000,
                            stable_index=20_000)
                for member in play.node(1).members:
                    member.match_index = 20_000
                member = play.member(number)
                member.match_index, member.snapshot_size = 0, 112 * 10**6
                member.snapshot_bytes = 40 * 10**6
                before = play.look()
                self.assert_first(self.find(play), "installing")
                self.assert_found(self.find(play, before), "installing")
                self.assert_first(self.findings, "installing", f"h:{number} is catching up from a "
                                  "snapshot: 40.0 of 112.0 MB received", "a slow disk")
                member.snapshot_bytes = 50 * 10**6
                self.assert_found(self.find(play, before), "all_well", "installing")
                self.assertEqual(self.findings[1].advice, "")
                member.snapshot_bytes = 112 * 10**6
                self.assert_found(self.find(play, play.look()), "all_well", "installing")
                self.assertIn("is verifying it", self.findings[1].line)
                play.kill(number)               # what was sent so far does not count then
                self.assert_found(self.find(play, before), "not_heard")

    def test_a_target_that_waits_for_a_snapshot_moves(self):
        play = Play(3, 1)
        play.node(1).target = ["h:1", "h:2", "h:4"]
        play.member(4).match_index, play.member(4).snapshot_size = 0, 90
        before = play.look()
        play.member(4).snapshot_bytes = 10
        self.assert_found(self.find(play, before), "all_well", "installing", "target_not_reached")
        self.assertIn("10 of 90 bytes", self.findings[2].line)

    def test_a_full_disk(self):
        play = Play()
        play.node(2).disk_full, play.node(2).stable_index = True, 90
        play.member(2).match_index = 90
        self.assert_found(self.find(play, play.look()), "disk_full")
        self.assert_first(self.findings, "disk_full", "the disk of h:2 is full. Free some disk "
                          "space, and the node resumes automatically")
        play = Play()
        play.node(1).disk_full = True
        self.assert_first(self.find(play), "disk_full", "the disk of h:1 is full, and writes are "
                          "refused because this node is the leader")
        play.node(1).role = "follower"
        play.node(1).leader = play.node(2).leader = play.node(3).leader = ""
        self.assert_found(self.find(play), "no_leader", "disk_full")
        self.assert_first(self.findings, "no_leader", "leader. Free some disk space on h:1")
        play = Play(3, 1)
        play.node(4).disk_full = True
        play.member(4).match_index = 90
        self.assert_found(self.find(play, play.look()), "disk_full")

    def heal(self, play: Play, *numbers: int) -> None:
        """These were damaged, and ask the other members to be taken in."""
        for number in numbers:
            contacts = [a for a in play.servers if a != address(number)]
            self.answer(play, number, node_id=90 + number, role="joining", cluster_id=NONE,
                        members=[], healing_contacts=contacts)

    def depose(self, play: Play) -> None:
        for status in play.statuses.values():
            if isinstance(status, NodeStatus) and status.members:
                status.role, status.leader = "follower", ""

    def test_a_node_that_heals(self):
        play = Play()
        self.heal(play, 3)
        self.assert_first(self.find(play), "heals")
        self.assert_found(self.find(play, play.look()), "heals")
        self.assert_first(self.findings, "heals", "h:3 moved its damaged files aside and is trying "
                          "to rejoin; 2 of 3 voters are reachable", "one more failure stops",
                          "check its log")
        self.assert_found(self.find(play, Play().look()), "all_well", "heals")     # came just now
        play = Play(5)
        play.kill(1)
        self.heal(play, 2)
        self.depose(play)
        self.assert_found(self.find(play), "no_leader", "heals")
        self.assertIn("h:2 moved its damaged files aside and is trying to rejoin, which requires a "
                      "leader", self.findings[1].line)

    def test_a_node_that_heals_is_promised_no_rejoin_unless_it_is_a_member(self):
        play = Play()
        self.heal(play, 7)
        self.assert_found(self.find(play, play.look()), "not_taken_in")
        self.assert_first(self.findings, "not_taken_in", "h:7 moved its damaged files aside and "
                          "cannot rejoin", "keep its files", "h:7 --join h:1 --data NEW-DIRECTORY")
        self.assertNotIn("automatically", self.findings[0].line)
        self.assert_found(self.find(play, Play().look()), "all_well", "not_taken_in")

    def test_a_restored_node_is_not_given_up_for_the_old_cluster(self):
        restored_index = 2 * 10**12
        play = Play()
        self.answer(play, 3, cluster_id=OTHER, role="leader", last_index=restored_index,
                    members=[MemberStatus(99, "h:3", True, True)])
        self.assert_found(self.find(play), "several_clusters")
        self.assert_first(self.findings, "several_clusters", "h:3 belongs to the restored cluster",
                          "is still running on h:1, h:2", "a new data directory and --join h:3")
        play.kill(2)
        self.depose(play)
        self.assert_found(self.find(play), "several_clusters")      # and no "start the missing"
        play.node(1).last_index = play.node(1).stable_index = restored_index + 1    # the newer one
        self.assert_found(self.find(play), "several_clusters", "no_quorum", "lone_founder")

    def test_a_quorum_without_those_that_heal(self):
        play = Play()
        play.kill(2)
        self.heal(play, 3)
        self.depose(play)
        self.assert_found(self.find(play), "no_quorum", "heals")
        self.assert_first(self.findings, "no_quorum", "missing: h:2 (connection refused",
                          "Start at least 1 of", AS_BEFORE)
        self.assertNotIn("h:3 (", self.findings[0].line)

    def test_an_emptied_node_cannot_simply_be_started(self):
        play = Play()
        self.heal(play, 3)
        self.answer(play, 2, node_id=92, role="joining", cluster_id=NONE, members=[])
        self.depose(play)
        self.assert_first(self.find(play), "no_quorum", "Stop the node at h:2", "--restore")

    def test_a_quorum_that_is_lost(self):
        play = Play()
        self.heal(play, 2, 3)
        self.depose(play)
        self.assert_found(self.find(play), "quorum_lost")
        self.assert_first(self.findings, "quorum_lost", "the quorum is lost permanently",
                          "(h:2, h:3), which leaves 1 with data, and the quorum is 2", "backup",
                          "stop h:1 and restore", "--restore", "recovery.md")
        self.assertNotIn("may have newer data", self.findings[0].line)
        play = Play(5)
        self.heal(play, 2, 3, 4)
        play.kill(5)
        self.depose(play)
        play.node(1).quorum_rule = QuorumRule.HALF_ROUNDED_UP_PLUS_ONE
        self.assert_first(self.find(play), "quorum_lost", "a majority would be 3",
                          "(h:5, not running, may have newer data)")

    def test_nobody_but_nodes_that_heal(self):
        play = Play()
        self.heal(play, 1, 2, 3)
        self.assert_found(self.find(play), "quorum_lost")
        self.assert_first(self.findings, "quorum_lost", "h:1, h:2, h:3 moved damaged files aside",
                          "from a backup, or from a stopped node",
                          f"(--restore) in {page_path('troubleshooting/recovery.md')}")
        play.kill(2)
        self.assert_found(self.find(play), "quorum_lost")
        self.assert_first(self.findings, "quorum_lost", "no response from h:2 (connection refused)",
                          AS_BEFORE, "--restore")

    # --- who answers where another was expected

    def answer(self, play: Play, number: int, **fields) -> None:
        """Another node answers at that address."""
        play.kill(number)
        other = NodeStatus(OURS, 99, 1, "follower", 3, 9, 9, 9, 0, 9, 7, True, 0, address(number),
                           "", "test", [MemberStatus(99, address(number), True, True),
                                        MemberStatus(98, "x:1", True, True)])
        for name, value in fields.items():
            setattr(other, name, value)
        play.statuses[address(number)] = other

    def test_a_node_of_another_cluster(self):
        play = Play()
        self.answer(play, 3, cluster_id=OTHER)
        self.assert_found(self.find(play), "several_clusters", "other_cluster", "not_heard")
        self.assert_first(self.findings, "several_clusters",
                          "2 different clusters: 63636363 (h:1, h:2), 64646464 (h:3)")
        self.assert_first(self.findings[1:], "other_cluster", "at member address h:3", "x:1",
                          "64646464")
        self.assertIn("a different node runs at this address", self.findings[2].line)
        play = Play()
        play.servers.append("h:7")
        self.answer(play, 7, cluster_id=OTHER)
        self.assert_first(self.find(play)[1:], "other_cluster", "h:7 belongs to", "server list")

    def test_a_lone_founder(self):
        play = Play()
        self.answer(play, 3, cluster_id=OTHER, role="leader",
                    members=[MemberStatus(99, "h:3", True, True)])
        self.assert_first(self.find(play)[1:], "lone_founder", "h:3", AS_BEFORE)
        self.assertNotIn(".py", self.findings[1].line)

    def test_a_lone_founder_is_a_failure_only_in_the_server_list(self):
        play = Play()
        self.answer(play, 7, cluster_id=OTHER, role="leader",
                    members=[MemberStatus(99, "h:7", True, True)])
        self.assert_found(self.find(play), "all_well", "lone_founder")
        play.servers.append("h:7")
        self.assert_found(self.find(play), "several_clusters", "lone_founder")

    def test_another_node_id(self):
        play = Play()
        self.answer(play, 3, cluster_id=NONE, role="joining", members=[])
        self.assert_first(self.find(play), "other_node", "node 0000000000000063 (joining) runs at "
                          "h:3 instead of member 0000000000000003")
        self.assert_found(self.findings, "other_node", "not_heard")

    def test_an_emptied_directory_that_is_taken_in_again(self):
        play = Play()
        self.answer(play, 3)
        for number in (1, 2):
            play.node(number).members.append(MemberStatus(99, "h:3", False, True, 50, 5))
        before = play.look()
        play.member(99).match_index = 70
        self.assert_found(self.find(play, before), "all_well", "emptied")
        self.assertIn("replaces the old one", self.findings[1].line)
        play.member(99).reachable = False       # not heard yet
        self.assert_found(self.find(play), "not_heard_by_leader", "emptied")
        play.kill(3)                            # gone too: nobody takes that place
        self.assert_found(self.find(play), "not_heard", "not_heard")

    def test_one_node_twice(self):
        play = Play()
        play.statuses["h:9"] = copy.deepcopy(play.node(3))
        play.statuses["h:9"].address = "h:9"
        self.assert_first(self.find(play), "one_node_twice", "h:3 and h:9", "0000000000000003")
        # one node asked under two names is one
        play.statuses["h:9"].address = "h:3"
        self.assert_found(self.find(play), "all_well")

    def test_a_moved_node(self):
        play = Play()
        play.statuses["h:9"] = play.node(3)
        play.statuses["h:9"].address = "h:9"
        play.statuses["h:3"] = f"h:3: {REFUSED}"
        self.assert_first(self.find(play), "moved", "member h:3 (node ", "has moved to h:9")

    def test_all_have_moved(self):
        play = Play()
        for number in (1, 2, 3):
            status = play.node(number)
            status.role, status.leader, status.address = "follower", "", address(number + 6)
            for member in status.members:
                member.reachable = member.node_id == number
        play.statuses = {status.address: status for status in play.statuses.values()}
        play.servers = list(play.statuses)
        lines = [finding.line for finding in self.find(play) if finding.kind == "moved"]
        self.assertEqual(len(lines), 3)
        for number, contact, line in zip((7, 8, 9), (8, 7, 7), lines):
            self.assertRegex(line, f"moved to h:{number}, .*same data directory and --join "
                                   f"h:{contact}$")

    def test_removed_and_not_yet_taken_in(self):
        play = Play()
        self.answer(play, 7, role="removed")
        self.assert_found(self.find(play), "all_well", "removed_runs")
        play = Play()
        self.answer(play, 7, role="joining", cluster_id=NONE, members=[])
        play.said["h:7"] = "this node is joining through h:8"
        self.assert_first(self.find(play, play.look()), "not_taken_in", "through h:8",
                          "python3 mqclient.py -s h:1 add h:7")
        self.assert_found(self.find(play, Play().look()), "all_well")

    def test_a_server_that_is_no_member(self):
        play = Play()
        play.servers.append("h:7")
        play.statuses["h:7"] = f"h:7: {REFUSED}"
        self.assert_found(self.find(play), "all_well", "server_unknown")

    def test_unused_default_addresses_are_no_finding(self):
        play = Play(1)
        play.servers = SERVERS_DEFAULT.split(",")
        node = play.node(1)
        node.address = node.members[0].address = play.servers[0]
        play.statuses = {server: f"{server}: {REFUSED}" for server in play.servers}
        play.statuses[node.address] = node
        self.assert_found(self.find(play), "all_well", "tolerates_nothing")

    def test_durations(self):
        for ms, text in ((0, "0 ms"), (999, "999 ms"), (1_000, "1 s"), (60_000, "1 min"),
                         (185_000, "3 min 5 s"), (7_260_000, "2 h 1 min"),
                         (90_000_000, "1 d 1 h"), (86_400_000, "1 d")):
            self.assertEqual(duration(ms), text)


if __name__ == "__main__":
    unittest.main()
