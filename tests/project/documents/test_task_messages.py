"""A call that is posted as reference/task-messages.md shows obeys the limits of its task's queue.

test_pages.py types that page against a real cluster and pool."""

import re
import unittest
from urllib.parse import unquote

from tests.support import blocks

PAGE = "raftnet/docs/reference/task-messages.md"


class PostedCallTest(unittest.TestCase):
    def test_the_posted_call_obeys_a_pause_and_the_rate(self):
        module, commands = (
            block.text
            for block in blocks.read(PAGE)
            if "rentals.py" in block.text or "curl" in block.text
        )
        rentals = {}
        exec(module, rentals)  # noqa: S102
        body, name = re.search(r"curl -d '(.*?)' '.*?/queues/(.*?)\?", commands).groups()
        with rentals["app"].testing() as cluster:
            tasks_queue = cluster.client.queue(rentals["due_date"].options["queue"])
            tasks_queue.pause()
            cluster.client.queue(unquote(name)).enqueue_batch([body] * 5)
            cluster.run(5)
            self.assertEqual(cluster.done(), [])
            tasks_queue.unpause()
            cluster.run()
            self.assertEqual(len(cluster.done()), 1)
            cluster.run(5)
            self.assertEqual(len(cluster.done()), 5)
