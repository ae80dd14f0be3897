"""The rules of alerts.yaml and monitoring.md's configuration, checked by Prometheus's promtool.

`python3 -m unittest tests.web.long_alerts`, with promtool on the PATH; .ci/run does that.
"""

import json
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from tests.web.dashboard.whole import Whole
from tools.processes import ROOT, wait_until

FOLDER = Path(ROOT, "raftnet/docs/operating")
(CONFIG,) = re.findall(r"(?ms)^```yaml\n(.*?)^```$", (FOLDER / "monitoring.md").read_text("utf-8"))
RULES = (FOLDER / "alerts.yaml").read_text("utf-8")
DEAD = 'raftnet_queue_dead_lettered_total{queue="q",reason="ttl"}'
SYNCS = 'raftnet_disk_sync_duration_seconds_bucket{node="a",le="%s"}'


def consumed(queue: str, delivered: str, waiting: int = 0) -> dict[str, str]:
    """Return the series of a queue that always has a ready message."""
    return {
        f'raftnet_queue_messages{{queue="{queue}",state="ready"}}': "1x30",
        f'raftnet_queue_waiting_consumers{{queue="{queue}"}}': f"{waiting}x30",
        f'raftnet_queue_delivered_total{{queue="{queue}"}}': delivered,
    }


def peer(is_leader: int) -> dict[str, str]:
    """Return the series of a node that does not hear its peer."""
    return {
        'raftnet_raft_peer_reachable{node="a",peer="b"}': "0x30",
        'raftnet_raft_is_leader{node="a"}': f"{is_leader}x30",
    }


def memory(used: int) -> dict[str, str]:
    """Return the series of a node with a limit of 100 bytes."""
    return {"raftnet_memory_used_bytes": f"{used}x30", "raftnet_memory_limit_bytes": "100x30"}


def limit(name: str, used: int) -> dict[str, str]:
    """Return the series of a limit whose value is 100."""
    return {
        f'raftnet_limit_used{{limit="{name}"}}': f"{used}x30",
        f'raftnet_limit_maximum{{limit="{name}"}}': "100x30",
    }


def attempts(**outcomes: str) -> dict[str, str]:
    return {
        f'raftnet_task_attempts_total{{queue="q",task="t",pool="p",outcome="{name}"}}': values
        for name, values in outcomes.items()
    }


def returned(per_minute: int) -> dict[str, str]:
    return {
        'raftnet_queue_returned_total{queue="q",reason="nack"}': f"0+{per_minute}x30",
        'raftnet_queue_delivered_total{queue="q"}': "0+100x30",
    }


# fmt: off
# For each alert: the inputs with which it fires at minute 30, and those with which it does not.
# A series has one sample a minute, in promtool's notation; `_` is a missing sample.
CASES = {
    "WebDown": ([{'up{job="raftnet"}': "0x30"}], [{'up{job="raftnet"}': "1x30"}]),
    "NoLeader": ([peer(0), {}], [peer(1)]),
    "SeveralClusters": ([{"raftnet_clusters": "3x30"}], [{"raftnet_clusters": "1x30"}]),
    "ShardNeedsSync": ([{"raftnet_shard_restored": "1x30"}], [{"raftnet_shard_restored": "0x30"}]),
    "MoveStuck": ([{"raftnet_shard_move_age_seconds": "0+60x30"}],
                  [{"raftnet_shard_move_age_seconds": "3x30"}]),
    "MemberSilent": ([peer(1)], [peer(0)]),
    "LeaderChangesOften": ([{"raftnet_raft_leader_changes_total": "0+1x30"}],
                           [{"raftnet_raft_leader_changes_total": "8x25 9x4"}]),
    "QueueGrows": ([{'raftnet_queue_messages{state="ready"}': "0+200x30"},
                    {'raftnet_queue_messages{state="behind"}': "0+200x30"}],
                   [{'raftnet_queue_messages{state="ready"}': "9000x30"}]),
    "NoConsumers": ([consumed("q", "0x30"), consumed("undead", "0x30")],
                    [consumed("q", "0+1x30"), consumed("q.dead", "0x30"),
                     consumed("q", "0x30", waiting=2),
                     consumed("q", "0x30") | {'raftnet_queue_paused{queue="q"}': "1x30"}]),
    "OldestMessageTooOld": (
        [{'raftnet_queue_oldest_ready_age_seconds{queue="q"}': "0+60x30"}],
        [{'raftnet_queue_oldest_ready_age_seconds{queue="q"}': "5x30"},
         {'raftnet_queue_oldest_ready_age_seconds{queue="q.dead"}': "0+60x30"}]),
    "DeadLetters": (
        [{DEAD: "0x25 1x4"}, {DEAD: "_x26 1x4"}, {DEAD: "_x30 1"}, {DEAD: "_x24 1 2x5"}],
        [{DEAD: "0x30"}, {DEAD: "_x26 0x4"}, {DEAD: "0x5 1x24"}, {DEAD: "4x9 _x15 4x5"}]),
    "TaskFails": ([attempts(failed="0+60x30", done="0+40x30"), attempts(failed="_x28 300 600 700")],
                  [attempts(failed="0+10x30", done="0+90x30"), attempts(failed="0x28 1 1"),
                   attempts(failed="0x30", retry="0+90x30", waiting="0+90x30")]),
    "AttemptsFail": ([returned(90)], [returned(10), returned(90) | attempts(retry="0+90x30")]),
    "ScheduleLate": ([{"raftnet_schedule_late_seconds": "0x28 30 90"}],
                     [{"raftnet_schedule_late_seconds": "0x29 3"}]),
    "MemoryShort": ([memory(80)], [memory(70)]),
    "MemoryFull": ([{"raftnet_memory_full": "0x29 1"}], [{"raftnet_memory_full": "0x30"}]),
    "LimitNear": ([limit("keys_max", 95)], [limit("keys_max", 90), limit("memory", 95)]),
    "DiskShort": ([{"raftnet_disk_needed_bytes": "80x30", "raftnet_disk_free_bytes": "100x30"}],
                  [{"raftnet_disk_needed_bytes": "60x30", "raftnet_disk_free_bytes": "100x30"}]),
    "DiskNearlyFull": ([{"raftnet_disk_nearly_full": "0x29 1"}],
                       [{"raftnet_disk_nearly_full": "0x30"}]),
    "DiskFullSoon": ([{"raftnet_disk_free_bytes": "1000-1x30"}, {"raftnet_disk_full": "1x30"}],
                     [{"raftnet_disk_free_bytes": "9000-1x30", "raftnet_disk_full": "0x30"}]),
    "DiskDamage": ([{"raftnet_damaged_pages_found_total": "0x29 2"},
                    {"raftnet_damaged_files_found_total": "0x29 1"}],
                   [{"raftnet_damaged_pages_found_total": "0x30"}]),
    "RepairStuck": ([{"raftnet_damaged_pages": "1x30"}, {"raftnet_damaged_files": "1x30"}],
                    [{"raftnet_damaged_pages": "0x29 1"}]),
    "SlowSyncs": ([{SYNCS % "0.1": "0x30", SYNCS % "1": "0+9x30", SYNCS % "+Inf": "0+9x30"}],
                  [{SYNCS % "0.1": "0+9x30", SYNCS % "1": "0+9x30", SYNCS % "+Inf": "0+9x30"}]),
}
# fmt: on


