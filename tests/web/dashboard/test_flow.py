"""From the leader's counters to the rates in the table of queues, and to the chart's totals."""

import random
import struct
import tempfile
import unittest
from unittest import mock

from raftnet.web.dashboard import plots, rings
from raftnet.web.dashboard.plots import Period
from raftnet.web.dashboard.recorder import Recorder
from raftnet.web.dashboard.rings import ALL, SLOTS, STEPS, Point, Rings
from raftnet.web.observer.counters import STEADY_S, Counters, Interval, RateWindow
from raftnet.wire import commands, queuecommands
from raftnet.wire.statistics import ALL_QUEUES, NUMBERS, QUEUES, Statistics, Table
from tests.machine.contents.test_eventcounts import told
from tests.machine.operations.test_leases import QueueCase

START = 1_800_000_000.0  # the beginning of a step in each ring
COUNTED = "enqueued", "acknowledged", "returned"


def scan(at, counts, address="h:1", counted_after=5, unlisted=0, is_filtered=False):
    """Return the counters of queues in which each of COUNTED has happened so many times."""
    rows = [(name.encode(), [count] * len(COUNTED)) for name, count in counts.items()]
    sums = [len(counts) + unlisted, *[sum(counts.values())] * len(COUNTED)]
    reply = Statistics(
        address,
        "",
        [
            Table(NUMBERS, ("value",), [(b"starts", [1]), (b"counted_after", [counted_after])]),
            Table(QUEUES, COUNTED, rows),
            Table(ALL_QUEUES, ("queues", *COUNTED), [(b"", sums)]),
        ],
    )
    return Counters(reply, at, is_filtered)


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


class EnqueuedTest(QueueCase):
    def test_a_message_counts_once_wherever_it_goes(self):
        earlier = Counters(told(self.machine), 0)
        self.configure(b"full", messages_max=2, overflow=1)
        self.configure(b"short", ttl_ms=5, dead_letter=b"late")
        for name in (b"full", b"full", b"full", b"short"):
            self.fine(commands.encode_enqueue(name, [b"x"]))
        self.put(b"expires", ttl_ms=5, queue=b"other")
        self.put(b"later", delay_ms=5, queue=b"other")
        self.put(b"1", b"2", b"3")
        nacked, rejected, _expired = self.lease(3)
        self.nack(nacked)
        self.outcomes(queuecommands.encode_reject([rejected[:2]], b""))
        self.clock(1_000)
        self.fine(queuecommands.encode_redrive(b"q.dead", b"", 1))
        self.fine(queuecommands.encode_redrive(b"late", b"other", 1))
        rates = Interval(earlier, Counters(told(self.machine), 1)).rates_without([])
        self.assertEqual((rates["enqueued"], rates["dead_lettered"], rates["redriven"]), (9, 3, 2))


class ChartCase(unittest.TestCase):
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


