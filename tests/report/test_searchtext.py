"""The rule by which a search matches, and its sieves, which must not lose a match."""

import json
import random
import unittest

from raftnet.input.searchtext import SearchText, passes
from raftnet.report.storedcalls import call_text
from raftnet.report.words import shown
from raftnet.wire.envelope import Contents, wrap
from tests.report.celerymessages import celery_message

WORDS = (
    *("Müller", "Москва", "ΟΔΟΣ", "οδός", "Straße", "北京", "\U0001f600", "İzmir", "ışık", "4711"),
    *(
        '"',
        "'",
        "\\",
        "C:\\new",
        "a/b",
        "<b>",
        "&",
        "+",
        "=",
        "\n",
        "\x1b",
        "\u202e",
        ",",
        "(",
        ":",
    ),
)


def is_found(text, body):
    search = SearchText(text)
    if not search.is_in_body(body, lambda: call_text(body)):
        return False
    return all(passes(sieve, body.lower()) for sieve in search.sieves)


def bodies_with(text):
    """Return the text as several producers store it."""
    ascii_json = json.dumps(text)
    like_php_and_go = ascii_json.replace("/", "\\/").replace("<", "\\u003C").replace("=", "\\u003d")
    texts = [text, ascii_json, like_php_and_go, json.dumps(text, ensure_ascii=False)]
    return [each.encode() for each in texts]


class RuleTest(unittest.TestCase):
    def test_a_text_is_found_in_any_case_and_encoding(self):
        for word in WORDS:
            for stored in (word, f"to {word}."):
                for body in bodies_with(stored):
                    self.assertTrue(is_found(word, body), (word, body))
        for words in (("müller", "MÜLLER"), ("москва", "Москва", "МОСКВА"), ("ΟΔΟΣ", "οδος")):
            for text in words:
                for body in (body for word in words for body in bodies_with(word)):
                    self.assertTrue(is_found(text, body), (text, body))
        self.assertTrue(is_found("ΟΔΟΣ", "οδοστρωτήρας".encode()))

    def test_other_texts_are_not_found(self):
        for text, other in (
            ("Müller", "Muller"),
            ("Müller", "Möller"),
            ("a.c", "abc"),
            ('a"b', "a b"),
            ("a/b", "b/a"),
            ("ı", "I"),
            ("a, b", "a,b"),
        ):
            for body in bodies_with(other):
                self.assertFalse(is_found(text, body), (text, body))

    def test_each_part_of_a_shown_text_is_found(self):
        chance = random.Random(1)
        for _ in range(30):
            first, second = (" ".join(chance.sample(WORDS, 2)) for _ in range(2))
            call = {"task": "ship", "args": [first, {"a": [1, 2]}], "kwargs": {"to": second}}
            celery = celery_message(
                argsrepr=repr((first, b"\xff")), kwargsrepr=repr({"to": second})
            )
            compact = json.dumps(call, separators=(",", ":")).encode()
            for body in (celery, compact, wrap(Contents(compact, dedup_id="x"))):
                parts = call_text(body).split(" ")
                start = chance.randrange(len(parts))
                for text in (" ".join(parts), " ".join(parts[start : start + 2])):
                    self.assertTrue(is_found(text, body), (text, body))
            binary = first.encode() + b"\xff\0" + second.encode()
            self.assertTrue(is_found(shown(binary, 999), binary), binary)
            self.assertTrue(is_found(compact.decode(), compact), compact)

    def test_backslashes_do_not_make_a_search_slow(self):
        self.assertFalse(is_found('\\"' * 100 + "x", b'\\\\"' * 1_000 + b"\\" * 10_000))