class AlertsTest(unittest.TestCase):
    """The rules are read from the manual."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.folder / "rules.yml").write_text(RULES, "utf-8")

    def promtool(self, *words: str, given: str = "") -> None:
        done = subprocess.run(
            ["promtool", *words],
            cwd=self.folder,
            input=given,
            text=True,
            capture_output=True,
            timeout=120,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def assert_firing(self, series: dict[str, str], alerts: list[str], among: str = ".*") -> None:
        """Check which of the alerts that match `among` fire at minute 30."""
        test = {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "promql_expr_test": [
                {
                    "expr": "group by (alertname) "
                    f'(ALERTS{{alertstate="firing",alertname=~"Raftnet{among}"}})',
                    "eval_time": "30m",
                    "exp_samples": [
                        {"labels": f'{{alertname="Raftnet{alert}"}}', "value": 1}
                        for alert in alerts
                    ],
                }
            ],
        }
        (self.folder / "test.json").write_text(
            json.dumps({"rule_files": ["rules.yml"], "tests": [test]}), "utf-8"
        )
        self.promtool("test", "rules", "test.json")

    def test_the_configuration_is_valid(self):
        (self.folder / "config.yml").write_text(CONFIG + "rule_files: [rules.yml]\n", "utf-8")
        self.promtool("check", "config", "config.yml")

    def test_every_alert_has_cases(self):
        self.assertEqual(re.findall(r"alert: Raftnet(\w+)", RULES), list(CASES))

    def test_each_alert_fires_only_when_it_should(self):
        for alert, (firing, quiet) in CASES.items():
            for series in (*firing, *quiet):
                with self.subTest(alert=alert, series=series):
                    self.assert_firing(series, [alert] if series in firing else [], alert)

    def test_the_first_dead_letter_of_a_real_cluster(self):
        with Whole(1) as whole:
            queue = whole.client.queue("jobs")
            queue.configure(delivery_limit=1)
            queue.enqueue("poison")
            (message,) = queue.lease(60)
            message.nack(0)

            def scrape():
                text = whole.ask("metrics")[1]
                return "jobs.dead" in text and text

            text = wait_until(scrape, 60, "the dead letter is in the metrics")
        self.promtool("check", "metrics", given=text)
        samples = dict(line.rsplit(" ", 1) for line in text.splitlines() if line[0] != "#")
        self.assert_firing(
            {name: f"{'_x26 ' * ('queue=' in name)}{value}x30" for name, value in samples.items()},
            ["DeadLetters"],
        )
        self.assert_firing({name: f"{value}x30" for name, value in samples.items()}, [])


if __name__ == "__main__":
    unittest.main()
