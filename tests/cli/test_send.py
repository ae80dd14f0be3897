"""The command `send`, with real workflows on the state machine of `app.testing()`."""

import contextlib
from unittest import mock

from raftnet.cli import run
from raftnet.client.blocking.job import Job
from raftnet.errors import NoAnswerError
from raftnet.tasks import App, receive
from tests.cli.commandlines import CommandLineCase

app = App("default")


@app.task
def order(event: str = "paid") -> str:
    return repr(receive(event))


class SendTest(CommandLineCase):
    def setUp(self):
        super().setUp()
        self.testing = self.enterContext(app.testing())
        opened = contextlib.nullcontext(self.testing.client)
        self.enterContext(mock.patch.object(run, "open_client", return_value=opened))
        self.job = self.waiting_job()

    def waiting_job(self, *event):
        job = order.enqueue(*event)
        self.testing.run()
        return job

    def send(self, *words, **options):
        return self.run_words("send", str(self.job.id), *words, **options)

    def assert_says(self, done, status, text):
        self.assertEqual(done[:2], (status, ""))
        self.assertIn(text, done[2])
        self.assertTrue(done[2].removesuffix("\n").isprintable(), done[2])

    def test_the_workflow_gets_the_value(self):
        for words, value in (
            ([], None),
            (['"yes"'], "yes"),
            (["-5"], -5),
            (["-"], {"ü": [1]}),
            (["9007199254740993"], 9007199254740993),
        ):
            with self.subTest(words):
                self.job = self.waiting_job()
                done = self.send("paid", *words, given='{"ü": [1]}\n'.encode())
                self.assertEqual(done, (0, "", ""))
                self.testing.run()
                self.assertEqual(self.job.result(), repr(value))

    def test_a_refused_event_has_its_reason(self):
        self.assertEqual(self.send("paid", "--json"), (0, '{"changed": true}\n', ""))
        self.assert_says(self.send("paid"), 1, "already has the event 'paid'")
        self.assertEqual(self.send("paid", "--json")[:2], (1, '{"changed": false}\n'))
        self.testing.run()
        self.assert_says(self.send("paid"), 1, "is not in queue 'default'")

    def test_bad_input_sends_nothing(self):
        for value in "yes", "", "{'a': 1}", "\x1b":
            self.assert_says(self.send("paid", value), 2, """write it as in '"yes"'""")
        self.assert_says(self.send("paid", "NaN"), 2, "JSON")
        for event in "", "x" * 300:
            self.assert_says(self.send(event), 2, "an event's name must be text of 1 to ")
        self.assertIn("single quotes around the value", self.send("paid", '{"a":', "1}")[2])
        self.assertEqual(self.send("paid"), (0, "", ""))

    def test_an_event_beyond_100_levels_is_refused(self):
        for text in "[" * 101 + "]" * 101, "[" * 1_000_000:
            self.assertEqual(
                self.send("paid", "-", given=text.encode()),
                (2, "", "mqclient: the event is nested more than 100 levels deep: flatten it\n"),
            )
        deepest = "[" * 100 + "1" + "]" * 100
        self.assertEqual(self.send("paid", deepest), (0, "", ""))
        self.testing.run()
        self.assertEqual(self.job.result(), deepest)

    def test_a_mistyped_name_gets_a_note(self):
        self.job = self.waiting_job("paid\x1b\u202e")
        self.assert_says(self.send("payed"), 0, r'waits for the event "paid\x1b\u202e"')
        self.job = order.enqueue()
        self.assert_says(self.send("paid"), 0, "does not wait for an event now")

    def test_a_timeout_advises_no_resume_token(self):
        with mock.patch.object(Job, "send", side_effect=NoAnswerError("no answer", False, "a:1")):
            status, _, errors = self.send("paid")
        self.assertEqual(status, 4)
        self.assertIn("safe to repeat", errors)
        self.assertNotIn("--resume", errors)

    def test_a_message_is_pointed_to_enqueue(self):
        for line in "send hello", "send -q jobs hello world", "send 42", "send":
            with self.subTest(line):
                status, _, errors = self.run_words(*line.split())
                self.assertEqual(status, 2)
                self.assertIn("use enqueue", errors)

    def test_promote_names_the_command(self):
        errors = self.run_words("promote", str(self.job.id))[2]
        self.assertIn(f"`send -q default {self.job.id} EVENT VALUE`", errors)
