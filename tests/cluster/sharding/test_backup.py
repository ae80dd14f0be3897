"""A backup saves every shard of a store, or fails, and the manual's restore brings all back."""

import asyncio
import json
import os
import shlex
import subprocess
import tarfile
import tempfile
from unittest import mock

from raftnet import AsyncClient, shards
from raftnet.client.admin import backup, storebackup
from raftnet.client.admin.backup import Backups
from raftnet.errors import NoAnswerError, RefusedError
from raftnet.storage import storearchive
from raftnet.wire.shards import Label, ShardMap, View
from tests.support import blocks, forks
from tests.support.stores import WAIT_S, StoreCase, clusters_of, store_of
from tools.processes import LocalCluster

setUpModule = forks.instead_of_starts

PAGE = "raftnet/docs/operating/shards.md"
PAGE_ADDRESSES = ("127.0.0.1:5001", "127.0.0.1:5004")
MEMBERS = ["shard-1.backup", "shard-2.backup"]


class BackupCase(StoreCase):
    def setUp(self):
        super().setUp()
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.path = os.path.join(self.folder, "saved")
        self.told = []

    def save(self):
        return storebackup.save(self.client, self.path, None, None, False, self.told.append)

    def after_each_snapshot(self, *actions):
        """Run the next action whenever the backup has read a snapshot."""
        fill, remaining = Backups.fill, list(actions)

        def fill_and_act(*arguments, **options):
            held = fill(*arguments, **options)
            if remaining:
                remaining.pop(0)()
            return held

        self.enterContext(mock.patch.object(Backups, "fill", fill_and_act))

    def members(self):
        """Return the contents of the archive's members, by name."""
        with tarfile.open(self.path) as archive:
            return {member.name: archive.extractfile(member).read() for member in archive}

    def restore_as_the_manual_says(self, keeps_addresses):
        """Stop the store, type the manual's commands, and return a client of the new store."""
        (block,) = [block for block in blocks.read(PAGE) if "tar xf saved" in block.text]
        for cluster in self.clusters:
            cluster.kill()
        if not keeps_addresses:
            self.clusters = [
                self.enterContext(LocalCluster(1, founders=False, status_s=WAIT_S)) for _ in MEMBERS
            ]
        clusters = dict(zip(PAGE_ADDRESSES, self.clusters, strict=True))
        for step in blocks.steps(block):
            match shlex.split(step.command):
                case ["raftnet", "node", address, "--data", data, "--restore", member, "&"]:
                    self.restore(clusters[address], data, member)
                case ["raftnet", "shards", "sync", *addresses]:
                    self.succeeds("shards", "sync", *[clusters[a].addresses[0] for a in addresses])
                case words:
                    subprocess.run(words, cwd=self.folder, check=True)
        return self.new_client()

    def restore(self, cluster, data, member):
        (address,) = cluster.addresses
        cluster.nodes.clear()
        node = cluster.add(address, [address, "--restore", os.path.join(self.folder, member)])
        node.arguments += ["--data", os.path.join(self.folder, data)]
        cluster.start(WAIT_S)


class RestoreTest(BackupCase):
    def setUp(self):
        self.clusters = self.enterContext(store_of(2))
        super().setUp()
        for number, name in enumerate(("mail", "orders"), 1):
            self.put(number, name)
            self.client.queue(name).enqueue(f"in {name}")
            self.client.kv_put(f"{name}/count", str(number))

    def check_restored(self, client):
        for number, name in enumerate(("mail", "orders"), 1):
            self.assertEqual(client.queue(name).dequeue().text, f"in {name}")
            self.assertEqual(client.kv_get(f"{name}/count").text, str(number))

    def test_the_command_saves_every_shard(self):
        lines = self.succeeds("backup", self.path, shard=2).splitlines()
        self.assertEqual([line.split(": ")[1] for line in lines], ["shard 1", "shard 2"])
        self.check_restored(self.restore_as_the_manual_says(keeps_addresses=True))
        self.succeeds("shards", "move", "mail", "--to", 2)

    def test_a_move_to_a_shard_that_is_already_saved_starts_it_again(self):
        self.after_each_snapshot(lambda: self.put(1, "orders"))
        self.save()
        self.assertIn("the map of the shards has changed; restarting the backup", self.told)
        self.check_restored(self.restore_as_the_manual_says(keeps_addresses=False))


