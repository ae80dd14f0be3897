"""The arguments of running jobs, on the state machine of `app.testing()`."""

import unittest
from unittest import mock

from raftnet.client.calls import messages
from raftnet.client.internal.running import perform
from raftnet.report import taskviews
from tests.workers.activity import shop


class ArgumentsTest(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(shop.app.testing()).client
        self.reads = self.enterContext(
            mock.patch.object(messages, "read_page", wraps=messages.read_page)
        )

    def lease(self, name, count):
        """Lease jobs whose argument is the queue's name and their number, and return their rows."""
        queue = self.client.queue(name)
        queue.enqueue_batch(json=[{"task": "export", "args": [name, at]} for at in range(count)])
        return [
            {"queue": name, "id": each.id, "arguments": None} for each in queue.lease(3600, count)
        ]

    def arguments(self, rows):
        perform(self.client, lambda _: taskviews.add_arguments(rows))
        return [row["arguments"] for row in rows]

    def test_each_queue_needs_one_request(self):
        rows = self.lease("a", 50) + self.lease("b", 1)
        self.assertEqual(self.arguments(rows), [f'"a", {at}' for at in range(50)] + ['"b", 0'])
        self.assertEqual(self.reads.call_count, 2)

    def test_a_job_is_found_among_many_prefetched_messages(self):
        first, *_, last = self.lease("a", 500)
        self.assertEqual(self.arguments([first, last]), ['"a", 0', '"a", 499'])

    def test_purged_messages_need_a_bounded_number_of_requests(self):
        rows = self.lease("a", 100)
        self.client.queue("a").purge(leased=True)
        self.assertEqual(self.arguments(rows), [None] * 100)
        self.assertEqual(self.reads.call_count, 21)
