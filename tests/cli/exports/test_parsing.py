"""Import files as people save them, and the errors for faulty ones."""

import itertools
import unittest

from raftnet.cli.exports.parsing import LINE_BYTES_MAX, read_records
from raftnet.cli.exports.records import Key, Lines, Messages
from raftnet.errors import MalformedError
from raftnet.wire.restores import RestoreOptions

HEADER = '{"type":"export","format":1,"source":"a"}\n'
MESSAGE = '{"type":"message","queue":"q","text":"Müller\\r\\n"}\n'
KEY = '{"type":"key","key":"k","base64":"/wA=","ttl":"1m"}\n'
END = '{"type":"end"}\n'
FILE = HEADER + MESSAGE + KEY + END


def records_of(data, encoding="utf-8", block_bytes=1 << 18):
    blocks = (data[start : start + block_bytes] for start in range(0, len(data), block_bytes))
    return [record for _, record in read_records(blocks, encoding)]


def message_with(fields):
    return f'{{"type":"message","queue":"q","text":"m",{fields}}}\n'


class ParsingTest(unittest.TestCase):
    def assert_refused(self, text, data):
        with self.assertRaises(MalformedError, msg=data[:100]) as raised:
            records_of(data.encode() if isinstance(data, str) else data)
        self.assertRegex(str(raised.exception), text)
        self.assertTrue(str(raised.exception).isprintable())

    def test_the_forms_of_a_file_read_alike(self):
        expected = records_of(FILE.encode())
        self.assertEqual(
            expected[1:3],
            [Messages(RestoreOptions(b"q"), ["Müller\r\n".encode()]), Key(b"k", b"\xff\0", 60_000)],
        )
        for text, encoding, named in (
            (FILE, "utf-8-sig", "utf-8"),
            (FILE.replace("\n", "\r\n"), "utf-8", "utf-8"),
            (FILE.replace("\n", " \n\n\t\n"), "utf-8", "utf-8"),
            (FILE.rstrip(), "utf-8", "utf-8"),
            (FILE.replace("\n", "\r\n"), "utf-16", "utf-16"),
            (FILE, "cp1252", "cp1252"),
        ):
            for block_bytes in 1, 7, 1_000:
                self.assertEqual(records_of(text.encode(encoding), named, block_bytes), expected)

    def test_null_is_an_absent_field(self):
        line = message_with('"group":null,"ttl":null,"priority":null,"base64":null')
        self.assertEqual(records_of(line.encode()), [Messages(RestoreOptions(b"q"), [b"m"])])

    def test_written_messages_read_back_exactly(self):
        options = RestoreOptions(b"\xffq", b"\xfe", "é".encode(), b"\x80", False, 7, 1, 2_001, 3)
        bodies = [b"", bytes(range(128)), bytes(range(256)), "\u2028\x85\ufeff".encode()]
        bodies.append(bytes(1 << 20))  # the longest line
        for ascii_only in False, True:
            text = "".join(Lines(ascii_only).of_messages(options, range(len(bodies)), bodies))
            records = records_of(text.encode())
            self.assertEqual({record.options for record in records}, {options})
            self.assertEqual([body for record in records for body in record.bodies], bodies)

    def test_an_export_that_is_cut_anywhere_is_refused(self):
        data = FILE.encode()
        for size in range(len(data) - 1):
            self.assert_refused("empty|line 1: invalid JSON|truncated|unexpected end", data[:size])
        self.assert_refused("truncated at line 3", HEADER + MESSAGE + KEY[:9])

    def test_a_bad_line_is_named(self):
        for text, line in (
            ("invalid JSON at column 2 .*jq -c", "{\n"),
            ("invalid JSON", MESSAGE.rstrip() + "," + MESSAGE),
            ("expected a JSON object", '["message"]\n'),
            ("nested", "[" * 100_000 + "\n"),
            ('"type" must be one of', '{"text":"m"}\n'),
            ('"text" appears twice', message_with('"text":"n"')),
            ("both given", message_with('"base64":"bQ=="')),
            ("unknown field 'prio'", message_with('"prio":1')),
            ("priority must be", message_with('"priority":8')),
            ('"ttl" must be', message_with('"ttl":-1')),
            ('"ttl" must be', message_with('"ttl":NaN')),
            ("maximum delay", message_with('"delay":"31d"')),
            ("true or false", message_with('"delivered":"no"')),
            ('add its "origin"', message_with('"reason":"why"')),
            ('"text" must be a string', '{"type":"message","queue":"q","text":{"a":1}}\n'),
            ('"text" is missing', '{"type":"message","queue":"q"}\n'),
            ('"queue" must be 1 to 255', '{"type":"message","queue":"","text":""}\n'),
            ("not a string in base64", '{"type":"key","key":"k","base64":"a b"}\n'),
            ("too large", f'{{"type":"key","key":"k","text":"{"x" * 2**20}x"}}\n'),
            ("unknown setting", '{"type":"queue","queue":"q","settings":{"tll":1}}\n'),
            ("cron", '{"type":"schedule","queue":"q","name":"n","text":"","cron":"61 *"}\n'),
            ("another export begins", HEADER),
        ):
            self.assert_refused(f"^line 4: .*{text}", f"{HEADER}\n{MESSAGE}{line}{MESSAGE}{END}")
        self.assert_refused("^line 5: the export has ended", FILE + MESSAGE)
        self.assert_refused(
            "^line 1: .*must be the number 1, not 2", FILE.replace('"format":1', '"format":2')
        )
        self.assert_refused("^line 1 is not utf-8 .* --encoding", FILE.encode("utf-16"))

    def test_an_endless_line_is_refused(self):
        blocks = itertools.repeat(b"x" * (1 << 20), LINE_BYTES_MAX // (1 << 20) + 1)
        with self.assertRaisesRegex(MalformedError, "line 1 is longer than 8 MiB"):
            list(read_records(blocks, "utf-8"))
