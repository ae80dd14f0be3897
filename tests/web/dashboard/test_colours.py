"""The colours of terms, which fill the leader's tile."""

import colorsys
import re
import unittest
from pathlib import Path

import raftnet.web.dashboard

STYLE = Path(raftnet.web.dashboard.__file__).with_name("static").joinpath("style.css")


def channels(colour):
    return [int(colour[at : at + 2], 16) / 255 for at in (0, 2, 4)]


def luminance(colour):
    linear = [
        each / 12.92 if each <= 0.04045 else ((each + 0.055) / 1.055) ** 2.4
        for each in channels(colour)
    ]
    return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2]


class TermColoursTest(unittest.TestCase):
    def test_no_term_looks_like_a_warning_and_text_on_it_is_readable(self):
        style = STYLE.read_text("utf-8")
        light_text, dark_text = re.findall(r"--text: #(\w{6})", style)
        fills = re.findall(r"--term-\d: #(\w{6})", style)
        self.assertEqual(len(set(fills)), 12)
        for fill, text in zip(fills, [light_text] * 6 + [dark_text] * 6, strict=True):
            with self.subTest(fill):
                self.assertTrue(120 <= 360 * colorsys.rgb_to_hsv(*channels(fill))[0] <= 290)
                darker, lighter = sorted((luminance(fill), luminance(text)))
                self.assertGreaterEqual((lighter + 0.05) / (darker + 0.05), 5)


if __name__ == "__main__":
    unittest.main()
