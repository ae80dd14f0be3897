"""Commands whose newest form tells or does more, also while some node does not know it."""

import json
import unittest
from unittest import mock

from raftnet.client import Client, MalformedError, NoAnswerError
from raftnet.client.calls import queues
from raftnet.client.values import receipts
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.operations import Operation
from tests.cli import test_commandline
from tests.client.clustertime import ClusterTime
from tests.support import fakenode


class NewestFormsCase(unittest.TestCase):
    """A cluster, and what it was asked."""

    setUp = test_commandline.CommandLineTest.setUp
    run_words = test_commandline.CommandLineTest.run_words

    def client(self, **how: object) -> Client:
        return self.enterContext(Client([self.leader.address], **how))

    def asked(self) -> list[Operation]:
        """The first command of each request so far; they are forgotten."""
        bodies, self.cluster.bodies[:] = list(self.cluster.bodies), []
        return [
            Operation(commands.split_commands(body, requests.REQUEST_HEAD_BYTES)[0][0])
            for body in bodies
        ]


class SentTest(NewestFormsCase):
    """When a message was sent."""

    def test_a_lease_tells_it(self) -> None:
        queue, now = self.client().queue("q"), ClusterTime(self.cluster)
        now.let_pass(1)
        queue.enqueue_batch(["a", "b"])
        now.let_pass(8)
        with mock.patch.object(receipts, "time", mock.Mock(time=lambda: 1_000.0)):
            (message,) = queue.lease(60)
            ((listed,),) = self.client().execute([{"lease": "q", "seconds": 5}])
        self.assertEqual((message.sent, listed.sent), (992.0, 992.0))

    def test_inspect_tells_it(self) -> None:
        self.cluster._now_ms = lambda: 1_000
        self.run_words("enqueue", "a")
        self.cluster._now_ms = lambda: 9_000
        self.assertEqual(
            self.run_words("inspect", "--sent")[1], "1\tpriority 0\tdeliveries 0\tsent 8 s ago\ta\n"
        )
        (found,) = json.loads(self.run_words("--json", "inspect")[1])
        self.assertEqual(found["sent_ms_ago"], 8_000)

    def test_a_stored_reply_in_the_plain_form_can_be_resumed(self) -> None:
        self.run_words("enqueue", "a")
        with mock.patch.object(queuecommands, "newest_form", lambda command: command):
            client = self.client(timeout_s=0.2)
            self.leader.script.append(fakenode.SILENT_AFTER)
            with self.assertRaises(NoAnswerError):
                client.queue().lease(60)
        token = client.resume_token
        self.assertEqual(
            self.run_words("dequeue", "--lease", "60", "--resume", token)[:2], (0, "1:1\ta\n")
        )


class WholeQueueTest(NewestFormsCase):
    """Purges and redrives."""

    def test_purge_with_leased_ones(self) -> None:
        self.run_words("enqueue", "-q", "q", "a", "b", "c")
        self.run_words("dequeue", "-q", "q", "--lease", "60", "-n", "2")
        self.assertEqual(self.run_words("purge", "-q", "q"), (0, "1\n", ""))
        self.assertEqual(self.run_words("purge", "-q", "q", "--leased"), (0, "2\n", ""))
        self.assertEqual(self.run_words("ack", "1:1")[:2], (1, "1:1 stale\n"))
        self.run_words("enqueue", "-q", "q", "a")
        client = self.client()
        client.queue("q").lease(60)
        (purged,) = client.execute([{"purge": "q", "leased": True}])
        self.assertEqual((purged, purged.left), (1, 0))
        with self.assertRaisesRegex(MalformedError, "true or false"):
            client.execute([{"purge": "q", "leased": 1}])

    def dead_letters(self, client: Client, count: int) -> None:
        """So many of the queue `q` are in `q.dead`, with the ids from 1 on."""
        queue = client.queue("q")
        queue.configure(delivery_limit=1)
        queue.enqueue_batch(["x"] * count)
        client.nack([message.receipt for message in queue.lease(60, count)], 0)

    def test_redrive_of_chosen_messages(self) -> None:
        client = self.client()
        self.dead_letters(client, 5)
        self.assertEqual(
            self.run_words("redrive", "-q", "q.dead", "--id", "4", "2"), (0, "2\n", "")
        )
        self.assertEqual([message.id for message in client.queue("q").peek(9)], [2, 4])
        status, out, err = self.run_words("redrive", "-q", "q.dead", "--id", "4", "5")
        self.assertEqual((status, out), (0, "1\n"))
        self.assertIn(
            "1 of 2 messages were not moved: they are not among this queue's ready messages", err
        )
        with mock.patch.object(queues, "_LIMITS", mock.Mock(redrive_count_max=1)):
            moved = client.queue("q.dead").redrive("other", ids=[1, 3])
        self.assertEqual((moved, moved.left), (2, 0))
        for wrong in ([0], ["1"], [True], "12"):
            with self.subTest(wrong), self.assertRaises(MalformedError):
                client.queue("q.dead").redrive(ids=wrong)
        self.assertEqual(self.run_words("redrive", "-q", "q", "--id", "4", "-n", "1")[0], 2)

    def test_what_expires_is_dropped(self) -> None:
        self.assertEqual(
            self.run_words("configure", "-q", "q", "--dead-letter", "late", "--expired", "drop")[
                :2
            ],
            (0, "dead-letter\tlate\nexpired\tdrop\n"),
        )
        self.assertIn("expired\tdrop\n", self.run_words("describe", "-q", "q")[1])
        found = json.loads(self.run_words("--json", "configure", "-q", "q")[1])
        self.assertEqual(found["expired"], "drop")
        client = self.client()
        client.queue("q").enqueue("x", ttl_s=0.001)
        client.queue("r").configure(dead_letter="late", ttl_s=0.001)
        client.queue("r").enqueue("y")
        self.assertEqual(client.queue("late").dequeue(wait_s=10).text, "y")
        self.assertEqual(client.queue("q").describe().ready, 0)


if __name__ == "__main__":
    unittest.main()
