"""Files of b5e1337 (storing_calls.py) open whole, and their calls and workflows continue."""

import json
import unittest

from raftnet.config import Config
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import rebuild
from tests.cluster.upgrade import storing_version4 as version4
from tests.cluster.upgrade.storedcalls import CHAPTER_LENGTH, NOTES
from tests.cluster.upgrade.storing_calls import APP, SQUARES, call_as_producer, enqueue_unique, pay
from tests.cluster.upgrade.storing_version5 import run_python, work
from tests.cluster.upgrade.test_stored_version4 import Version4Case
from tests.support import forks
from tests.support.releases import VERSION_0_2_0

setUpModule = forks.instead_of_starts


class StoredCallsCase(Version4Case):
    release = VERSION_0_2_0._replace(archive="stored-b5e1337-calls.zip")


class FilesTest(StoredCallsCase):
    def test_the_snapshot_and_the_backup_hold_the_state_of_the_log(self):
        replayed = rebuild(self.disk("log"), Config(), whole=True).machine
        self.assertEqual(replayed.digest, self.said["log"]["digest"])
        for name in ("snapshot/snapshot", "backup"):
            with self.subTest(name):
                machine, _ = self.load(name)
                self.assertTrue(list(encode_state(machine)) == list(encode_state(replayed)))

    def test_the_archive_has_each_new_kind_of_key(self):
        keys = "\n".join(self.said["log"]["listing"]["keys"])
        for kind in ("held/", "unique/", r"steps/\d+/p1", r"events/\d+/rest", "raftnet.pools/"):
            self.assertRegex(keys, f"(?m)^calls/{kind}")


class ContinuingTest(StoredCallsCase):
    """A node and a pool of today continue with the files."""

    def check(self, client):
        said = self.said["log"]
        jobs = said["jobs"]
        folder = self.cluster.directory
        queue = client.queue("calls")
        self.assertEqual(version4.listing(client), said["listing"])
        self.assertEqual(
            [queue.job(job_id).result(0) for job_id in said["squares"]],
            [number * number for number in range(SQUARES)],
        )
        self.assertRegex(
            run_python(client, folder, "-m", "raftnet", "tasks"), rf"square\t.*\b{SQUARES}\b"
        )
        self.assertEqual(call_as_producer(client, folder, enqueue_unique), jobs["unique"])

        # Only its timer wakes the delayed call, and only its event wakes an order.
        (timer,) = (
            message.id
            for message in queue.inspect(100, state="delayed")[1]
            if json.loads(message.message)["task"] == "raftnet.promote"
        )
        queue.promote([timer, jobs["book"], jobs["unique"], jobs["rolled back"]])
        call_as_producer(client, folder, pay, jobs["received"], "rest", "10")
        call_as_producer(client, folder, pay, jobs["early"], "deposit", "20")
        work(client, folder, APP)

        self.assertEqual(queue.job(jobs.pop("rolled back")).state(), "unknown")
        self.assertEqual(
            {name: queue.job(job_id).result(0) for name, job_id in jobs.items()},
            {
                "committed": "committed",
                "delayed": "delayed",
                "unique": "unique",
                "book": [CHAPTER_LENGTH] * 3,
                "received": "11.10",
                "early": "22.20",
            },
        )
        self.assertCountEqual(
            [note.text for note in client.queue(NOTES).dequeue_many(100)],
            [
                "mail committed",
                "mail delayed",
                "mail unique",
                "write a",
                "write b",
                "write c",
                "bill received",
                "bill early",
            ],
        )
        self.assertEqual(queue.inspect(100, state="all")[1], [])
        self.assertEqual(
            {key.split(b"/")[1] for key, _, _ in client.kv_list("calls/")},
            {b"jobs", b"raftnet.pools"},
        )

    def test_a_log_without_a_snapshot(self):
        self.check(self.open("log"))

    def test_a_snapshot(self):
        self.check(self.open("snapshot"))

    def test_a_backup(self):
        self.check(self.run_alone("--restore", self.path("backup")))


if __name__ == "__main__":
    unittest.main()