class ChartTest(ChartCase):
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
                self.assertTrue(totals["is_complete"])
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

    def test_a_new_leader_with_other_counters_makes_no_spike(self):
        for second in range(90):
            address, offset = [("h:1", 5_000), ("h:2", 1_000_000), ("h:3", 0)][second // 30]
            self.poll(second, offset + 100 * second, address=address)
        self.assert_rates(self.plot(89), 99, 101)

    def test_a_new_leader_that_is_behind_counts_nothing_twice(self):
        for second, count in enumerate([0, 100, 200, 50, 400]):
            self.poll(second, count, address=f"h:{second // 3}", counted_after=1)
        self.assertEqual(self.plot(4)["totals"]["in"], 400)
        self.assertTrue(self.plot(4)["totals"]["is_complete"])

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


class GapTest(ChartCase):
    def state(self, second, step=STEPS[0]):
        """Return the current rate of enqueues, their total, and whether that is complete."""
        plot = self.plot(second, step)
        rate = None if plot["current"] is None else plot["in"][plot["current"]]
        return rate, plot["totals"]["in"], plot["totals"]["is_complete"]

    def test_the_first_totals_say_when_they_begin(self):
        self.assertEqual(self.state(3), (None, 0, False))
        for second in range(4, 1_000):
            self.poll(second, 5_000 + second)
        self.assertEqual(self.plot(999)["totals"]["since"], None)
        self.assertEqual(self.plot(999, STEPS[1])["totals"]["since"], START + 4)
        self.assertEqual(self.state(999, STEPS[1]), (1, 995, True))

    def test_a_burst_that_a_change_of_leader_hides_is_a_gap(self):
        for second in (*range(15), 14.2, *range(15, 30)):
            self.poll(second, 0, address="h:1" if second <= 14 else "h:2")
        for name in (ALL, b"q"):
            self.assertEqual(self.plot(29, name=name)["in"][-3:], [0, None, 0])
        for step in STEPS[1:]:
            self.assertEqual(self.state(29, step), (None, 0, False))
        for second in range(30, 920, 10):
            self.assertEqual(self.state(second - 1), (0, 0, False))
            self.poll(second, 0, address="h:2")
        self.assertEqual(self.state(920), (0, 0, True))

    def test_a_restart_of_the_web_process_leaves_a_gap(self):
        path = f"{self.enterContext(tempfile.TemporaryDirectory())}/plots"
        for seconds in (range(15), range(45, 60)):
            self.rings.close()
            self.rings = self.enterContext(Rings(path))
            self.recorder = Recorder(self.rings)
            for second in seconds:
                self.poll(second, 100 * second)
        self.assertEqual(self.plot(59)["in"][-7:], [None, 100, None, None, None, None, 100])
        self.assertEqual(self.state(59), (100, 2_800, False))

    def test_without_a_leader_nothing_is_current(self):
        for second in range(15):
            self.poll(second, 100 * second)
        self.assertEqual(self.state(14), (100, 1_400, True))
        self.assertEqual(self.state(59), (None, 1_400, False), "the polls hang")
        self.recorder.miss(START + 15)
        self.assertEqual(self.state(15), (None, 1_400, False))
        self.poll(17, 1_700)
        self.assertEqual(self.state(17), (100, 1_700, True), "the counters cover the election")

    def test_a_long_outage_is_a_gap(self):
        for second in range(70):
            if 20 < second < 60:
                self.recorder.miss(START + second)
            else:
                self.poll(second, 100 * second)
        self.assertEqual(self.plot(69)["in"][-7:], [100, 100, None, None, None, None, 100])
        self.assertEqual(self.state(69), (100, 2_900, False))

    def test_polls_that_share_a_scan_leave_no_gap(self):
        for second in range(0, 40, 10):
            shared = scan(second, {"q": second})
            for _ in range(3):
                self.recorder.record(shared, START + second)
        self.assertEqual(self.state(30), (1, 30, True))

    def test_a_queue_that_the_scans_leave_out_is_unknown(self):
        for second in range(0, 50, 10):
            counts = {"busy": 100 * second, "listed": min(second, 10)}
            if second != 20:
                counts["q"] = second
            self.recorder.record(scan(second, counts, unlisted=1), START + second)
        self.assertEqual(self.plot(39, name=b"q")["in"][-4:], [1, None, None, 1])
        self.assertEqual(self.plot(39, name=b"listed")["in"][-4:], [1, 0, 0, 0])
        self.assertEqual(set(self.plot(39, name=b"never listed")["ready"]), {None})

    def test_a_queue_that_has_lost_its_slot_is_unknown(self):
        self.poll(0, 0)
        self.poll(10, 10)
        counts = {"q": 10} | {str(number): 1 for number in range(SLOTS)}
        for second in (20, 30, 40):
            self.recorder.record(scan(second, counts), START + second)
        self.assertEqual(self.plot(39, name=b"q")["in"][-4:], [None, None, None, 0])


if __name__ == "__main__":
    unittest.main()
