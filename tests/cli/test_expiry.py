"""The setting `expired` does what `configure` and `describe` show."""

from raftnet.client import Client
from tests.cli.commandlines import CommandLineCase


class ExpiryTest(CommandLineCase):
    def configure(self, *options):
        """Return the command's status, and what it says on stderr."""
        status, _, err = self.run_words(
            "configure", "-q", "post", "-s", self.leader.address, *options
        )
        return status, err

    def test_dead_letter_needs_no_named_queue(self):
        client = self.enterContext(Client([self.leader.address]))
        self.assertIn("\nexpired\tauto\n", self.run_words("describe", "-q", "post")[1])
        self.assertEqual(self.configure("--expired", "dead-letter"), (0, ""))
        self.assertIn("\nexpired\tdead-letter\n", self.run_words("describe", "-q", "post")[1])
        client.queue("post").enqueue("kept", ttl_s=0.001)
        self.assertEqual(client.queue("post.dead").dequeue(wait_s=30).text, "kept")

    def test_a_cluster_that_is_not_upgraded_refuses_it(self):
        self.cluster.machine.state_version = 6
        status, err = self.configure("--expired", "dead-letter")
        self.assertEqual(status, 1)
        self.assertIn("upgrade raftnet on all nodes", err)
        self.assertEqual(self.configure("--expired", "auto"), (0, ""))
