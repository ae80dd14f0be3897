"""Files of 05513d5 (storing_version5.py) open whole, and their tasks continue where they were.
long_stored_django.py continues Django's tasks."""

import unittest
from collections import Counter

from raftnet import shards
from raftnet.config import Config
from raftnet.machine.snapshot.sections import SectionNumber
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import rebuild
from raftnet.storage.snapshot import SnapshotFile
from tests.cluster.upgrade import storing_version4 as version4
from tests.cluster.upgrade.storedtasks import NOTES, REPAIRED
from tests.cluster.upgrade.storing_version5 import work
from tests.cluster.upgrade.test_stored_version4 import Version4Case
from tests.support import forks
from tests.support.releases import VERSION_5

setUpModule = forks.instead_of_starts

PAYMENT = {
    "order": "00000000-0000-0000-0000-000000000011",
    "amount": "1.10",
    "due": "2999-01-01T00:00:00+00:00",
    "proof": "AP8=",
}


class Version5Case(Version4Case):
    release = VERSION_5._replace(archive="stored-05513d5-version5.zip")

    def end_delays(self, queue):
        """Cluster time stood still while the files were stored, so no delay has ended."""
        queue.promote([each.id for each in queue.inspect(100, state="delayed")[1]])


class FilesTest(Version5Case):
    def test_the_logs_have_every_new_operation_that_writes(self):
        self.check_operations(("log", "survivor"))

    def test_the_snapshots_and_the_backup_hold_the_state_of_their_logs(self):
        for name, log, section in (
            ("snapshot/snapshot", "log", SectionNumber.DEDUP_PERIODS),
            ("backup", "log", SectionNumber.DEDUP_PERIODS),
            ("survivor-snapshot/snapshot", "survivor", SectionNumber.THROTTLE),
        ):
            with self.subTest(name):
                machine, pieces = self.load(name)
                replayed = rebuild(self.disk(log), Config(), whole=True).machine
                self.assertEqual(replayed.digest, self.said[log]["digest"])
                self.assertTrue(list(encode_state(machine)) == list(encode_state(replayed)))
                self.assertIn(section, {piece[0] for piece in pieces})

    def test_the_snapshot_refers_to_page_files(self):
        self.assertTrue(SnapshotFile.open(self.disk("snapshot"), "snapshot").pages)


class OneClusterTest(Version5Case):
    """A node continues with the files."""

    def check(self, client):
        said = self.said["log"]
        self.assertEqual(version4.listing(client), said["listing"])
        self.check_tokens(client, said["tokens"])
        self.check_backlog(client.queue("backlog"), version4.BACKLOG)
        self.assertEqual(client.queue("once").enqueue("pay", dedup="order-17"), said["once"])

        paused = client.queue("paused")
        self.assertIsNone(paused.dequeue())
        paused.unpause()
        self.assertEqual(paused.dequeue().text, "waits")

        self.check_tasks(client, said["jobs"])
        del self.cluster.addresses[1:]
        with version4.sqs_peer(self.cluster, said["tokens"]["operator"][1]) as peer:
            self.check_receipts(client, peer, said["receipts"])

    def check_tasks(self, client, jobs):
        """Each effect happens once, counting those of the release's workers."""
        orders = client.queue("orders")
        client.kv_put(REPAIRED, "")
        self.end_delays(orders)
        self.assertEqual(client.queue("orders.dead").redrive(), 1)
        work(client, self.cluster.directory, "storedtasks:app")

        sleeper = jobs.pop("asleep for long")
        self.assertEqual(
            [(each.id, each.state) for each in orders.inspect(100, state="all")[1]],
            [(sleeper, "delayed")],
        )
        self.assertEqual(
            {name: orders.job(number).result(0) for name, number in jobs.items()},
            dict.fromkeys(jobs, PAYMENT),
        )
        charged = jobs.keys() - {"async"} | {"async a", "async b", "asleep for long"}
        self.assertEqual(
            Counter(each.text for each in client.queue(NOTES).dequeue_many(100)),
            Counter(
                [
                    *(f"charge {name}" for name in charged),
                    *(f"mail {name}" for name in jobs),
                    *(f"price {item}" for item in (1, 2, 3, 4)),
                ]
            ),
        )
        self.assertEqual(
            [name for name, _, _ in client.kv_list("orders/steps/")],
            [f"orders/steps/{sleeper}".encode()],
        )

    def check_receipts(self, client, peer, receipts):
        for body in ("in flight", "late"):
            peer.ok("DeleteMessage", "sqs", ReceiptHandle=receipts[body])
        self.assertEqual(client.queue("sqs").inspect(state="all")[1], [])
        for body in ("first", "second"):
            self.assertFalse(peer.ok("ReceiveMessage", "sqs.fifo").get("Messages"))
            peer.ok("DeleteMessage", "sqs.fifo", ReceiptHandle=receipts[body])
        self.assertEqual(peer.ok("ReceiveMessage", "sqs.fifo")["Messages"][0]["Body"], "third")

    def test_a_log_without_a_snapshot(self):
        self.check(self.open("log"))

    def test_a_snapshot_with_page_files(self):
        self.check(self.open("snapshot"))

    def test_a_backup(self):
        self.check(self.run_alone("--restore", self.path("backup")))


class SurvivorTest(Version5Case):
    def test_it_keeps_the_names_of_the_lost_shard(self):
        client = self.open("survivor-snapshot")
        self.assertEqual(shards.where(client, [b"lost"]), [1])
        self.assertEqual(list(client.shard_map.lost), [2])
        self.assertGreater(client.queue("lost").enqueue("new"), self.said["survivor"]["lost"])
        self.assertEqual([each.text for each in client.queue("kept").lease(60, 2, 60)], ["ready"])


if __name__ == "__main__":
    unittest.main()
