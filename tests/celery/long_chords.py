"""The count of a chord's members, in seeded interleavings of reads and transactions.

python -m unittest tests.celery.long_chords
"""

import contextvars
import random
import threading
import unittest
from unittest import mock

from raftnet.celery import chords, patience, publishing
from raftnet.celery.chords import Chord, Counted
from raftnet.tasks import App
from tests.celery.project import LIMIT_S


class Delivery:
    """Counts a member in a thread, which pauses before each transaction. It acts as the client."""

    def __init__(self, client, prefix, member):
        self.member = member
        self.counted = None
        self.kv_list = client.kv_list
        self._client = client
        self._may_run = threading.Semaphore(0)
        self._has_paused = threading.Semaphore(0)
        threading.Thread(target=self._count, args=(prefix,), daemon=True).start()

    def step(self):
        self._may_run.release()
        assert self._has_paused.acquire(timeout=LIMIT_S)

    def execute(self, operations, when):
        self._has_paused.release()
        self._may_run.acquire()
        return self._client.execute(operations, when)

    def _count(self, prefix):
        self._may_run.acquire()
        result_write = {"put": f"{prefix}result/{self.member}", "value": ""}
        self.counted = Chord(self, prefix, 0).count(self.member, "outcome", result_write)
        self._has_paused.release()


class Interleavings(unittest.TestCase):
    def setUp(self):
        app = App("chords")
        self.enterContext(app.testing())
        self.client = app.client
        self.enterContext(mock.patch.object(chords, "_PARTIAL_COUNTS", 2))
        self.enterContext(mock.patch.object(chords, "_BACKOFF_S_MIN", 0))

    def count_all(self, chance, prefix, size):
        """Deliver each member twice, and let the deliveries take their steps in a random order."""
        deliveries = [
            Delivery(self.client, prefix, str(number % size)) for number in range(2 * size)
        ]
        running = list(deliveries)
        while running:
            delivery = chance.choice(running)
            delivery.step()
            if delivery.counted is not None:
                running.remove(delivery)
        return [(delivery.member, delivery.counted) for delivery in deliveries]

    def test_exactly_one_member_is_the_last_and_has_no_result_yet(self):
        for seed in range(200):
            random.seed(seed)
            chance = random.Random(seed)
            prefix = f"{seed}/"
            size = chance.randint(1, 6)
            Chord(self.client, prefix, 0).set_size(size)
            counted = self.count_all(chance, prefix, size)

            last = {member for member, outcome in counted if outcome is Counted.LAST}
            new = [member for member, outcome in counted if outcome is Counted.NEW]
            self.assertEqual(len(last), 1, seed)
            self.assertCountEqual([*new, *last], map(str, range(size)), seed)
            self.assertEqual(len(list(self.client.kv_list(f"{prefix}result/"))), size - 1, seed)


class InheritedContext(unittest.TestCase):
    """A thread that a signal handler or a callback starts may keep a copy of the context."""

    def test_its_publishes_are_not_part_of_a_body_that_was_held_back(self):
        with publishing.holding_back("chord"):
            context = contextvars.copy_context()
            self.assertEqual(publishing.assign_publish_id({"properties": {}}), "chord.1")
        self.assertNotIn("chord", context.run(publishing.assign_publish_id, {"properties": {}}))

    def test_its_reads_are_not_part_of_a_get_that_has_ended(self):
        class Result:
            def get(self, _timeout):
                return patience.deadline_of_get(), contextvars.copy_context()

        app = mock.Mock(AsyncResult=type("AsyncResult", (Result,), {}))
        patience.announce_gets(app)
        deadline, context = app.AsyncResult().get()
        self.assertEqual((deadline, context.run(patience.deadline_of_get)), (float("inf"), None))


if __name__ == "__main__":
    unittest.main()