class RunningStoreTest(BackupCase):
    @classmethod
    def setUpClass(cls):
        cls.clusters = cls.enterClassContext(store_of(2))

    def test_the_archive_has_the_reported_snapshots(self):
        with open(self.path + ".partial", "wb") as leftover:  # of a backup that was killed
            leftover.write(storearchive.header(1, 100))
        rows = json.loads(self.succeeds("backup", self.path, "--json"))["shards"]
        self.assertEqual(
            {name: len(data) for name, data in self.members().items()},
            {f"shard-{row['number']}.backup": row["bytes"] for row in rows},
        )
        self.assertEqual(list(self.members()), MEMBERS)

    def test_both_clients_save_every_shard(self):
        async def back_up():
            async with AsyncClient(self.clusters[1].endpoint, WAIT_S) as client:
                return await client.backup(self.path, force=True)

        for save in (lambda: self.client.backup(self.path), lambda: asyncio.run(back_up())):
            self.assertEqual([save().address], self.clusters[0].addresses)
            self.assertEqual(list(self.members()), MEMBERS)
        held = self.client.backup(self.path, force=True, shard=2)
        self.assertEqual([held.address], self.clusters[1].addresses)
        self.assertEqual(os.path.getsize(self.path), held.size)

    def test_a_shard_that_must_be_read_again_keeps_the_earlier_shards(self):
        read, results = Backups._read, iter(["", "it was interrupted", ""])

        def read_and_fail_once(*arguments):
            return read(*arguments) or next(results)

        with (
            mock.patch.object(Backups, "_read", read_and_fail_once),
            mock.patch.object(backup, "PAUSE_S", 0),
        ):
            saved = self.save()
        self.assertIn("shard 2: it was interrupted; restarting the backup", self.told)
        self.assertEqual(
            [int.from_bytes(data[-4:]) for data in self.members().values()],
            [held.checksum for held in saved.values()],
        )

    def test_it_fails_if_a_shard_is_down(self):
        self.clusters[1].kill()
        self.addCleanup(self.clusters[1].start, WAIT_S)
        with self.assertRaisesRegex(NoAnswerError, "no backup was written: this needs shard 2"):
            self.save()
        self.assertEqual(os.listdir(self.folder), [])

    def test_it_fails_if_slots_keep_moving(self):
        self.after_each_snapshot(*[lambda: self.move("orders"), bool] * storebackup.ATTEMPTS)
        with self.assertRaisesRegex(RefusedError, "slots keep moving"):
            self.save()
        self.assertEqual(os.listdir(self.folder), [])

    def test_it_waits_for_a_running_move_until_its_timeout(self):
        self.enterContext(mock.patch.object(storebackup, "LOOK_PAUSE_S", 0))
        with (
            mock.patch.object(storebackup, "_is_settled", return_value=False),
            mock.patch.object(storebackup, "clock", side_effect=[0, 1, WAIT_S]),
            self.assertRaisesRegex(RefusedError, "slots are moving"),
        ):
            self.save()
        with mock.patch.object(storebackup, "_is_settled", side_effect=[False, True]):
            self.assertEqual(list(self.save()), [1, 2])

    def test_a_slot_in_a_parcel_or_on_an_unlisted_shard_is_not_settled(self):
        def views(shard_map, parcel=None):
            return {n: View(0, n, 0, 0, False, False, shard_map, parcel) for n in (1, 2)}

        parcel = Label(bytes(16), 1, 2, 5, 0, 100, 0, ((7, 1),))
        self.assertTrue(storebackup._is_settled(views(ShardMap())))
        self.assertFalse(storebackup._is_settled(views(ShardMap(), parcel)))
        self.assertFalse(storebackup._is_settled(views(ShardMap().with_rows([(7, 3, 1)]))))

    def test_one_shard_is_saved_only_on_request(self):
        (second,) = self.clusters[1].addresses
        self.fails(1, "only one shard of a store.*--shard", "backup", self.path, "--local", second)
        self.fails(1, "is a node of shard 2", "backup", self.path, "--local", second, "--shard", 1)
        self.fails(1, "there is no shard 3", "backup", self.path, "--shard", 3)
        self.fails(2, "omit --no-redirect", "--no-redirect", "backup", self.path)
        self.assertEqual(os.listdir(self.folder), [])
        for options in ((), ("--local", second)):
            line = self.succeeds("backup", self.path, "--force", "--shard", 2, *options)
            self.assertIn(f"from {second}", line)
            with open(self.path, "rb") as file:
                self.assertEqual(file.read(6), b"RNSNAP")

    def test_a_node_explains_that_the_archive_must_be_unpacked(self):
        self.save()
        cluster = self.enterContext(LocalCluster(1, founders=False))
        node = cluster.add(cluster.addresses[0], [cluster.addresses[0], "--restore", self.path])
        self.assertEqual(node.start().wait(WAIT_S), 1)
        self.assertIn(f"unpack it with `tar xf {self.path}`", node.last_line())


class NewShardTest(BackupCase):
    def setUp(self):
        self.clusters = self.enterContext(clusters_of(2))
        super().setUp()

    def test_a_shard_that_is_added_before_the_snapshot_is_saved_too(self):
        take, (second,) = Backups._take, self.clusters[1].addresses

        def add_shard_and_take(*arguments):
            if len(shards.table(self.operator)) == 1:
                shards.add(self.operator, [second])
                self.put(2, "orders")
            return take(*arguments)

        self.client.queue("orders").enqueue("order seventeen")
        with mock.patch.object(Backups, "_take", add_shard_and_take):
            self.save()
        self.assertIn(b"order seventeen", self.members()["shard-2.backup"])
