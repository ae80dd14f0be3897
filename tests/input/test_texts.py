"""Texts and JSON as Windows, spreadsheets and people save them."""

import itertools
import unittest

from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json
from raftnet.input.plaintext import clean_blocks

CLEAN = "Ada,1\n\nwörld,2\n→ 😀,3\n"


class LinesTest(unittest.TestCase):
    """Each text in blocks of any size."""

    def clean(self, data: bytes, size: int = 1 << 20) -> tuple[bytes, list[str]]:
        said: list[str] = []
        blocks = [data[place : place + size] for place in range(0, len(data), size)]
        found = clean_blocks(iter([None, *blocks, b""]), said.append)
        return b"".join(block for block in found if block is not None), said

    def test_all_ways_to_save_a_text_give_the_same(self):
        for encoding, windows, ended in itertools.product(
            ("utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"), (False, True), (False, True)
        ):
            text = CLEAN if ended else CLEAN[:-1]
            data = (text.replace("\n", "\r\n") if windows else text).encode(encoding)
            if encoding == "utf-16-be":
                data = b"\xfe\xff" + data
            for size in (1, 2, 3, 5, 1 << 20):
                with self.subTest(encoding=encoding, windows=windows, ended=ended, size=size):
                    found, said = self.clean(data, size)
                    self.assertEqual(found.decode(), text)
                    self.assertEqual(len(said), encoding != "utf-8" or windows)
                    self.assertEqual("Windows line endings" in "".join(said), windows)

    def test_the_first_line_decides(self):
        self.assertEqual(self.clean(b"a\nb\r\nc\r\n"), (b"a\nb\r\nc\r\n", []))
        self.assertEqual(self.clean(b"a\r\nb\nc\r\r\nd\r")[0], b"a\nb\nc\r\nd")

    def test_what_cannot_be_known_is_kept_and_said_once(self):
        for size in (1, 4, 1 << 20):
            data = "a\nb\nwörld\nwörld\n".encode("latin-1")
            found, said = self.clean(data, size)
            self.assertEqual((found, len(said)), (data, 1))
            self.assertIn(
                r"\xf6rld' is not valid UTF-8" if size > 4 else "is not valid UTF-8", said[0]
            )
        data = "ab\ncd\n".encode("utf-16-le")
        found, said = self.clean(data)
        self.assertEqual((found, len(said)), (data, 1))
        self.assertIn("UTF-16", said[0])
        found, said = self.clean(b"a\rb\r")
        self.assertEqual((found, len(said)), (b"a\rb\r", 1))
        self.assertIn("one line", said[0])
        self.assertEqual(self.clean(b"a\r"), (b"a\r", []))
        self.assertEqual(self.clean("cut: ö".encode()[:-1])[0], "cut: ö".encode()[:-1])
        self.assertEqual(self.clean(b""), (b"", []))

    def test_an_encoding_that_breaks_off(self):
        with self.assertRaisesRegex(MalformedError, "after line 2"):
            self.clean("a\nb\n".encode("utf-16") + b"c\n\n", 10)


class JsonTest(unittest.TestCase):
    """Read, or refused with what to do."""

    def test_encodings(self):
        for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"):
            said: list[str] = []
            self.assertEqual(read_json('["wörld"]\r\n'.encode(encoding), said.append), ["wörld"])
            self.assertEqual(said, [])
        self.assertEqual(read_json('[1,\n"ö"]'.encode("latin-1"), said.append), [1, "\udcf6"])
        self.assertIn(r"""'"\xf6"]' is not valid UTF-8""", said[0])
        with self.assertRaisesRegex(MalformedError, "save it as UTF-8"):
            read_json(b"\xff\xfe[\x00\x00\xd8]\x00", said.append)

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
            ("[" * 100_000, "invalid JSON"),
        ):
            with self.subTest(text[:9]), self.assertRaisesRegex(MalformedError, words):
                read_json(text.encode(), self.fail)


if __name__ == "__main__":
    unittest.main()
