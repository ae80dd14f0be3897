"""MessagePack: against recorded bytes, out and back, in pieces, and damaged."""

import math
import random
import struct
import unittest

from raftnet.errors import MalformedError
from raftnet.zatt.messagepack import DEPTH_MAX, Incoming, pack, unpack, unpack_from
from tests.thorough import runs
from tests.zatt import recorded

# fmt: off
EDGES = [0, 1, -1, 31, 32, -32, -33, 127, 128, -128, -129, 255, 256, 32767, 32768, -32768, -32769,
         65535, 65536, 2**31, -2**31, -2**31 - 1, 2**32 - 1, 2**32, 2**63, 2**64 - 1, -2**63]
# fmt: on
LENGTHS = [0, 1, 15, 16, 31, 32, 255, 256, 65535, 65536]


def any_value(chance: random.Random, depth: int = 4) -> object:
    kind = chance.randrange(8 if depth else 6)
    if kind == 0:
        return chance.choice((None, True, False))
    if kind == 1:
        return chance.choice(EDGES) if chance.random() < 0.5 else chance.getrandbits(63)
    if kind == 2:
        return chance.choice((0.5, -1e300, math.inf, chance.random()))
    if kind in (3, 4):
        return "".join(chance.choices("aé😀\0", k=chance.choice((0, 3, 31, 40, 300))))
    if kind == 5:
        return chance.randbytes(chance.choice((0, 1, 40, 300)))
    if kind == 6:
        return [any_value(chance, depth - 1) for _ in range(chance.choice((0, 2, 20)))]
    return {
        chance.choice((f"k{number}", number)): any_value(chance, depth - 1)
        for number in range(chance.choice((0, 2, 20)))
    }


class MessagePack(unittest.TestCase):
    def test_recorded_bytes(self):
        for exchange in recorded("wire.json")["exchanges"]:
            for data in map(bytes.fromhex, (exchange["request"], exchange["answer"])):
                self.assertEqual(pack(unpack(data)), data, exchange["what"])

    def test_out_and_back(self):
        chance = random.Random(24)
        values = [
            *EDGES,
            *("x" * size for size in LENGTHS),
            *(bytes(size) for size in LENGTHS),
            *([None] * size for size in LENGTHS),
            *({number: None for number in range(size)} for size in (0, 15, 16, 300)),
            *(any_value(chance) for _ in range(runs(60, 4_000, longest=20_000))),
        ]
        for value in values:
            data = pack(value)
            self.assertEqual(unpack(data), value)
            incoming, pieces = Incoming(), list(_pieces(data, chance))
            self.assertEqual(
                [incoming.add(piece) for piece in pieces], [False] * (len(pieces) - 1) + [True]
            )

    def test_the_shortest_form(self):
        for value, size in (
            (127, 1),
            (128, 2),
            (-32, 1),
            (-33, 2),
            (65535, 3),
            (2**32 - 1, 5),
            (2**64 - 1, 9),
            ("x" * 31, 32),
            ("x" * 32, 34),
            (b"", 2),
        ):
            self.assertEqual(len(pack(value)), size, value)

    def test_forms_that_others_write(self):
        self.assertEqual(unpack(b"\xca" + struct.pack(">f", 0.5)), 0.5)
        self.assertEqual(unpack(b"\xdd\0\0\0\1\xd3" + b"\xff" * 8), [-1])
        self.assertEqual(unpack(b"\xa2\xff\xfe"), b"\xff\xfe")  # a text that is none
        self.assertEqual(unpack_from(b"\1\2", 1), (2, 2))

    def test_what_cannot_be_carried(self):
        for value, error in (
            (2**64, OverflowError),
            (-(2**63) - 1, OverflowError),
            ({1}, TypeError),
            (object(), TypeError),
            ("\udc80", UnicodeEncodeError),
        ):
            with self.assertRaises(error):
                pack([value])
        deep: object = 1
        for _ in range(DEPTH_MAX + 1):
            deep = [deep]
        with self.assertRaisesRegex(MalformedError, "nested .* levels deep"):
            pack(deep)
        with self.assertRaisesRegex(MalformedError, "nested .* levels deep"):
            unpack(b"\x91" * 100_000 + b"\0")

    def test_damage(self):
        for data in (
            b"",
            b"\xc1",
            b"\x82\1",
            b"\xd9",
            b"\xd9\5abc",
            b"\xdd\xff\xff\xff\xff",
            b"\1\2",
            b"\xd4\1\2",
            b"\x81\x90\1",
            b"\xcb\0",
        ):
            with self.assertRaises(MalformedError):
                unpack(data)
        with self.assertRaises(MalformedError):
            Incoming().add(b"\x92\1\xc1")


def _pieces(data: bytes, chance: random.Random):
    at = 0
    while at < len(data):
        end = at + (chance.choice((1, 2, 5, 1_000)) if len(data) < 2_000 else 20_000)
        yield data[at:end]
        at = end


if __name__ == "__main__":
    unittest.main()
