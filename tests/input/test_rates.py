"""Rates, as text and as numbers."""

import unittest

from raftnet.errors import MalformedError
from raftnet.input.rates import read_rate


class RatesTest(unittest.TestCase):
    def test_forms(self):
        for rate, per_day in (
            (10, 864_000),
            (0.5, 43_200),
            ("10", 864_000),
            ("10/s", 864_000),
            ("100/m", 144_000),
            (" 100 / min ", 144_000),
            ("5/h", 120),
            ("2/d", 2),
            ("1e3", 86_400_000),
            (0, 0),
            ("0/h", 0),
            (1 / 86_400, 1),
        ):
            with self.subTest(rate):
                self.assertEqual(read_rate(rate), per_day)

    def test_invalid_rates(self):
        for rate in (
            "",
            "fast",
            "-1",
            "1/",
            "/s",
            "1/w",
            "1/M",
            "1,000",
            "nan",
            "1\n/s",
            "9" * 999,
            "1e-999",
            -1,
            True,
            None,
            b"1",
            float("nan"),
        ):
            with self.subTest(rate), self.assertRaisesRegex(MalformedError, "^.{1,40} is not a"):
                read_rate(rate)

    def test_a_positive_rate_never_becomes_unlimited(self):
        for rate in (1e-9, "0.4/d", "1e-99", "1e99", float("inf"), 10**400):
            with self.subTest(rate), self.assertRaisesRegex(MalformedError, "out of range"):
                read_rate(rate)
