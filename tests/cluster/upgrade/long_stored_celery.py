"""Celery's results and tasks that releases stored (storing_version6.py) continue. Needs Celery."""

import unittest

from tests.cluster.upgrade.storing_version6 import CELERY_STEPS, CHORD_SIZE, call
from tests.cluster.upgrade.test_stored_version4 import Version4Case
from tests.cluster.upgrade.test_stored_version6 import STORED
from tests.support.releases import for_each


def take_notes(client):
    return [note.text for note in client.queue("notes").dequeue_many(100)]


@for_each(STORED)
class StoredCeleryTest(Version4Case):
    def check(self, client):
        folder = self.cluster.directory
        queue = client.queue("celery")
        odd_members = [f"square {number}" for number in range(1, CHORD_SIZE, 2)]
        even_members = [f"square {number}" for number in range(0, CHORD_SIZE, 2)]
        self.assertCountEqual(
            take_notes(client), ["mail ada", "mail bob", "mail done", "fail", *odd_members]
        )

        # Cluster time stood still while the files were stored, so neither countdown has ended.
        _, countdowns = queue.inspect(state="delayed")
        self.assertEqual(len(countdowns), 2)
        queue.promote([message.id for message in countdowns])
        call(client, folder, CELERY_STEPS, "work", "later", "celery")

        self.assertCountEqual(take_notes(client), ["mail countdown", "collect", *even_members])
        results = call(client, folder, CELERY_STEPS, "read_results", self.said["log"]["celery"])
        self.assertEqual(
            results,
            {
                "done": ["SUCCESS", "done"],
                "failed": ["FAILURE", "KeyError('no such user')"],
                "group": ["ada", "bob"],
                "countdown": ["SUCCESS", "countdown"],
                "revoked": ["REVOKED", "TaskRevokedError('revoked')"],
                "chord": ["SUCCESS", [number * number for number in range(CHORD_SIZE)]],
            },
        )
        self.assertEqual(queue.inspect(state="all")[1], [])
        (chord_key,) = (key for key, _, _ in client.kv_list("celery/chord-state/"))
        self.assertTrue(chord_key.endswith(b"/state"), chord_key)

    def test_a_log_without_a_snapshot(self):
        self.check(self.open("log"))

    def test_a_snapshot(self):
        self.check(self.open("snapshot"))

    def test_a_backup(self):
        self.check(self.run_alone("--restore", self.path("backup")))


if __name__ == "__main__":
    unittest.main()
