"""The times at which rules are due: clock changes, changed zone data, and absurd clocks."""

import unittest
from bisect import bisect_right
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

from raftnet.input.ticktimes import count_ticks, next_tick
from raftnet.input.timetable import parse_rule
from tests.input.minutewalk import ZONES, calculated, needs_zones, unix, walk
from tests.thorough import runs

HOUR, DAY = 3_600, 86_400


def following(rule, after, zone=UTC, after_local_s=0):
    """Return the next tick as a text in UTC."""
    tick = next_tick(parse_rule(rule), zone, unix(after), after_local_s)
    return f"{datetime.fromtimestamp(tick.unix_s, UTC):%Y-%m-%d %H:%M}"


def clock_changes(zone):
    """Return the full hour before each clock change of 2027 and 2028."""

    def offset(unix_s):
        return datetime.fromtimestamp(unix_s, zone).utcoffset()

    def changes(start_s, step_s, end_s):
        return [at for at in range(start_s, end_s, step_s) if offset(at) != offset(at + step_s)]

    return [
        changes(day, HOUR, day + DAY)[0]
        for day in changes(unix("2027-01-01"), DAY, unix("2029-01-01"))
    ]


class TestCounting(unittest.TestCase):
    @needs_zones
    def test_the_count_around_each_change_equals_the_walk(self):
        for zone in map(ZoneInfo, ZONES):
            for change_s in clock_changes(zone)[:2]:
                reach_s = runs(3 * HOUR, DAY + HOUR)
                for rule, ticks in walk(zone, change_s - reach_s, change_s + reach_s).items():
                    times, parsed = [unix_s for unix_s, _ in ticks], parse_rule(rule)
                    for first in range(0, len(times), 1 + len(times) // 9):
                        ends = range(times[first], change_s + reach_s, reach_s // 12 - 1)
                        self.assertEqual(
                            [count_ticks(parsed, zone, times[first], end) for end in ends],
                            [(bisect_right(times, end) - first - 1, False) for end in ends],
                            (rule, zone, times[first]),
                        )

    def test_millions_of_ticks(self):
        start = unix("2027-01-01")
        for rule, days, expected in (
            ("every 7s", 7_000, (1_000 * DAY, False)),
            ("* * * * *", 1_000, (1_440_000, False)),
            ("0 0 29 2 *", 1_000, (1, False)),
            ("* * * * *", 10**6, (1_440 * 10**6, True)),
        ):
            self.assertEqual(
                count_ticks(parse_rule(rule), UTC, start, start + days * DAY), expected
            )


@needs_zones
class TestClockChanges(unittest.TestCase):
    def test_the_days_around_each_change_equal_the_walk(self):
        for zone in map(ZoneInfo, ZONES):
            self.assertEqual(len(clock_changes(zone)), 4)
            for change_s in clock_changes(zone):
                reach_s = runs(4 * HOUR, 2 * DAY)
                step_s = runs(1777, 397, longest=97)
                span = change_s - reach_s, change_s + reach_s
                for rule, expected in walk(zone, *span).items():
                    with self.subTest(zone=str(zone), change=change_s, rule=rule):
                        self.assertEqual(calculated(rule, zone, *span), expected)
                        # A first plan starts at any second, and has no previous tick.
                        for after_s in range(change_s - HOUR, change_s + 3 * HOUR, step_s):
                            at = bisect_right(expected, (after_s, DAY))
                            if at < len(expected):
                                self.assertEqual(
                                    next_tick(parse_rule(rule), zone, after_s), expected[at]
                                )

    def test_a_daily_rule_runs_at_the_end_of_a_gap_and_once_in_a_repeated_hour(self):
        berlin = ZoneInfo("Europe/Berlin")
        self.assertEqual(following("30 2 * * *", "2027-03-27 12:00", berlin), "2027-03-28 01:00")
        self.assertEqual(following("30 2 * * *", "2027-10-30 12:00", berlin), "2027-10-31 00:30")
        self.assertEqual(following("30 2 * * *", "2027-10-31 01:10", berlin), "2027-11-01 01:30")
        self.assertEqual(following("30 * * * *", "2027-10-31 00:30", berlin), "2027-10-31 01:30")

    def test_a_rule_that_always_falls_into_a_gap_ends_the_search(self):
        self.assertEqual(
            following("0 */24 25-31 3 */7", "2027-01-01", ZoneInfo("Atlantic/Azores")),
            "9900-01-01 00:00",
        )


class TestWithoutZoneData(unittest.TestCase):
    def test_an_interval_ticks_at_its_multiples_since_1970(self):
        self.assertEqual(
            [next_tick(7, UTC, after_s) for after_s in (-9, 0, 699, 700)],
            [(7, 0), (7, 0), (700, 0), (707, 0)],
        )

    def test_other_zone_data_does_not_repeat_a_tick(self):
        ran_local_s, west = unix("2027-06-01 02:30"), timezone(timedelta(hours=1))  # at +2
        self.assertEqual(
            following("30 2 * * *", "2027-06-01 00:30", west, ran_local_s), "2027-06-02 01:30"
        )
        self.assertEqual(
            following("30 * * * *", "2027-06-01 00:30", west, ran_local_s), "2027-06-01 01:30"
        )

    def test_the_rarest_rules(self):
        self.assertEqual(following("0 0 29 2 *", "2096-02-29"), "2104-02-29 00:00")
        self.assertEqual(following("0 0 29 2 */7", "2088-02-29"), "2128-02-29 00:00")
        self.assertEqual(following("0 0 31 2 mon", "2027-02-28"), "2028-02-07 00:00")

    def test_absurd_times(self):
        for rule in map(parse_rule, ("every 1s", "* * * * *", "0 0 29 2 */7")):
            for hours in (-23, 23):
                zone = timezone(timedelta(hours=hours))
                for after_s in (-(2**63), 0, unix("9899-12-31 23:59")):
                    self.assertGreater(
                        next_tick(rule, zone, after_s, -(2**31)).unix_s, max(after_s, 0)
                    )
                for after_s in (unix("9999-12-31"), 2**64 - 1):
                    self.assertIsNone(next_tick(rule, zone, after_s))
                    self.assertIsNone(next_tick(rule, zone, 0, after_s))
