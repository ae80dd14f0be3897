"""A job whose TTL ends is dropped only if it has not started."""

import unittest

from raftnet import App, RefusedError
from raftnet.tasks import sleep, step

app = App("expiring")
steps = []


@app.task(ttl="1h")
def order() -> None:
    step("charge", steps.append, "charged")
    sleep("courier", "2h")
    step("ship", steps.append, "shipped")


@app.task(ttl="1h", backoff="2h", backoff_max="2h")
def failing() -> None:
    raise OSError("the bank is down")


class ExpiryTest(unittest.TestCase):
    def setUp(self):
        steps.clear()
        self.cluster = self.enterContext(app.testing())
        self.queue = self.cluster.client.queue("expiring")
        self.dead = self.cluster.client.queue("expiring.dead")

    def test_a_waiting_workflow_becomes_a_dead_letter_and_continues_after_a_redrive(self):
        order.enqueue()
        self.cluster.run("1d", raises=False)
        self.assertEqual((steps, self.dead.size().messages), (["charged"], 1))
        self.dead.redrive()
        self.cluster.run("1h")
        self.assertEqual((steps, self.dead.size().messages), (["charged", "shipped"], 0))

    def test_a_job_that_waits_for_a_retry_becomes_a_dead_letter(self):
        failing.enqueue()
        self.cluster.run("1d", raises=False)
        self.assertEqual(self.dead.size().messages, 1)

    def test_a_job_that_never_started_is_dropped_unless_the_queue_keeps_all(self):
        self.queue.pause()
        for expired, kept in (("auto", 0), ("dead-letter", 1)):
            self.queue.configure(expired=expired)
            order.enqueue()
            self.cluster.run("1d", raises=False)
            self.assertEqual(self.queue.describe().settings["expired"], expired)
            self.assertEqual((self.queue.describe().ready, self.dead.size().messages), (0, kept))

    def test_a_setting_that_could_not_be_obeyed_is_refused(self):
        with self.assertRaisesRegex(RefusedError, "no default dead-letter queue.*name one"):
            self.dead.configure(expired="dead-letter")
