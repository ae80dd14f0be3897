"""The reader of stored steps returns those of one moment, whatever the job writes meanwhile."""

import unittest

from raftnet.client.calls.stepreader import read_steps, read_unread_children
from raftnet.client.internal.running import perform
from raftnet.client.values.storedsteps import Head
from raftnet.tasks.testing.memory import MemoryClient
from raftnet.wire.reservedkeys import JobKeys

JOB = JobKeys("shop", 7)
FIRST, SECOND, OTHER = b'{"step a": [1]}\n', b'{"step b": [2]}\n', b'{"step c": [3]}\n'


class StepReaderTest(unittest.TestCase):
    """Each test changes the keys after the head was read."""

    def setUp(self):
        self.client = self.enterContext(MemoryClient())
        self.store(FIRST, SECOND)
        self.head_item = self.client.kv_get(JOB.steps)

    def store(self, *parts):
        for number, part in enumerate(parts):
            self.client.kv_put(JOB.part(number), part)
        self.client.kv_put(JOB.steps, Head(b"", len(parts), 1000).encode())

    def names(self):
        return list(perform(self.client, lambda _: read_steps(JOB, self.head_item)).entries())

    def test_appended_parts_do_not_make_it_start_again(self):
        self.client.kv_put(JOB.part(2), OTHER)
        self.client.kv_put(JOB.steps, Head(b"", 3, 1000).encode())
        self.assertEqual(self.names(), ["step a", "step b"])

    def test_parts_that_are_folded_into_the_head(self):
        self.client.execute(
            [{"put": JOB.steps, "value": OTHER}, {"delete": JOB.part(0)}, {"delete": JOB.part(1)}]
        )
        self.assertEqual(self.names(), ["step c"])

    def test_parts_that_are_replaced_within_the_same_second(self):
        self.store(OTHER, FIRST[:5], FIRST[5:])
        self.assertEqual(self.names(), ["step c", "step a"])

    def test_renewed_parts(self):
        self.client.kv_put(JOB.part(0), FIRST)
        self.assertEqual(self.names(), ["step a", "step b"])

    def test_a_job_that_ends(self):
        self.client.kv.clear()
        self.assertEqual(self.names(), [])

    def test_a_lost_part_is_damage(self):
        self.client.kv_delete(JOB.part(1))
        self.assertRaisesRegex(ValueError, "a part has expired or was deleted", self.names)
        self.assertEqual(
            perform(self.client, lambda _: read_unread_children(JOB, self.head_item)), []
        )


if __name__ == "__main__":
    unittest.main()
