"""From the leader's counters to the rates in the table of queues, and to the chart's totals."""

import random
import struct
import unittest
from unittest import mock

from raftnet.web.observer.counters import RATED, STEADY_S, Counters, RateWindow
from raftnet.web.page import plots, rings
from raftnet.web.page.plots import Period
from raftnet.web.page.recorder import Recorder
from raftnet.web.page.rings import ALL, STEPS, Point, Rings
from raftnet.wire.statistics import ALL_QUEUES, NUMBERS, QUEUES, Statistics, Table

START = 1_800_000_000.0  # the beginning of a step in each ring


def scan(at, counts, address="h:1", counted_after=5, unlisted=0, is_filtered=False):
    """Return the counters of queues in which each event has happened so many times."""
    rows = [(name.encode(), [count] * len(RATED)) for name, count in counts.items()]
    sums = [len(counts) + unlisted, *[sum(counts.values())] * len(RATED)]
    told = Statistics(
        address,
        "",
        [
            Table(NUMBERS, ("value",), [(b"starts", [1]), (b"counted_after", [counted_after])]),
            Table(QUEUES, RATED, rows),
            Table(ALL_QUEUES, ("queues", *RATED), [(b"", sums)]),
        ],
    )
    return Counters(told, at, is_filtered)


class WindowTest(unittest.TestCase):
    def setUp(self):
        self.window = RateWindow(STEADY_S)

    def rate(self, *arguments, **options):
        self.window.add(scan(*arguments, **options))
        rates = self.window.rates("q")
        return rates and rates["enqueued"]

    def test_a_slow_queue_has_a_steady_rate(self):
        rates = [self.rate(second, {"q": second // 3}) for second in range(200)]
        for rate in rates[30:]:
            self.assertAlmostEqual(rate, 1 / 3, delta=0.03)

    def test_the_rate_of_a_queue_that_hangs_falls_to_zero(self):
        rates = [self.rate(second, {"q": min(second, 100)}) for second in range(141)]
        self.assertEqual((rates[100], rates[140]), (1, 0))
        self.assertEqual(rates[100:], sorted(rates[100:], reverse=True))

    def test_counters_of_another_source_are_not_compared(self):
        for source in ({"address": "h:2"}, {"counted_after": 9}):
            self.window = RateWindow(STEADY_S)
            self.rate(0, {"q": 0})
            self.assertIsNone(self.rate(2, {"q": 5_000}, **source))
            self.assertEqual(self.rate(4, {"q": 5_002}, **source), 1)

    def test_only_a_complete_scan_shows_that_a_queue_is_new(self):
        for earlier, rate in (({}, 50), ({"unlisted": 1}, None), ({"is_filtered": True}, None)):
            self.window = RateWindow(STEADY_S)
            self.rate(0, {"other": 0}, **earlier)
            self.assertEqual(self.rate(2, {"other": 0, "q": 100}), rate)

    def test_old_counters_give_no_rate(self):
        self.rate(0, {"q": 0})
        self.assertIsNone(self.rate(3_600, {"q": 100}))


class ChartTest(unittest.TestCase):
    def setUp(self):
        self.rings = self.enterContext(Rings())
        self.recorder = Recorder(self.rings)

    def poll(self, second, count, **source):
        self.recorder.record(scan(second, {"q": count}, **source), START + second)

    def plot(self, second, step=STEPS[0], name=ALL):
        with mock.patch.object(plots.time, "time", lambda: START + second):
            return Period(self.rings, step).plot(name)

    def assert_rates(self, plot, lowest, highest):
        for line in ("in", "out", "failed"):
            known = [rate for rate in plot[line] if rate is not None]
            self.assertGreaterEqual(min(known), lowest)
            self.assertLessEqual(max(known), highest)

    def test_the_totals_are_the_counters_however_the_polls_fall(self):
        chance = random.Random(1)
        second, count = 500.0, 0
        self.poll(second, count)
        while second < 1_300:
            second += chance.choice([0.2, 1, 1, 1, 10])
            count += chance.choice([0, 0, 1, 500])
            self.poll(second, count)
        for step in STEPS:
            for name in (ALL, b"q"):
                totals = self.plot(second, step, name)["totals"]
                self.assertEqual((totals["in"], totals["out"]), (count, count))
                self.assertAlmostEqual(totals["failed"], count, delta=count / 500)

    def test_idle_seconds_count_in_the_rate_of_a_queue(self):
        for second in range(300):
            self.poll(second, second // 3)
            if second > 12:
                self.assert_rates(self.plot(second, name=b"q"), 0.27, 0.41)

    def test_a_partly_watched_step_has_the_true_rate(self):
        for second in range(955, 975):
            self.poll(second, 100 * second)
        for step in STEPS:
            self.assert_rates(self.plot(974, step), 99, 101)
            self.assertEqual(self.plot(974, step)["totals"]["in"], 1_900)

    def test_a_restart_of_the_web_process_leaves_a_gap(self):
        for second in (*range(15), *range(45, 60)):
            if second == 45:
                self.recorder = Recorder(self.rings)
            self.poll(second, 100 * second)
        self.assertEqual(self.plot(59)["in"][-7:], [None, 100, 100, None, None, 100, 100])

    def test_a_new_leader_with_other_counters_makes_no_spike(self):
        for second in range(90):
            address, offset = [("h:1", 5_000), ("h:2", 1_000_000), ("h:3", 0)][second // 30]
            self.poll(second, offset + 100 * second, address=address)
        self.assert_rates(self.plot(89), 99, 101)

    def test_a_new_leader_that_is_behind_counts_nothing_twice(self):
        for second, count in enumerate([0, 100, 200, 50, 400]):
            self.poll(second, count, address=f"h:{second // 3}", counted_after=1)
        self.assertEqual(self.plot(4)["totals"]["in"], 400)

    def test_a_clock_that_is_set_back_makes_no_spike(self):
        for second in range(60):
            self.recorder.record(scan(second, {"q": 100 * second}), START + second % 30)
        self.assert_rates(self.plot(29), 99, 101)

    def test_a_point_of_an_earlier_release_stands_for_its_whole_step(self):
        self.rings.add([(ALL, Point(0, 0, 100, 100, 100))], START, START + 10)
        first = rings._ring(rings._FIRST, STEPS[0])
        struct.pack_into("<H", self.rings._map, first + 4, 3)  # its number of samples
        self.assertEqual((self.plot(3)["in"][-1], self.plot(3)["totals"]["in"]), (100, 1_000))
        for second in range(4, 10):
            self.poll(second, 100 * second)
        self.assert_rates(self.plot(9), 99, 101)


if __name__ == "__main__":
    unittest.main()
