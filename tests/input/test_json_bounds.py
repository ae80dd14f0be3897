"""The limits on JSON from outside, and the readers of stored JSON that rely on them."""

import json
import random
import unittest
from unittest import mock

from raftnet.client.values.payloads import read_json as read_payload
from raftnet.client.values.results import read_result
from raftnet.client.values.storedsteps import Head
from raftnet.errors import MalformedError
from raftnet.input import jsonbounds
from raftnet.input.jsonbounds import LEVELS_MAX, JsonLimitError, TooManyValuesError, parse_json
from raftnet.input.jsontext import read_json, write_json
from raftnet.report.storedcalls import stored_call
from raftnet.tasks import Reject
from raftnet.tasks.calls import checked_body
from raftnet.zatt.stored import read_value

CHARACTERS = '[]{},:"\\\\\\ n\né\u5b5b\u225b😀\ud800'  # in UTF-16, two of these have the byte of [
ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32-le")


def nested(levels: int, inner: str = "") -> bytes:
    return ("[" * levels + inner + "]" * levels).encode()


def random_value(chance: random.Random, levels: int) -> object:
    def text() -> str:
        return "".join(chance.choices(CHARACTERS, k=chance.randrange(6)))

    if not levels or chance.random() < 0.2:
        return chance.choice([text(), text(), 1, 2.5, None])
    items = [random_value(chance, levels - 1) for _ in range(chance.randrange(4))]
    return chance.choice([items, {text(): item for item in items}])


def measured(value: object) -> tuple[int, int]:
    """Return the levels of a value, and the number of values and names inside it."""
    if isinstance(value, dict):
        value = [*value, *value.values()]
    if not isinstance(value, list):
        return 0, 0
    inner = [measured(item) for item in value]
    levels = max((levels for levels, _ in inner), default=0)
    return levels + 1, max(len(value), 1) + sum(count for _, count in inner)


class Limits(unittest.TestCase):
    def test_limits_are_exact_with_any_strings_encoding_and_blocks(self):
        chance = random.Random(1)
        for _ in range(400):
            value = [[random_value(chance, 5)], 1, 2]
            levels, count = measured(value)
            text = json.dumps(value, ensure_ascii=chance.random() < 0.5)
            data = text.encode(chance.choice(ENCODINGS), "surrogatepass")
            block_bytes = chance.choice([1, 2, 7, 1_000])
            with self.subTest(text), mock.patch.object(jsonbounds, "_BLOCK_BYTES", block_bytes):
                self.assertEqual(parse_json(data, levels_max=levels, values_max=count), value)
                with self.assertRaisesRegex(JsonLimitError, f"more than {levels - 1} levels"):
                    parse_json(data, levels_max=levels - 1)
                with self.assertRaisesRegex(TooManyValuesError, f"more than {count - 1} values"):
                    parse_json(data, levels_max=levels, values_max=count - 1)

    def test_a_text_beyond_a_limit_is_not_parsed(self):
        with mock.patch.object(jsonbounds, "_decoder") as decoder:
            for data in (b"[" * (LEVELS_MAX + 1), b'{"":' * 2_000, b"[" + b"0," * 5_000):
                with self.assertRaises(JsonLimitError):
                    parse_json(data, values_max=5_000)
        decoder.assert_not_called()

    def test_a_document_of_the_greatest_depth_is_read_and_written(self):
        payload = nested(LEVELS_MAX - 1, "1.50")
        document = read_json(b'{"json": %b, "option": %b}' % (payload, payload))
        self.assertEqual(write_json(document["json"]).encode(), payload)
        self.assertEqual(write_json(document["option"]).encode(), nested(LEVELS_MAX - 1, "1.5"))

    def test_a_payload_with_fractions_is_written_like_any_other(self):
        chance = random.Random(2)
        for _ in range(200):
            text = write_json({"json": [0.5, random_value(chance, 4)]})
            self.assertEqual(write_json(read_json(text.encode("utf-8", "surrogatepass"))), text)


class StoredValues(unittest.TestCase):
    def test_a_program_gets_a_value_of_any_depth_that_python_can_parse(self):
        data = nested(2 * LEVELS_MAX)
        steps = Head(b'{"step a": %b}' % data).entries([])
        for value in read_payload(data, "it"), read_result(data), read_value(data), steps["step a"]:
            self.assertEqual(json.dumps(value).encode(), data)
        with self.assertRaisesRegex(MalformedError, "message 1 is nested more deeply than Python"):
            read_payload(nested(500_000), "message 1")

    def test_a_deep_call_is_refused_by_a_worker_and_listed_as_text(self):
        data = b'{"task": "t", "args": %b}' % nested(30_000)
        with self.assertRaisesRegex(Reject, "more than 1,000 levels"):
            checked_body(data)
        self.assertEqual(stored_call(data).task, "t")
        self.assertStartsWith(stored_call(data).arguments, '"args": [[[')
