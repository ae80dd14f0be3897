"""Files of 962a945 with every feature of state version 4 (storing_version4.py) open whole, and each
feature continues to work."""

import os
import unittest

from raftnet import shards
from raftnet.client import Client, JobError, Outcome, RefusedError
from raftnet.config import Config
from raftnet.input.messageuuids import id_in_uuid
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import SnapshotOrder, make_snapshot, rebuild
from raftnet.raft.entry import EntryKind
from raftnet.storage.disk import Disk
from raftnet.storage.pagefiles import PageFiles
from raftnet.wire import commands, requests
from raftnet.wire.operations import ROWS, Operation
from tests.cluster.upgrade import storing_version4 as stored
from tests.cluster.upgrade.storing_version4 import BACKLOG, MOVED, MOVING, STAYING, TICKS
from tests.cluster.upgrade.test_stored import HEAL_S, StoredCase
from tests.support import forks
from tests.support.releases import VERSION_4
from tests.thorough import runs
from tools.processes import wait_until

setUpModule = forks.instead_of_starts

LOGS = ("log", "shard-1", "shard-2")


class Version4Case(StoredCase):
    release = VERSION_4._replace(archive="stored-962a945-version4.zip")

    def setUp(self):
        super().setUp()
        os.chmod(self.path(stored.SECRET), 0o600)
        self.cluster.arguments += ["--secret", self.path(stored.SECRET)]

    def run_alone(self, *arguments):
        """Start one more cluster of one node, and return a client of it."""
        address = self.cluster.addresses[len(self.cluster.nodes)]
        node = self.cluster.add(address, [address, *arguments]).start()
        wait_until(lambda: node.wait_ready(HEAL_S).role == "leader", HEAL_S, "it is the leader")
        return self.enterContext(Client(node.endpoint, HEAL_S))

    def open(self, name):
        """The same with a stored directory."""
        address = self.cluster.addresses[len(self.cluster.nodes)]
        os.rename(self.path(name), self.cluster.data_of(address))
        return self.run_alone()

    def check_operations(self, logs):
        """The logs have every operation that writes and is new in the release's state version."""
        found = set()

        def watch(_, entry, __):
            if entry is not None and entry.kind == EntryKind.BATCH:
                found.update(
                    command[0]
                    for body in commands.decode_batch(entry.payload)
                    for command in commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
                )

        for name in logs:
            rebuild(self.disk(name), Config(), watch=watch, whole=True)
        self.assertEqual(
            {
                Operation(row.number)
                for row in ROWS
                if not row.reads and row.since == self.release.state_version
            }
            - found,
            set(),
        )

    def check_tokens(self, client, tokens):
        with stored.with_token(client.servers, tokens["shop"]) as shop:
            self.assertEqual(shop.queue("shop.orders").dequeue().text, "allowed")
            self.assertRaisesRegex(RefusedError, "FORBIDDEN", shop.queue("other").enqueue, "x")
        with stored.with_token(client.servers, tokens["revoked"]) as revoked:
            self.assertRaisesRegex(RefusedError, "revoked", revoked.queues)

    def check_jobs(self, client, said, root=""):
        """Continue the work that `fill_jobs` left."""
        groups, results = client.queue(f"{root}groups"), client.queue(f"{root}results")
        self.assertEqual([each.text for each in groups.lease(600, 9)], ["b1"])
        self.assertEqual(client.ack(said["grouped"]), [Outcome.DONE])
        self.assertEqual([(each.text, each.group) for each in groups.lease(600, 9)], [("a2", "a")])

        jobs = {name: results.job(number) for name, number in said["jobs"].items()}
        self.assertEqual(client.ack(said["job"], result="late"), [Outcome.DONE])
        self.assertEqual(
            [jobs[name].result(0) for name in ("done", "leased")], [{"sum": 6}, "late"]
        )
        self.assertRaisesRegex(JobError, "no such user", jobs["rejected"].result, 0)
        self.assertRaisesRegex(JobError, "cancelled", jobs["cancelled"].result, 0)
        self.assertEqual(jobs["released"].state(), "pending")
        self.assertEqual([each.text for each in results.dequeue_many(9)], ["released", "promoted"])

        client.queue(f"{root}sales").enqueue("order 18")
        for name in ("bills", "stock"):
            self.assertEqual(
                [each.text for each in client.queue(f"{root}{name}").dequeue_many(9)],
                ["order 17", "shared " * 500, "order 18"],
            )

    def check_backlog(self, queue, expected):
        found = [each.data for part in iter(lambda: queue.dequeue_many(1000), []) for each in part]
        self.assertTrue(found == expected, f"{len(found)} messages, or other ones")


