"""`why` and the dashboard's headline are green only if a write would succeed (worlds.py).

long_health.py checks the same with real nodes and real writes.
"""

import unittest
from collections import Counter
from unittest import mock

from raftnet.report import absences, why
from raftnet.report.clusterview import Look
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from tests.report.test_why import Play
from tests.report.worlds import Fate, World, random_world


def two_looks(world: World) -> list[Look]:
    """Return two looks at a world, a second apart."""
    missing = absences.Absences()
    looks = []
    for second in (0, 1):
        with mock.patch.object(absences, "clock", return_value=second + 0.01):
            looks.append(missing.add_to(world.look(1000 * second), second))
    return looks


def shown(look: Look, earlier: Look | None = None) -> list[dict]:
    """Return the dashboard's findings."""
    return finding_objects(ClusterReport(Moment(0, 0), look, earlier, {}, None, {}))


class WorldsCase(unittest.TestCase):
    def check_seeds(self, seeds: range) -> None:
        seen = Counter()
        for seed in seeds:
            world = random_world(seed)
            first, second = two_looks(world)
            for look, earlier in ((first, None), (second, first)):
                self.check(world, look, earlier, f"seed {seed}: {world}")
            seen[world.write_succeeds(), world.is_healthy] += 1
        for outcome in ((True, True), (True, False), (False, False), (None, False)):
            self.assertGreater(seen[outcome], len(seeds) / 20, seen)

    def check(self, world, look, earlier, name):
        findings = why.explain(look, earlier)
        is_green = not any(finding.wrong for finding in findings)  # the exit status is 0
        self.assertEqual(any(finding.kind == "all_well" for finding in findings), is_green, name)
        headline = shown(look, earlier)[0]
        if world.is_healthy:
            self.assertTrue(is_green, name)
            self.assertEqual(headline["level"], "well", name)
        if not world.write_succeeds():
            self.assertFalse(is_green, name)
            self.assertEqual(headline["level"], "now", name)
            self.assertNotIn("still serving", headline["headline"], name)


class RandomWorldsTest(WorldsCase):
    def test_green_only_if_a_write_would_succeed(self):
        self.check_seeds(range(1_000))


class CasesTest(unittest.TestCase):
    def headlines(self, *fates, **options):
        """Return the headlines of two looks at three voters."""
        first, second = two_looks(World(list(fates), 3, 3, [0, 1, 2], **options))
        return [shown(first)[0]["headline"], shown(second, first)[0]["headline"]]

    def test_only_a_joining_node_responds(self):
        (finding,) = why.explain(World([Fate.DEAD, Fate.JOINING], 1, 1, [0, 1]).look(0))
        self.assertEqual(
            (finding.kind, finding.text),
            (
                "no_cluster",
                (
                    "no member of a cluster responds: h:1 does not respond (connection refused); "
                    "h:2 is running but is not a member"
                ),
            ),
        )

    def test_a_new_leader_has_not_given_up_the_killed_one_yet(self):
        fates = Fate.DEAD, Fate.LEADING, Fate.FOLLOWING
        self.assertEqual(
            self.headlines(*fates, is_noticed=False, has_new_leader=True),
            ["h:1 is not responding. The cluster is still serving."] * 2,
        )

    def test_followers_behind_a_firewall_count_once_the_leader_has_heard_them(self):
        self.assertEqual(
            self.headlines(Fate.LEADING, Fate.FIREWALLED, Fate.FIREWALLED),
            ["The leader may have lost its quorum.", "All is well."],
        )

    def test_a_voter_that_receives_a_snapshot_stores_no_writes(self):
        play = Play()
        play.kill(2)
        play.member(3).snapshot_size = 1_000
        self.assertIn("h:3 is receiving a snapshot", shown(play.look())[0]["text"])

    def test_without_any_rule_there_is_still_no_green(self):
        with mock.patch.object(why, "_RULES", ()):
            (finding,) = why.explain(World([Fate.CUT_OFF], 1, 1, [0]).look(0))
        self.assertEqual((finding.kind, finding.wrong), ("no_leader", True))


if __name__ == "__main__":
    unittest.main()
