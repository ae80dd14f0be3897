"""Numbers in a transaction's JSON: payloads keep their text, and options are converted."""

import unittest

from raftnet.client.calls.transactions import encode_list
from raftnet.client.transactions import json_object, split_document
from raftnet.errors import MalformedError
from raftnet.input.jsontext import read_json

NUMBERS = (
    "1e23",
    "6.02E+23",
    "1.0",
    "-0.0",
    "-0",
    "0.123456789012345678",
    "1.10",
    "1e999",
    "12345678901234567.5",
    "123456789012345678901234567890",
)


def command(text):
    """Encode a transaction as /execute and the command line do."""
    return encode_list(*split_document(read_json(text.encode(), json_object)))[0]


class NumbersTest(unittest.TestCase):
    """Compared with the command for the same payload as a text."""

    def test_a_payload_keeps_its_numbers(self):
        for number in NUMBERS:
            nested = f'{{"ö": [{number}, 7, null, true, "\\""], "count": {{"json": {number}}}}}'
            with self.subTest(number):
                self.assertEqual(
                    command(
                        f'[{{"put": "k", "json": {number}}}, {{"put": "k", "json": {nested}}}, '
                        f'{{"enqueue": "q", "json": [{number}, {nested}]}}]'
                    ),
                    encode_list(
                        [
                            {"put": "k", "value": number},
                            {"put": "k", "value": nested},
                            {"enqueue": "q", "messages": [number, nested]},
                        ]
                    )[0],
                )

    def test_a_result_keeps_its_numbers(self):
        for number in NUMBERS:
            self.assertEqual(
                command(f'[{{"ack": "1:1", "result": {number}}}]'),
                encode_list([{"ack": "1:1", "result": number.encode()}])[0],
            )

    def test_options_may_be_written_as_fractions(self):
        self.assertEqual(
            command(
                '{"when": [{"kv": "k", "version": 2.0}], "do": [{"dequeue": "q", "count": 1e1},'
                '{"enqueue": "q", "json": [3.0], "priority": 3.0, "delay": 0.5}]}'
            ),
            encode_list(
                [
                    {"dequeue": "q", "count": 10},
                    {"enqueue": "q", "messages": ["3.0"], "priority": 3, "delay": 0.5},
                ],
                [{"kv": "k", "version": 2}],
            )[0],
        )

    def test_payloads_that_cannot_be_written_are_refused(self):
        for payload in ("[1.5, NaN]", "Infinity", "[" * 100_000 + "1.5" + "]" * 100_000):
            with self.assertRaises(MalformedError):
                command(f'[{{"put": "k", "json": {payload}}}]')


if __name__ == "__main__":
    unittest.main()
