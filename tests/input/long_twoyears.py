"""Two years of ticks, one of them a leap year, compared with a walk minute by minute.

.ci/measure runs this. The suite checks the days around each clock change (test_ticktimes.py).
"""

import unittest
from datetime import UTC
from zoneinfo import ZoneInfo

from tests.input.minutewalk import ZONES, calculated, unix, walk


class TestTwoYears(unittest.TestCase):
    def test_every_tick_equals_that_of_the_walk(self):
        span = unix("2027-01-01"), unix("2029-01-01")
        for zone in (UTC, *map(ZoneInfo, ZONES)):
            for rule, expected in walk(zone, *span).items():
                with self.subTest(zone=str(zone), rule=rule):
                    found = calculated(rule, zone, *span)
                    self.assertTrue(expected)
                    # A diff of two lists with a million ticks would take very long.
                    self.assertEqual(sorted(set(found) ^ set(expected))[:5], [])
                    self.assertEqual(len(found), len(expected))
