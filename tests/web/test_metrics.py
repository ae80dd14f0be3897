"""The metrics: the text, the table of the manual, and counters that a scraper can work with."""

import random
import re
import unittest
from pathlib import Path

from raftnet.web.metrics.format import label_of, pairs
from raftnet.web.metrics.rising import COUNTED, Rising
from raftnet.web.metrics.scraper import _pieces, _rows
from raftnet.web.metrics.table import METRICS, Scrape
from raftnet.wire.statistics import (
    NUMBERS,
    QueueStatistics,
    Statistics,
    Table,
)
from tests.thorough import runs
from tests.web import exposition
from tools.processes import ROOT

ALERTS = Path(ROOT, "raftnet/docs/operating/alerts.yaml")


def told_by(address: str, leader_changes: int = 1, counted_after: int = 0) -> Statistics:
    """The numbers of a leader that counters need."""
    return Statistics(
        address,
        "1",
        [
            Table(
                NUMBERS,
                ("value",),
                [
                    (b"starts", (1,)),
                    (b"leader_changes", (leader_changes,)),
                    (b"counted_after", (counted_after,)),
                ],
            )
        ],
    )


class NamesTest(unittest.TestCase):
    """Queues may have any names."""

    def test_no_two_have_the_same_label(self) -> None:
        rng = random.Random(5)
        letters = [b"a", b"\\", b"x", b"f", b"\xff", b'"', b"\n", b"\xc3\xa9"]
        names = {b"".join(rng.choices(letters, k=rng.randrange(1, 7))) for _ in range(3_000)}
        names |= {b"\xff", b"\\xff", b"\\\\xff", b"\\\xff", b"a\\b"}
        text = "# HELP a_total b\n# TYPE a_total counter\n" + "".join(
            f"a_total{{{pairs(queue=label_of(name))}}} 1\n" for name in names
        )
        found = {dict(labels)["queue"] for _, labels in exposition.read(text)["a_total"].samples}
        self.assertEqual(len(found), len(names))
        for name in names:
            if b"\xff" not in name and b"\\x" not in name:
                self.assertIn(name.decode(), found)


class Cluster:
    """Nodes that count messages, each from its own start, and a scraper that adds up what rate()
    would see: the first sample of a series counts nothing."""

    def __init__(self, shown: int) -> None:
        self.shown = shown
        self.happened = dict.fromkeys("abcdefgh", 0)  # since the cluster began
        self.since: dict[str, dict[str, int]] = {}  # of each node: when it began
        self.seen: dict[str, int] = {}  # by queue: the newest sample
        self.increase = 0
        self.rising = Rising()

    def scrape(self, node: str, leader_changes: int = 1) -> None:
        """That node leads; the queues with the most messages have names."""
        since = self.since.get(node, {})
        counts = {name: count - since.get(name, 0) for name, count in self.happened.items()}
        named = sorted(counts, key=lambda name: self.happened[name] % 7)[: self.shown]
        sums = {"queues": len(counts), "enqueued": sum(counts.values())}
        rows = _rows(
            self.rising,
            told_by(node, leader_changes, 9 if since else 0),
            {name: QueueStatistics(name, enqueued=counts[name]) for name in named},
            sums,
        )
        for label, queue in rows:
            assert queue.enqueued is not None
            before = self.seen.get(label, queue.enqueued)
            assert before <= queue.enqueued, "a counter fell"
            self.increase += queue.enqueued - before
            self.seen[label] = queue.enqueued


class RisingTest(unittest.TestCase):
    """What rate() makes of the counters of queues."""

    def test_all_is_counted_once_while_one_node_leads(self) -> None:
        for seed in range(runs(20, 500)):
            rng, cluster = random.Random(seed), Cluster(3)
            cluster.scrape("x")
            begin = sum(cluster.happened.values())
            for _ in range(50):
                for name in rng.choices("abcdefgh", k=5):
                    cluster.happened[name] += rng.randrange(3)
                cluster.scrape("x")
            total = sum(cluster.happened.values()) - begin
            self.assertEqual(cluster.increase, total, seed)

    def test_another_leader_makes_no_jump(self) -> None:
        for shown in (3, 8):
            cluster = Cluster(shown)
            cluster.happened.update(dict.fromkeys("abcdefgh", 1_000))
            cluster.since["y"] = dict.fromkeys("abcdefgh", 900)  # it was started later
            cluster.since["x"] = dict.fromkeys("abcdefgh", 300)
            for node in "xyxyy":
                cluster.scrape(node, 5)
            self.assertEqual(cluster.increase, 0)
            cluster.happened["a"] += 7
            cluster.scrape("y", 5)
            self.assertEqual(cluster.increase, 7)

    def test_nodes_that_have_counted_all_are_as_one(self) -> None:
        cluster = Cluster(8)
        for node in "xyx":
            cluster.happened["a"] += 7
            cluster.scrape(node, 5)
        self.assertEqual(cluster.seen[pairs(queue="a")], 21)

    def test_a_queue_that_the_node_has_forgotten(self) -> None:
        cluster = Cluster(8)
        for count in (50, 0, 4):
            cluster.happened["a"] = count
            cluster.scrape("x")
        self.assertEqual(cluster.seen[pairs(queue="a")], 54)

    def test_a_new_queue_counts_from_its_first_message(self) -> None:
        rising, leader = Rising(), told_by("x", 2, 9)
        zeros = dict.fromkeys(COUNTED, 0)
        old = QueueStatistics("old", enqueued=50)
        shown, _ = rising.take(leader, {"old": old}, zeros | {"queues": 1, "enqueued": 50})
        self.assertEqual(shown["old"][0], 0, "counted under another leader, perhaps")
        new = QueueStatistics("new", enqueued=3)
        shown, rest = rising.take(
            leader, {"old": old, "new": new}, zeros | {"queues": 2, "enqueued": 53}
        )
        self.assertEqual((shown["new"][0], rest[0]), (3, 0))


