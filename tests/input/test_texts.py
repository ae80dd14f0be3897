"""Texts and JSON as Windows, spreadsheets and people save them."""

import itertools
import unittest

from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json
from raftnet.input.plaintext import DEFAULT_ENCODING, Options, checked_encoding, clean_blocks

CLEAN = "Ada,1\n\nwörld,2\n→ 😀,3\n"
OPTIONS = Options("--encoding", "--raw")
SIZES = (1, 2, 3, 5, 1 << 20)  # of the blocks


def clean(data, size=1 << 20, encoding=DEFAULT_ENCODING):
    blocks = [data[place : place + size] for place in range(0, len(data), size)]
    found = clean_blocks([None, *blocks, b""], encoding, OPTIONS)
    return b"".join(block for block in found if block is not None)


class LinesTest(unittest.TestCase):
    def assert_refused(self, pattern, data, encoding=DEFAULT_ENCODING):
        for size in SIZES:
            with self.subTest(size=size), self.assertRaisesRegex(MalformedError, pattern):
                clean(data, size, encoding)

    def test_all_ways_to_save_a_text_give_the_same(self):
        for (saved, named, mark), windows, ended, size in itertools.product(
            (
                ("utf-8", DEFAULT_ENCODING, ""),
                ("utf-8", DEFAULT_ENCODING, "\ufeff"),
                ("utf-8", "utf-8-sig", "\ufeff"),
                ("utf-16-le", "utf-16", "\ufeff"),
                ("utf-16-be", "utf-16", "\ufeff"),
                ("utf-16-le", "utf-16le", "\ufeff"),
                ("utf-16-be", "utf-16be", ""),
                ("utf-32", "utf-32", ""),
            ),
            (False, True),
            (False, True),
            SIZES,
        ):
            text = CLEAN if ended else CLEAN[:-1]
            data = (mark + (text.replace("\n", "\r\n") if windows else text)).encode(saved)
            with self.subTest(saved=saved, named=named, windows=windows, ended=ended, size=size):
                self.assertEqual(clean(data, size, named).decode(), text)

    def test_encodings_of_one_byte(self):
        self.assertEqual(clean(b"w\xf6rld\n", encoding="latin-1").decode(), "wörld\n")
        self.assertEqual(clean(b"5 \x80\r\n", encoding="cp1252").decode(), "5 €\n")

    def test_the_first_line_decides(self):
        for size in SIZES:
            self.assertEqual(clean(b"a\nb\r\nc\r\n", size), b"a\nb\r\nc\r\n")
            self.assertEqual(clean(b"a\r\nb\nc\r\r\nd\r", size), b"a\nb\nc\r\nd")

    def test_a_carriage_return_alone_ends_no_line(self):
        for data in (b"", b"a\r", b"a\rb\nc\rd"):
            for size in SIZES:
                self.assertEqual(clean(data, size), data)
        self.assert_refused("carriage returns but no line feeds.*--raw", b"a\rb\r")

    def test_no_encoding_is_guessed(self):
        advice = ".*--encoding.*--raw"
        latin = "a\nb\nwörld\nwörld\n".encode("latin-1")
        self.assert_refused(r"^line 3 is not utf-8 text \(byte 0xf6" + advice, latin)
        self.assert_refused("^line 3 is not utf-8", b"\xef\xbb\xbf" + latin)
        self.assert_refused("^line 1 is not utf-8" + advice, "a\nb\n".encode("utf-16"))
        self.assertEqual(clean(b"a\0b\n"), b"a\0b\n")

    def test_a_text_that_is_not_in_its_encoding(self):
        self.assert_refused("^line 2 is not utf-8", "a\ncut: ö".encode()[:-1])
        self.assert_refused("^line 1 is not utf-8", b"\xef\xbb")
        self.assert_refused("^line 3 is not utf-16", "a\nb\n".encode("utf-16") + b"c", "utf-16")
        self.assert_refused("^line 1 is not utf-16.*BOM", "a\nb\n".encode("utf-16-le"), "utf-16")
        self.assert_refused("^line 1 is not utf-16.*BOM", b"a\x00\x00\xdc", "utf-16")
        self.assert_refused(r"^line 2 is not cp1252 text \(byte 0x81", b"a\n\x81\n", "cp1252")

    def test_the_names_of_encodings(self):
        for name in ("UTF-8", "utf-16", "ISO-8859-1", "windows-1252", "shift_jis"):
            self.assertEqual(checked_encoding(name), name)
        for name in ("", "ansi?", "a\0", "é", "base64", "zlib", "punycode", "UTF7", "undefined"):
            with self.subTest(name), self.assertRaisesRegex(MalformedError, "unknown encoding"):
                checked_encoding(name)


class JsonTest(unittest.TestCase):
    """Read, or refused with what to do."""

    def test_encodings(self):
        for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"):
            self.assertEqual(read_json('["wörld"]\r\n'.encode(encoding)), ["wörld"])
        for data, line in (('[1,\n"ö"]'.encode("latin-1"), 2), (b"\xff\xfe[\x00]", 1)):
            with self.assertRaisesRegex(MalformedError, f"line {line} .*save it as UTF-8"):
                read_json(data)

    def test_reasons(self):
        for text, words in (
            ("{“a”: 1}", "not “"),
            ("{'a': 1}", "not '"),
            ("[1,]", "remove the comma"),
            ('{"a": 1,\n}', "remove the comma"),
            ("[1] // one", "one list"),
            ("{} {}", "one list"),
            ("[// x\n1]", "not allow comments"),
            ('["C:\\data"]', r"write a backslash as \\\\"),
            ("[True]", "true"),
            ("[1", "Expecting"),
            ("[" * 100_000, "nested more than 1,000 levels"),
        ):
            with self.subTest(text[:9]), self.assertRaisesRegex(MalformedError, words):
                read_json(text.encode())


if __name__ == "__main__":
    unittest.main()
