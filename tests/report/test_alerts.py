"""The dashboard's headline is not green while the current state shows a fault that one of the
manual's alerts reports. Each alert has kinds of finding here, or the reason why it has none."""

import re
import unittest
from pathlib import Path

from raftnet.config import MemoryConfig
from raftnet.node.serving.queuenotes import DEAD_LETTERS_NEW_MS, NO_CONSUMER_MS
from raftnet.report import backlogs
from raftnet.report.clusterview import Finding
from raftnet.report.findings import shards, syncs
from raftnet.report.findings.kinds import FAILING, KINDS, WELL
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from raftnet.wire.memory import MemoryUse
from raftnet.wire.statistics import Limit
from raftnet.wire.stuckschedules import LATE_S
from raftnet.wire.text.limits import DISK, NEAR_PERCENT
from tests.report.test_why import Play
from tools.processes import ROOT

ALERTS = Path(ROOT, "raftnet/docs/operating/alerts.yaml").read_text("utf-8")
RULES = dict(re.findall(r"(?m)^ +- alert: Raftnet(\w+)\n((?: {8}.*\n)+)", ALERTS))

# The findings that are always `wrong`, by alert.
PROBLEMS = {
    "NoLeader": ["no_leader", "no_quorum", "quorum_lost", "leader_unreachable", "nobody_answers"],
    "SeveralClusters": ["several_clusters"],
    "ShardNeedsSync": ["shard_restored"],
    "MoveStuck": ["move_stuck"],
    "MemberSilent": ["not_heard", "not_heard_by_leader", "credential_refused"],
    "ScheduleLate": ["schedule_late"],
    "MemoryFull": ["memory_full"],
    "LimitNear": ["limit_reached"],
    "DiskNearlyFull": ["disk_nearly_full"],
    "DiskFullSoon": ["disk_full"],  # its prediction needs history
    "RepairStuck": ["repairing", "repair_stuck", "rewriting"],
}
# The findings about nodes that need not be `wrong`.
NODE_NOTES = {
    "MemberSilent": ["emptied", "heals"],
    "MemoryShort": ["memory_short"],
    "LimitNear": ["limit_near"],
    "DiskShort": ["disk_short"],
    "SlowSyncs": ["slow_syncs"],
}
# The notes about queues. Their own tests check the headline.
QUEUE_NOTES = {
    "NoConsumers": ["no_consumer", "old_messages"],
    "OldestMessageTooOld": ["old_messages", "no_consumer"],
    "DeadLetters": ["new_dead_letters"],
    "TaskFails": [FAILING],
}
WITHOUT_FINDING = {
    "WebDown": "the dashboard itself says that the web process does not respond",
    "LeaderChangesOften": "it needs 15 minutes of history",
    "QueueGrows": "it needs 10 minutes of history",
    "AttemptsFail": "it needs 5 minutes of each queue's counters",
    "DiskDamage": "it needs an hour of history; damage that is not repaired yet is RepairStuck",
}


def threshold(alert):
    """Return the number with which an alert's expression ends."""
    return float(re.findall(r"> ([\d.]+)\n", RULES[alert])[-1])


def minutes(alert):
    """Return the length of the first range in an alert's expression."""
    return int(re.search(r"\[(\d+)m\]", RULES[alert])[1])


def report_of(look):
    return ClusterReport(Moment(0, 0), look, look, {}, None, {})


class AlertsTest(unittest.TestCase):
    def test_each_alert_has_a_finding_or_a_reason(self):
        self.assertEqual(len(RULES), ALERTS.count("- alert:"))
        page = Path(ROOT, "raftnet/docs/operating/monitoring.md").read_text("utf-8")
        self.assertIn(f"has {len(RULES)} rules", page)
        self.assertEqual([name for name in RULES if f"`{name}`" not in page], [])
        with_finding = {*PROBLEMS, *NODE_NOTES, *QUEUE_NOTES}
        self.assertCountEqual([*with_finding, *WITHOUT_FINDING], RULES)

    def test_no_such_kind_is_green(self):
        for table in (PROBLEMS, NODE_NOTES, QUEUE_NOTES):
            for kinds in table.values():
                for kind in kinds:
                    self.assertNotEqual(KINDS[kind].level, WELL)

    def test_each_note_about_a_node_replaces_the_headline(self):
        for kinds in NODE_NOTES.values():
            for kind in kinds:
                report = report_of(Play().look())
                report.findings.append(Finding(kind, "text", wrong=False, address="h:2"))
                self.assertEqual([each["kind"] for each in finding_objects(report)], [kind])

    def test_short_memory_is_the_headline(self):
        look = Play().look()._replace(memory={"h:2": MemoryUse(76, 100, False)})
        self.assertEqual(
            finding_objects(report_of(look))[0]["headline"],
            "h:2 is low on memory. The cluster is still serving.",
        )

    def test_the_share_of_a_disk_is_no_limit_for_the_headline_either(self):
        self.assertIn('limit!~"memory|disk"', RULES["LimitNear"])
        for name, kinds in (("keys_max", ["limit_near"]), (DISK, ["all_well", "limit_near"])):
            look = Play().look()._replace(limits={"h:1": [Limit(name, 91, 100)]})
            self.assertEqual([each["kind"] for each in finding_objects(report_of(look))], kinds)

    def test_shared_thresholds_agree(self):
        self.assertEqual(threshold("OldestMessageTooOld"), backlogs.OLD_S)
        self.assertEqual(threshold("ScheduleLate"), LATE_S)
        self.assertEqual(threshold("MemoryShort"), MemoryConfig().warn_percent / 100)
        self.assertEqual(threshold("LimitNear"), NEAR_PERCENT / 100)
        self.assertEqual(threshold("SlowSyncs"), syncs.SLOW_MS / 1000)
        self.assertEqual(60 * minutes("SlowSyncs"), syncs.WINDOW_S)
        self.assertIn(f"quantile({syncs.QUICK_PERCENT_MIN / 100},", RULES["SlowSyncs"])

    def test_other_findings_cover_at_least_their_alerts(self):
        self.assertLessEqual(shards.PARCEL_S, threshold("MoveStuck"))
        self.assertLessEqual(NO_CONSUMER_MS, 60_000 * minutes("NoConsumers"))
        self.assertGreaterEqual(DEAD_LETTERS_NEW_MS, 60_000 * minutes("DeadLetters"))
        # A disk is `full_percent` full when its free space equals the space that is needed.
        config = MemoryConfig()
        needed_per_free = config.warn_percent / (2 * config.full_percent - config.warn_percent)
        self.assertLessEqual(needed_per_free, threshold("DiskShort"))


if __name__ == "__main__":
    unittest.main()
