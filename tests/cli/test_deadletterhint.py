"""The hint that a queue's messages are in its dead-letter queue."""

import unittest
from unittest import mock

from raftnet.client.queue import Queue
from raftnet.errors import NoAnswerError
from tests.cli.commandlines import CommandLineCase

HINT = (
    "mqclient: the dead-letter queue of jobs holds 1 message: show with "
    "`inspect -q jobs.dead`, retry with `redrive -q jobs.dead`\n"
)


class DeadLetterHint(CommandLineCase):
    def fail_one(self, *settings: str) -> None:
        self.run_words("configure", "-q", "jobs", "--delivery-limit", "1", *settings)
        self.run_words("enqueue", "-q", "jobs", "x")
        receipt = self.run_words("dequeue", "-q", "jobs", "--lease", "1h")[1].split()[0]
        self.assertIn("dead-lettered", self.run_words("nack", receipt)[1])

    def test_only_stderr_changes(self):
        commands = ("redrive", "inspect", "peek", "leases", "purge")
        before = [self.run_words(command, "-q", "jobs") for command in commands]
        self.fail_one()
        for command, (status, out, err) in zip(commands, before, strict=True):
            with self.subTest(command):
                self.assertEqual(err, "")
                self.assertEqual(self.run_words(command, "-q", "jobs"), (status, out, HINT))
        self.assertEqual(self.run_words("describe", "-q", "jobs")[2], HINT)
        self.assertEqual(self.run_in_process("inspect -q jobs"), ("", HINT))
        self.assertEqual(self.run_words("inspect", "-q", "jobs.dead")[2], "")
        self.assertEqual(self.run_words("redrive", "-q", "jobs.dead"), (0, "1\n", ""))
        self.assertEqual(self.run_words("inspect", "-q", "jobs")[2], "")

    def test_commands_that_scripts_poll_give_it_on_a_terminal_only(self):
        self.fail_one()
        for words in (["size"], ["dequeue"], ["inspect", "--json"]):
            with self.subTest(words):
                self.assertEqual(self.run_words(*words, "-q", "jobs")[2], "")
                self.assertIn(HINT, self.run_on_terminal(*words, "-q", "jobs")[1])

    def test_a_queue_that_also_has_ready_messages(self):
        self.fail_one()
        self.run_words("enqueue", "-q", "jobs", "y")
        self.assertEqual(self.run_words("inspect", "-q", "jobs")[2], HINT)
        self.assertEqual(self.run_words("peek", "-q", "jobs"), (0, "y\n", ""))

    def test_a_configured_name_can_be_pasted(self):
        self.fail_one("--dead-letter=-my $failed")
        self.assertIn("`redrive --queue='-my $failed'`", self.run_words("redrive", "-q", "jobs")[2])

    def test_a_failed_lookup_changes_nothing(self):
        self.fail_one()
        with mock.patch.object(Queue, "describe", side_effect=NoAnswerError("no leader", True)):
            self.assertEqual(self.run_words("redrive", "-q", "jobs"), (3, "0\n", ""))


if __name__ == "__main__":
    unittest.main()
