"""`configure` and `describe` say so if a queue drops expired messages in spite of its settings."""

import shlex
from unittest import mock

from raftnet.client import Client, Queue
from raftnet.errors import NoAnswerError
from tests.cli.commandlines import CommandLineCase

DROPPED = "dropped until you set --dead-letter post.dead"


class ExpiryHintTest(CommandLineCase):
    def configure(self, *options, queue="post"):
        """Return what the command says on stderr."""
        status, _, err = self.run_words(
            "configure", f"--queue={queue}", "-s", self.leader.address, *options
        )
        self.assertEqual(status, 0, err)
        return err

    def test_a_change_warns_only_if_expired_messages_lack_their_queue(self):
        for options, warns in (
            (["--expired", "dead-letter"], True),
            (["--max-messages", "5"], False),
            (["--dead-letter", "late"], False),
            (["--expired", "dead-letter"], False),
            (["--dead-letter", ""], True),
            (["--expired", "drop"], False),
            (["--dead-letter", ""], False),
            (["--expired", "dead-letter", "--json"], True),
            (["--expired", "dead-letter", "--dead-letter", "late"], False),
        ):
            with self.subTest(options):
                self.assertEqual(DROPPED in self.configure(*options), warns)

    def test_the_advised_option_keeps_expired_messages(self):
        client = self.enterContext(Client([self.leader.address]))
        for name in ("post", "-my $post"):
            warning = self.configure("--expired", "dead-letter", queue=name)
            client.queue(name).enqueue("dropped", ttl_s=0.001)
            self.assertIsNone(client.queue(f"{name}.dead").dequeue(wait_s=0.01))
            advice = warning.partition("until you set ")[2].partition(": they")[0]
            self.assertEqual(self.configure(*shlex.split(advice), queue=name), "")
            client.queue(name).enqueue("kept", ttl_s=0.001)
            self.assertEqual(client.queue(f"{name}.dead").dequeue(wait_s=30).text, "kept")

    def test_the_settings_say_it_on_a_terminal(self):
        for command in ("configure", "describe"):
            words = (command, "-q", "post")
            self.configure("--dead-letter", "")
            self.assertRegex(
                self.run_on_terminal(*words)[1], rf"\nexpired\s+dead-letter \(but {DROPPED}\)\n"
            )
            self.assertIn("\nexpired\tdead-letter\n", self.run_words(*words)[1])
            self.configure("--dead-letter", "post.dead")
            self.assertRegex(self.run_on_terminal(*words)[1], r"\nexpired\s+dead-letter\n")

    def test_a_change_succeeds_even_if_the_settings_cannot_be_read(self):
        silence = NoAnswerError("no reply", known=True)
        with mock.patch.object(Queue, "describe", side_effect=silence):
            self.assertEqual(self.configure("--expired", "dead-letter"), "")