class FilesTest(Version4Case):
    """The files alone."""

    def test_the_logs_have_every_new_operation_that_writes(self):
        self.check_operations(LOGS)

    def test_a_snapshot_of_each_log_has_the_same_bytes(self):
        for name in LOGS:
            with self.subTest(name):
                said = self.said[name]
                made = make_snapshot(
                    self.disk(name),
                    Config(),
                    SnapshotOrder(
                        "again",
                        said["index"],
                        said["term"],
                        said["digest"],
                        bytes.fromhex(said["cluster_id"]),
                    ),
                )
                self.assertEqual((made.size, made.checksum), (said["size"], said["checksum"]))

    def test_the_snapshots_and_the_backup_load_whole(self):
        sections = set()
        for name in (
            "snapshot/snapshot",
            "backup",
            "shard-1-snapshot/snapshot",
            "shard-2-snapshot/snapshot",
        ):
            with self.subTest(name):
                machine, pieces = self.load(name)
                self.assertTrue(list(encode_state(machine)) == pieces)
                sections.update(piece[0] for piece in pieces)
        self.assertLessEqual({14, 15, 16, 17}, sections)

    def test_the_backlog_is_large_enough_to_be_paged(self):
        disk = Disk(self.path("log"))
        self.addCleanup(disk.close_all)
        pager = Pager(files=PageFiles(disk, is_temporary=True))
        machine = rebuild(self.disk("log"), Config(), pager=pager).machine
        self.assertTrue(machine.executor.pager.has_pages)

    def test_the_move_is_half_done(self):
        source, target = (
            self.load(f"shard-{number}-snapshot/snapshot")[0].executor.shards for number in (1, 2)
        )
        self.assertEqual(len(source.parcel.chunks), 2)
        self.assertEqual(target.incoming[1].chunks, source.parcel.chunks[:1])


class OneClusterTest(Version4Case):
    """A node continues with the files."""

    def check(self, client):
        said = self.said["log"]
        self.assertEqual(stored.listing(client), said["listing"])
        self.check_tokens(client, said["tokens"])
        self.check_jobs(client, said)
        self.check_backlog(client.queue("backlog"), BACKLOG)

        ticks = client.queue(TICKS)
        ticks.unschedule("morning")
        for _ in range(runs(1, 2)):  # the stored tick; the next one is retried every 10 s
            self.assertRegex(ticks.dequeue(HEAL_S).text, r"\Atick \d+\Z")

        del self.cluster.addresses[1:]
        with stored.sqs_peer(self.cluster, said["tokens"]["operator"][1]) as peer:
            self.check_sqs(peer, said)

    def check_sqs(self, peer, said):
        self.assertEqual(stored.sqs_listing(peer), said["sqs"])
        peer.ok("DeleteMessage", "sqs", ReceiptHandle=said["in flight"]["ReceiptHandle"])
        self.assertEqual(
            stored.sqs_listing(peer)["sqs"][0]["Attributes"][
                "ApproximateNumberOfMessagesNotVisible"
            ],
            "0",
        )
        for queue, sent in said["sent"].items():
            (found,) = peer.ok(
                "ReceiveMessage",
                queue,
                MaxNumberOfMessages=10,
                AttributeNames=["All"],
                MessageAttributeNames=["All"],
            )["Messages"]
            self.assertEqual(
                (
                    str(id_in_uuid(found["MessageId"])),
                    found["Body"],
                    found["MessageAttributes"],
                    found["MD5OfMessageAttributes"],
                    found["Attributes"]["MessageGroupId"],
                ),
                (sent["MessageId"], "Käse", stored.COLOUR, sent["MD5OfMessageAttributes"], "g"),
            )

    def test_a_log_without_a_snapshot(self):
        self.check(self.open("log"))

    def test_a_snapshot(self):
        self.check(self.open("snapshot"))

    def test_a_backup(self):
        self.check(self.run_alone("--restore", self.path("backup")))


class StoreTest(Version4Case):
    """Two shards continue with the files, at new addresses."""

    def check(self, source, target):
        client, other = self.open(source), self.open(target)
        self.assertEqual([row["moving"] for row in shards.table(client)], [1, 0])
        self.assertEqual(shards.sync(client, other.servers, accepts_loss=False), ([], []))
        wait_until(lambda: not shards.table(client)[0]["moving"], HEAL_S, "the move ends")
        roots = (MOVING, MOVED, STAYING)
        self.assertEqual(shards.where(other, [root.encode() for root in roots]), [2, 2, 1])
        self.check_backlog(client.queue(f"{MOVING}backlog"), BACKLOG[:700])
        for root in roots:
            with self.subTest(root):
                self.check_jobs(client, self.said["store"][root], root)
        self.check_tokens(other, self.said["store"]["tokens"])

    def test_the_move_ends_from_the_logs(self):
        self.check("shard-1", "shard-2")

    def test_the_move_ends_from_the_snapshots(self):
        self.check("shard-1-snapshot", "shard-2-snapshot")


if __name__ == "__main__":
    unittest.main()