class JobsTest(unittest.TestCase):
    """Messages behind their groups, and late schedules."""

    def lines(self, nodes, rows, text):
        return [
            line
            for line in "".join(_pieces(Scrape(nodes, rows, {}))).splitlines()
            if text in line and line[0] != "#"
        ]

    def test_messages_behind_by_queue_and_of_the_rest(self) -> None:
        named = {"q": QueueStatistics.of("q", {"behind": 3})}
        rows = _rows(Rising(), told_by("x"), named, {"queues": 2, "behind": 10})
        self.assertEqual(
            self.lines([], rows, "behind"),
            [
                'raftnet_queue_messages{queue="q",state="behind"} 3',
                'raftnet_queue_messages{queue="",state="behind"} 7',
            ],
        )

    def test_paused_queues_by_name_and_of_the_rest(self) -> None:
        named = {
            name: QueueStatistics.of(name, {"paused": number}) for number, name in enumerate("ab")
        }
        rows = _rows(Rising(), told_by("x"), named, {"queues": 3, "paused": 2})
        self.assertEqual(
            self.lines([], rows, "paused"),
            [
                'raftnet_queue_paused{queue="a"} 0',
                'raftnet_queue_paused{queue="b"} 1',
                'raftnet_queue_paused{queue=""} 1',
            ],
        )

    def test_only_the_leader_reports_a_late_schedule(self) -> None:
        nodes = [
            Statistics(
                address,
                "1",
                [
                    Table(
                        NUMBERS,
                        ("value",),
                        [(b"is_leader", (leads,)), (b"schedule_late_ms", (61_500,))],
                    )
                ],
            )
            for address, leads in (("a", 0), ("b", 1))
        ]
        self.assertEqual(
            self.lines(nodes, [], "schedule"), ['raftnet_schedule_late_seconds{node="b"} 61.5']
        )

    def test_an_older_leader_has_no_samples(self) -> None:
        leader = Statistics("a", "1", [Table(NUMBERS, ("value",), [(b"is_leader", (1,))])])
        rows = _rows(Rising(), leader, {"q": QueueStatistics("q", 1)}, {"queues": 1, "ready": 1})
        self.assertEqual(self.lines([leader], rows, "behind"), [])
        self.assertEqual(self.lines([leader], rows, "schedule"), [])


class ManualTest(unittest.TestCase):
    """The alerts and the samples agree with the table of metrics."""

    def test_its_alerts_name_metrics(self) -> None:
        names = {
            metric.name + end
            for metric in METRICS
            for end in (("_bucket", "_sum", "_count") if metric.kind == "histogram" else ("",))
        }
        used = re.findall(r"\b(?:raftnet|process)_[a-z_]+\b", ALERTS.read_text("utf-8"))
        self.assertGreater(len(used), 8)
        self.assertEqual(set(used) - names, set())

    def test_labels_are_those_of_the_table(self) -> None:
        queue = (pairs(queue="q"), QueueStatistics("q", *[1] * (len(QueueStatistics._fields) - 1)))
        text = "".join(_pieces(Scrape([], [queue], {("GET /x", 200): 1})))
        found = exposition.read(text)
        self.assertEqual(list(found), [metric.name for metric in METRICS])
        for metric in METRICS:
            for _, labels in found[metric.name].samples:
                self.assertEqual([name for name, _ in labels], list(metric.labels))
                for name, value in labels:
                    self.assertIn(value, metric.labels[name] or (value,))


if __name__ == "__main__":
    unittest.main()
