"""The rules and zones of schedules as users enter them."""

import random
import sys
import unittest
from datetime import UTC, timedelta, timezone
from unittest import mock

from raftnet.errors import MalformedError
from raftnet.input.ticktimes import next_tick
from raftnet.input.timetable import checked_rule, load_zone, parse_rule
from tests.input.minutewalk import needs_zones
from tests.thorough import runs

DAILY = "0 0 * * *"


class TestRules(unittest.TestCase):
    def assert_refused(self, part, every_s=None, cron=None, zone=None):
        with self.assertRaises(MalformedError) as caught:
            checked_rule(every_s, cron, zone)
        text = str(caught.exception)
        self.assertIn(part, text)
        self.assertTrue(text.isprintable() and len(text) < 250, text)

    def test_the_stored_texts(self):
        for every_s, stored in ((1, "every 1s"), (60.0, "every 60s"), (1.1 * 3600, "every 3960s")):
            self.assertEqual(checked_rule(every_s, None, None), (stored, "UTC"))
        for cron, stored in (
            (" 0\t0  *\u00a0* *\r\n", DAILY),
            ("@Daily", DAILY),
            ("@midnight", DAILY),
            ("@annually", "0 0 1 1 *"),
            ("@weekly", "0 0 * * 0"),
            ("05 4 * JAN Sun", "05 4 * JAN Sun"),
        ):
            self.assertEqual(checked_rule(None, cron, "utc"), (stored, "UTC"))

    def test_exactly_one_kind_of_rule(self):
        self.assert_refused("exactly one")
        self.assert_refused("exactly one", 5, DAILY)
        self.assert_refused("omit the zone", 5, zone="UTC")

    def test_bad_intervals(self):
        for every_s in (0, -1, 0.5, 1.5, 1e10, 10**5000, float("nan"), float("inf"), True, "5"):
            self.assert_refused("whole number of seconds", every_s)

    def test_bad_cron_rules(self):
        for cron, part in (
            ("", "five fields"),
            ("* * * * * *", "five fields"),
            ("@reboot", "five fields"),
            ("every 5s", "five fields"),
            ("60 * * * *", "'60' is not a valid minute"),
            ("* 24 * * *", "hour; use 0 to 23"),
            ("* * 0 * *", "use 1 to 31"),
            ("* * * mon *", "jan to dec"),
            ("* * * * 8", "sun to sat"),
            ("* * ? * *", "'?'"),
            ("1,,2 * * * *", "''"),
            ("*/0 * * * *", "step"),
            ("*/90 * * * *", "step"),
            ("* 22-2 * * *", "backwards"),
            ("² * * * *", "minute"),
            ("\x1b[2J * * * *", "minute"),
            ("0 0 30 2 *", "never due"),
            ("0 0 31 apr,jun */2", "never due"),
            ("1," * 10**6, "at most 255"),
            (5, "a text"),
        ):
            with self.subTest(cron=str(cron)[:20]):
                self.assert_refused(part, cron=cron)

    def test_any_stored_text_is_refused_or_has_a_tick(self):
        choose = random.Random(1).choices
        pieces = ("*", "*", "0", "2", "7", "30", "31", "feb", "sun", "1-3", "*/7", "2,4", "-", "/")
        texts = ["every 0s", "every 9999999999s", "every 1s\n"] + [
            " ".join(choose(pieces, k=5)).replace(" -", "-") for _ in range(runs(500, 50_000))
        ]
        accepted = 0
        for text in texts:
            try:
                rule = parse_rule(text)
            except MalformedError:
                continue
            accepted += 1
            self.assertGreater(next_tick(rule, UTC, 4 * 10**9).unix_s, 4 * 10**9, text)
        self.assertGreater(accepted, 10)

    def test_texts_that_are_no_zone_names(self):
        for zone in (
            "",
            "/etc/passwd",
            "../zoneinfo/UTC",
            "Europe/../UTC",
            "UTC\0",
            "UTC\n",
            "A" * 10**6,
            "Europe/Zürich",
            "zone.tab",
            "localtime",
            "\ud800",
            b"UTC",
            2,
        ):
            with self.subTest(zone=repr(zone)[:20]):
                self.assert_refused("unknown time zone", cron=DAILY, zone=zone)

    @needs_zones
    def test_zones_are_looked_up(self):
        for zone in ("Europe/Berlin", "Etc/GMT+5", "America/Argentina/Buenos_Aires"):
            self.assertEqual(checked_rule(None, DAILY, zone), (DAILY, zone))
        for zone in ("Mars/Olympus", "Europe", "Europe/Berlin/Mitte"):
            self.assert_refused(f"unknown time zone '{zone}'", cron=DAILY, zone=zone)

    @needs_zones
    def test_zone_objects(self):
        for name in ("Europe/Berlin", "UTC"):  # a ZoneInfo, and datetime.UTC
            self.assertEqual(checked_rule(None, DAILY, load_zone(name)), (DAILY, name))
        fixed = timezone(timedelta(hours=1), "CET")  # unlike that zone, it has no summer time
        self.assert_refused("use a name", cron=DAILY, zone=fixed)

    def test_without_zone_data_utc_works_and_the_leader_decides(self):
        with mock.patch.dict(sys.modules, zoneinfo=None):
            self.assertIs(load_zone("UTC"), UTC)
            self.assertIsNone(load_zone("Europe/Berlin"))
            self.assertEqual(checked_rule(None, DAILY, "Mars/Olympus"), (DAILY, "Mars/Olympus"))
