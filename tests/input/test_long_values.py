"""Very long input gets the right result, or an error of one short line.

The lengths are such that a quadratic parser would need minutes or hours. long_parsers.py measures
the times.
"""

import argparse
import contextlib
import io
import json
import os
import random
import shlex
import tempfile
import unittest
from unittest import mock

from raftnet.cli import arguments, parsers
from raftnet.cli.editing import notation, typos
from raftnet.client.calls.transactions import encode_list
from raftnet.client.transactions import json_object
from raftnet.errors import MalformedError, RefusedError
from raftnet.input.addresses import read_addresses
from raftnet.input.quantities import read_size, read_time, read_whole
from raftnet.server.configfile import read_object, read_settings
from raftnet.web.http.messages import Request
from raftnet.web.sqs.signature import scope_of
from raftnet.zatt import settings

LONG = "x\n" * 2_000


class TestErrors(unittest.TestCase):
    def refusal(self, function, *given, kind=MalformedError) -> str:
        with self.assertRaises(kind) as caught:
            function(*given)
        text = str(caught.exception)
        self.assertLess(len(text), 500, text[:100])
        self.assertTrue(text.isprintable(), text)
        return text

    def test_a_quantity_has_at_most_255_characters(self):
        self.assertEqual(read_time(f"  {'0' * 253}5m  "), 300)
        for read in (read_time, read_size, read_whole):
            for text in ("1" * 256, "1" * 400 + ".5k"):
                self.assertRegex(self.refusal(read, text), r"^'1{79}\.\.\. .* at most 255 char")

    def test_addresses_and_arguments(self):
        for text in ("a" * 4_000, "a/" * 2_000, "https://" + "a" * 4_000):
            self.assertIn(text[:16], self.refusal(read_addresses, text))
        for read in (arguments.duration, arguments.positive, arguments.node_address):
            self.refusal(read, LONG, kind=argparse.ArgumentTypeError)

    def test_a_token_is_hidden_before_the_text_is_cut(self):
        for before in range(90):
            text = self.refusal(read_addresses, f"{'a' * before}/shop.00{'1' * 14}{'f' * 32}/" * 9)
            self.assertNotIn("ff", text)

    def test_every_field_of_a_transaction(self):
        nested: list = []
        for _ in range(5_000):
            nested = [nested]
        for value in ([LONG], {LONG: 1}, nested, -(10**5_000)):
            for operation in (
                value,
                {"get": value},
                {"size": value},
                {"ack": value},
                {"get": "k", LONG: 1},
                {"peek": "q", "count": value},
                {"purge": "q", "leased": value},
                {"enqueue": "q", "messages": ["m"], "priority": value},
                {"put": "k", "value": "v", "ttl": value},
                {"reject": "1:1", "reason": value},
                {"cancel": "q", "ids": [value]},
                {"configure": "q", "settings": value},
                *(
                    {"configure": "q", "settings": {name: value}}
                    for name in ("ttl_ms", "overflow", "max-bytes", "rate", LONG)
                ),
                json_object([(LONG, 1), (LONG, 2)]),
            ):
                self.assertIn("operation 1: ", self.refusal(encode_list, [operation]))
            for condition in ({"kv": "k", "version": value}, {"leased": "1:1", LONG: 1}):
                self.refusal(encode_list, [{"get": "k"}], [condition])

    def test_items_are_counted_before_they_are_encoded(self):
        """None is no valid item, so encoding one would raise another error."""
        for limit, operations, when in (
            ("execute_operations_max", [None] * 1_001, None),
            ("conditions_max", [None], [None] * 1_001),
            ("request_bytes_max", [{"enqueue": "q", "messages": [None] * 600}] * 1_000, None),
            ("request_bytes_max", [{"enqueue": "q", "json": [...] * 700_000}], None),
            ("request_bytes_max", [{"ack": [None] * 10_000}] * 14, None),
        ):
            with self.assertRaises(RefusedError) as caught:
                encode_list(operations, when)
            self.assertEqual(caught.exception.limit, limit)

    def test_the_largest_transactions_are_still_encoded(self):
        encode_list([{"get": "k"}] * 1_000, [{"kv": "k", "absent": True}] * 1_000)
        encode_list([{"enqueue": "q", "messages": [b""] * 524_000}])
        encode_list([{"put": "k", "json": [0] * 349_000}] * 2)

    def test_configuration_files(self):
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "conf")
        for text in (
            json.dumps({LONG: 1}),
            json.dumps({"secret": [[LONG]]}),
            json.dumps({"cluster": [[LONG]]}),
            '"' + '\\"' * 200_000,
        ):
            with open(path, "w", encoding="utf-8") as file:
                file.write(text)
            self.refusal(read_settings, path, {}, ())
        self.assertIn(
            "invalid JSON",
            self.refusal(settings.read, settings.parser().parse_args(["-c", path]), [], {}),
        )

    def test_the_command_line(self):
        for words, expected in (
            (["size", "a" * 9_000], "unrecognized"),
            (["a" * 9_000], "is not a command"),
            (["enqueue", "--" + "a" * 9_000], "put it after --"),
            (["size", *["-qa"] * 5_001], "pass at most 5000"),
        ):
            with contextlib.redirect_stderr(io.StringIO()) as said, self.assertRaises(SystemExit):
                parsers.build_parser(words).parse_args(words)
            self.assertIn(expected, said.getvalue())
            self.assertLess(len(said.getvalue()), 2_000)
        words = ["enqueue", "--", *["-qa"] * 5_001]
        self.assertEqual(len(parsers.build_parser(words).parse_args(words).message), 5_001)


class TestResults(unittest.TestCase):
    def test_the_first_repeated_name(self):
        pairs = [(name, 1) for name in (*map(str, range(200_000)), "a", "b", "b", "a")]
        self.assertEqual(json_object(pairs).twice, "a")
        with self.assertRaisesRegex(MalformedError, '^"a" appears twice'):
            read_object(pairs)

    def test_the_scope_of_a_signature(self):
        header = "Credential=" * 100_000 + " Credential=k/20260101/eu/sns/aws4_request"
        self.assertEqual(
            scope_of(Request("POST", "/", "", {"authorization": header})), ("eu", "sns")
        )

    def test_long_lines_at_the_prompt(self):
        text = "a" * 4_000_000
        self.assertTrue(notation.split_line(f"enqueue '{text}'") == [["enqueue", text]])
        for rest in ('"' + '\\"' * 200_000, "'" + "\\'" * 200_000, "“" * 400_000 + "?"):
            with self.assertRaisesRegex(ValueError, "^expected calls"):
                notation.split_line(f"queue({rest})")

    def test_the_prompt_splits_words_like_shlex(self):
        chosen = random.Random(1)
        for _ in range(5_000):
            line = "".join(chosen.choices("ab  ''\"\"\\\\$#\t\n\u00a0", k=chosen.randrange(12)))
            try:
                expected = [shlex.split(line)]
            except ValueError:
                self.assertRaises(ValueError, notation.split_line, line)
            else:
                self.assertEqual(notation.split_line(line), expected, line)

    def test_many_texts_with_an_open_quote(self):
        say = mock.Mock()
        typos.check(argparse.Namespace(message=["“a"] * 200_000), say)
        say.assert_not_called()
