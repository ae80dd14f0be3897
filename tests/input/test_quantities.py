"""Times and sizes as people type them."""

import unittest

from raftnet.errors import MalformedError
from raftnet.input.quantities import read_size, read_time, read_whole

# As ea093b1 took them: float() and nothing else.
ALONE = ("0", "5", "0.25", ".5", "1e3", " 7 ", "+3", "1_000", "0.250", "12.3456", "1000.000")


class TimesTest(unittest.TestCase):
    """Seconds from a text."""

    def test_numbers_alone_are_seconds_as_ever(self):
        for text in ALONE:
            self.assertEqual(read_time(text), float(text), text)

    def test_units(self):
        for text, seconds in (
            ("10s", 10),
            ("5m", 300),
            ("1h30m", 5_400),
            ("250ms", 0.25),
            ("1.5h", 5_400),
            ("2d", 172_800),
            ("1d 2h 3m 4s 5ms", 93_784.005),
            ("10 s", 10),
            ("10\u00a0s", 10),
            ("90 minutes", 5_400),
            ("1 hour 30 min", 5_400),
            ("10S", 10),
            ("1,5s", 1.5),
            ("1,5", 1.5),
            ("0,250s", 0.25),
            ("1,000,000ms", 1_000),
            ("10 000", 10_000),
            ("1.1h", 3_960),
        ):
            self.assertAlmostEqual(read_time(text), seconds, 9, text)

    def test_what_is_none_is_told_how_one_is_written(self):
        for text in (
            "",
            "x",
            "10x",
            "s",
            "1h30",
            "30m1h",
            "1h1h",
            "5M",
            "-5",
            "-5s",
            "nan",
            "inf",
            "1e10",
            "1:30",
            "1h-30m",
            "10s!",
            "5m,",
            "1,2,3",
            "1h 30",
            "9" * 5_000 + "s",
        ):
            with self.subTest(text[:9]), self.assertRaisesRegex(MalformedError, "1h30m or 250ms"):
                read_time(text)

    def test_a_number_that_may_be_two(self):
        for text in ("1.500s", "1,500", "12.000m", "1.000"):
            with self.subTest(text), self.assertRaisesRegex(MalformedError, "is ambiguous"):
                read_time(text)
        with self.assertRaisesRegex(
            MalformedError, "'1.500' is ambiguous: write either 1.5 or 1500"
        ):
            read_time("1.500")
        said: list[str] = []
        self.assertEqual(
            (read_time("1.500", said.append), read_time("0.500", said.append)), (1.5, 0.5)
        )
        self.assertEqual(
            said, ["1.500 is read as 1.5 s; if the point is a thousands separator, omit it"]
        )


class SizesTest(unittest.TestCase):
    """Bytes, and whole numbers."""

    def test_sizes(self):
        for text, size in (
            ("0", 0),
            ("4096", 4096),
            ("64M", 64 << 20),
            ("64m", 64 << 20),
            ("1.5G", 3 << 29),
            ("1,5G", 3 << 29),
            ("4K", 4096),
            ("2T", 2 << 40),
            ("64 MiB", 64 << 20),
            ("120.0 MB", 120_000_000),
            ("5kB", 5_000),
            ("10 bytes", 10),
            ("1,000,000", 10**6),
        ):
            self.assertEqual(read_size(text), size, text)

    def test_what_is_no_size(self):
        for text in ("", "M", "64X", "-1", "1.5", "64M64", "1e9", "0x10"):
            with self.subTest(text), self.assertRaisesRegex(MalformedError, "64M or 1.5G"):
                read_size(text)
        with self.assertRaisesRegex(MalformedError, "either 1.5 or 1500"):
            read_size("1.500M")

    def test_whole_numbers(self):
        for text, number in (
            ("7", 7),
            (" 7 ", 7),
            ("1,000,000", 10**6),
            ("1.000.000", 10**6),
            ("10 000", 10_000),
            ("1'000", 1_000),
            ("1_000", 1_000),
        ):
            self.assertEqual(read_whole(text), number, text)
        for text in ("", "-1", "1.5", "x", "1,00,000", "1,000,0000", "٣"):
            self.assertIsNone(read_whole(text), text)
        with self.assertRaisesRegex(MalformedError, "either 1 or 1000"):
            read_whole("1.000")


if __name__ == "__main__":
    unittest.main()
