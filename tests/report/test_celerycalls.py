"""The text of the call in a Celery message."""

import unittest

from raftnet.report.celerycalls import CeleryCall, celery_call, celery_object
from tests.report.celerymessages import ABSENT, CALL, TASK_ID, celery_message


class CeleryCallTest(unittest.TestCase):
    def assert_arguments(self, argsrepr, kwargsrepr, expected):
        call = celery_call(celery_message(argsrepr=argsrepr, kwargsrepr=kwargsrepr))
        self.assertEqual(call.text, f"shop.add({expected})")

    def test_a_message_has_a_task_an_id_and_a_call(self):
        self.assertEqual(celery_call(celery_message()), CeleryCall("shop.add", TASK_ID, CALL))

    def test_positional_arguments_lose_their_brackets(self):
        self.assert_arguments("()", "{}", "")
        self.assert_arguments("[]", "{}", "")
        self.assert_arguments("(1,)", "{}", "1")
        self.assert_arguments("((1,),)", "{}", "(1,)")
        self.assert_arguments("[[1], 'é😀']", "{}", "[1], 'é😀'")
        self.assert_arguments("('xx...', ...)", "{'a': 1, ...}", "'xx...', ..., a=1, ...")

    def test_only_the_outermost_keys_become_keywords(self):
        self.assert_arguments(
            "()", "{'a': {'b': 1, 'c': [2]}, 'größe': f(3)}", "a={'b': 1, 'c': [2]}, größe=f(3)"
        )
        self.assert_arguments("()", r"{'a': 'x\', \'b\': (', 'c': 1}", r"a='x\', \'b\': (', c=1")
        self.assert_arguments("()", """{'a': "x, 'b': (", 'c': 1}""", """a="x, 'b': (", c=1""")
        self.assert_arguments("()", "{'a-b': 1, 'c': 2}", "'a-b': 1, c=2")

    def test_a_producers_own_texts_are_kept(self):
        self.assert_arguments("<hidden>", "***", "<hidden>, ***")
        self.assert_arguments("(card) hidden", "'a': hidden", "(card) hidden, 'a': hidden")
        self.assert_arguments("(", "{", "(, {")

    def test_unknown_arguments_are_marked(self):
        for value in (ABSENT, None, "", 7, -1.5e30, True):
            with self.subTest(value):
                self.assert_arguments(value, "{'a': 1}", "…, a=1")
                self.assert_arguments("(1,)", value, "1, …")
                self.assert_arguments(value, value, "…")
                self.assertEqual(
                    celery_call(celery_message(id=value)), CeleryCall("shop.add", "", CALL)
                )

    def test_nothing_is_read_from_a_nested_value(self):
        self.assert_arguments({"kwargsrepr": "inner"}, "{}", "…")
        deep = b'{"headers":{"task":"a","argsrepr":' + b"[" * 500_000
        self.assertEqual(celery_call(deep).text, "a(…)")

    def test_other_messages_have_no_call(self):
        messages = [celery_message(task=value) for value in (ABSENT, None, "", 7, ["a"])]
        messages += [b"", b"\x80\x04N.", b'{"task":"own"}', b'{"headers":{"task":"\\q"}}']
        for message in messages:
            self.assertIsNone(celery_call(message), message)
            self.assertEqual(celery_object(message), {})

    def test_unprintable_characters_are_escaped(self):
        hostile = "<b>\x1b[2J\n\t\x9b\u202e\udcff\ud800"
        escaped = r"<b>\x1b[2J\n\t\x9b\u202e\udcff\ud800"
        message = celery_message(task=hostile, id=hostile, argsrepr=hostile, kwargsrepr=hostile)
        self.assertEqual(
            celery_call(message), CeleryCall(escaped, escaped, f"{escaped}({escaped}, {escaped})")
        )
        self.assertEqual(celery_call(b'{"headers":{"task":"\xff\n"').task, "\ufffd\\n")

    def test_a_message_may_be_cut_anywhere(self):
        message = celery_message(argsrepr="('é😀\"',)", kwargsrepr="{'a': 1}")
        calls = [celery_call(message[:length]) for length in range(len(message) + 1)]
        name_end = message.index(b',"id"')
        self.assertEqual(set(calls[:name_end]), {None})
        self.assertEqual({call.task_id for call in calls[name_end:]}, {"", TASK_ID})
        texts = list(dict.fromkeys(call.text for call in calls[name_end:]))
        self.assertEqual(
            texts[:5],
            [
                "shop.add(…)",
                "shop.add('…)",
                "shop.add('é…)",
                "shop.add('é😀…)",
                "shop.add('é😀\"…)",
            ],
        )
        self.assertEqual([text for text in texts if "…" not in text], ["shop.add('é😀\"', a=1)"])

    def test_the_longest_texts_of_celery_are_whole_and_longer_ones_are_cut(self):
        longest = "😀" * 1_024
        self.assert_arguments(longest, longest, f"{longest}, {longest}")
        for character in ("x", "'", "\\", "(", "\x00"):
            call = celery_call(celery_message(kwargsrepr="{" + character * 500_000))
            self.assertTrue(call.text.endswith("…)"), character)
            self.assertLess(len(call.text), 33_000)
