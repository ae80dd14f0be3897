"""The task and the arguments in a message's preview."""

import json
import unittest

from raftnet.report.storedcalls import CALL_BYTES, stored_call
from tests.report.celerymessages import CALL, celery_message


def call_of(**fields):
    return stored_call(json.dumps(fields).encode()[:CALL_BYTES])


class StoredCallsTest(unittest.TestCase):
    def test_arguments_are_shown_without_the_other_fields(self):
        call = call_of(task="export", args=["mäy", 2], kwargs={"all": True}, headers={"a": "b"})
        self.assertEqual(call, ("export", '"mäy", 2, all=true'))
        self.assertEqual(call_of(task="export"), ("export", ""))
        self.assertEqual(call_of(args=[1], task="export"), ("export", "1"))

    def test_a_long_call_shows_the_start_of_its_arguments(self):
        call = call_of(task="export", args=["may", "x" * CALL_BYTES])
        self.assertEqual(call.task, "export")
        self.assertRegex(call.arguments, r'\A"args": \["may", "x{100,200}\.\.\.\Z')

    def test_control_characters_are_escaped(self):
        call = call_of(task="export", args=["\u202e\x9b\udcff"], kwargs={"\x1b\n": 1})
        self.assertEqual(call.arguments, r'"\u202e\x9b\udcff", \x1b\n=1')

    def test_another_message_shows_its_body(self):
        for body in "may", "[1]", '{"task": 1}', '{"args": 1}', "[" * 200:
            self.assertEqual(stored_call(body.encode()), ("", body))
        self.assertEqual(call_of(task="export", kwargs=[1]).arguments, '"kwargs": [1]}')

    def test_a_celery_message(self):
        call = stored_call(celery_message())
        self.assertEqual(f"{call.task}({call.arguments})", CALL)
