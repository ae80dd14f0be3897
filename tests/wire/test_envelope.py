"""The envelope of a message from SQS: its layout, and bytes that only look like one."""

import random
import unittest

from raftnet.wire.envelope import MARK, Attribute, Contents, unwrap, wrap

FULL = Contents(
    b"body", {"b": Attribute("Binary.gz", b"\0\xff"), "a": Attribute("String", "é")}, "id", "trace"
)


def counted(*parts):
    return b"".join(len(part).to_bytes(4, "big") + part for part in parts)


def attribute(name=b"a", data_type=b"String", kind=b"\1", value=b"1"):
    return counted(name, data_type) + kind + counted(value)


def envelope(attributes=b"", dedup_id=b"", trace_header=b""):
    return MARK + counted(dedup_id, trace_header, attributes) + b"body"


class EnvelopeTest(unittest.TestCase):
    def test_the_layout_is_fixed(self):
        self.assertEqual(
            wrap(FULL),
            (
                b"\0SQS\xff\1\r\n"
                b"\0\0\0\2id"
                b"\0\0\0\5trace"
                b"\0\0\0\x2f"
                b"\0\0\0\1a"
                b"\0\0\0\6String"
                b"\1"
                b"\0\0\0\2\xc3\xa9"
                b"\0\0\0\1b"
                b"\0\0\0\x09Binary.gz"
                b"\2"
                b"\0\0\0\2\0\xff"
                b"body"
            ),
        )

    def test_a_body_alone_has_no_envelope(self):
        for body in (b"", b"text", b"\0", MARK[:-1]):
            self.assertEqual(wrap(Contents(body)), body)
            self.assertEqual(unwrap(body), Contents(body))

    def test_each_part_comes_back(self):
        ten = {f"n{number}": Attribute("Number", "1") for number in range(10)}
        for contents in (
            FULL,
            Contents(b"x", ten),
            Contents(b"x", dedup_id="id"),
            Contents(b"x", trace_header="é"),
            Contents(b"", dedup_id="id"),
            FULL._replace(body=wrap(FULL)),
        ):
            with self.subTest(contents):
                self.assertEqual(unwrap(wrap(contents)), contents)

    def test_bytes_that_wrap_would_not_write_are_an_ordinary_message(self):
        self.assertEqual(unwrap(envelope(attribute())).body, b"body")
        for name, data in {
            "only the mark": MARK,
            "a length beyond the end": MARK + b"\xff" * 12,
            "nothing to wrap": envelope(),
            "an id that is not UTF-8": envelope(dedup_id=b"\xff"),
            "a trace header that is not UTF-8": envelope(trace_header=b"\xff"),
            "an empty name": envelope(attribute(name=b"")),
            "a name that is not ASCII": envelope(attribute(name="é".encode())),
            "an empty value": envelope(attribute(value=b"")),
            "a value that is not UTF-8": envelope(attribute(value=b"\xed\xa0\x80")),
            "an unknown type": envelope(attribute(data_type=b"List")),
            "an unknown kind": envelope(attribute(kind=b"\3")),
            "binary as text": envelope(attribute(data_type=b"Binary")),
            "text as binary": envelope(attribute(kind=b"\2")),
            "a repeated name": envelope(attribute() * 2),
            "unsorted names": envelope(attribute(b"b") + attribute(b"a")),
            "a byte after the attributes": envelope(attribute() + b"\0"),
            "11 attributes": envelope(b"".join(attribute(b"%02d" % n) for n in range(11))),
        }.items():
            with self.subTest(name):
                self.assertEqual(unwrap(data), Contents(data))

    def test_a_truncated_envelope_is_an_ordinary_message(self):
        data = wrap(FULL)
        for length in range(len(data) - len(FULL.body)):
            self.assertEqual(unwrap(data[:length]), Contents(data[:length]))

    def test_unwrapping_damaged_bytes_loses_nothing(self):
        chance = random.Random(1)
        for _ in range(2_000):
            data = bytearray(wrap(FULL))
            for _ in range(chance.randint(1, 3)):
                data[chance.randrange(len(data))] = chance.choice(b"\0\1\2\4ab\x80\xff")
            self.assertEqual(wrap(unwrap(bytes(data))), data)
