"""The files that each release wrote (storing.py) open whole: the state is the same, byte for byte,
and nodes that continue with them give the same answers."""

import json
import os
import unittest
import zipfile

from raftnet.client import Client
from raftnet.config import Config
from raftnet.machine.clients import keptleases
from raftnet.machine.clients.closedsessions import ROW
from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import (
    SnapshotOrder,
    load_machine,
    make_snapshot,
    rebuild,
)
from raftnet.raft.entry import EntryKind
from raftnet.storage.disk import Disk
from raftnet.storage.records import HEADER_BYTES, decode_header
from raftnet.storage.snapshot import SnapshotFile
from raftnet.web.dashboard.events import Events
from raftnet.web.dashboard.rings import Rings
from raftnet.wire import commands, requests
from raftnet.wire.operations import OPERATION_SINCE, SERVED_SINCE, STATE_VERSION
from raftnet.wire.queuecommands import Expired, Setting
from tests.cluster.upgrade.storing import ADDRESSES, SESSION, ask, listing, messages, plot_lines
from tests.support import forks
from tests.support.releases import RELEASES, for_each
from tests.thorough import runs
from tools.processes import LocalCluster, wait_until

setUpModule = forks.instead_of_starts

HERE = os.path.dirname(os.path.abspath(__file__))
HEAL_S = 60.0


class StoredCase(unittest.TestCase):
    """Copies of the directories, and nodes that start there."""

    maxDiff = None
    release = RELEASES[0]

    def setUp(self):
        self.cluster = LocalCluster(founders=False, status_s=HEAL_S)
        self.addCleanup(self.cluster.close)
        with zipfile.ZipFile(os.path.join(HERE, self.release.archive)) as file:
            file.extractall(self.cluster.directory)
        with open(self.path("said.json"), encoding="utf-8") as file:
            self.said = json.load(file)

    def path(self, name: str) -> str:
        """Of what lies in the archive."""
        return os.path.join(self.cluster.directory, name)

    def start(self, *names: str) -> list[str]:
        """Nodes with these directories. All have moved, so each is told of another one."""
        addresses = self.cluster.addresses[: len(names)]
        for name, address, other in zip(names, addresses, addresses[1:] + addresses[:1]):
            os.rename(self.path(name), self.cluster.data_of(address))
            self.cluster.add(address, [address, *(["--join", other] if len(names) > 1 else [])])
        self.cluster.start()
        return addresses

    def assert_reply_is_kept(self, addresses: list[str], name: str) -> None:
        """Who asks for the reply to an earlier request gets that, and nothing is done again."""
        with Client(addresses, resume=(SESSION, 1)) as client:
            self.assertEqual(client.queue("resumed").enqueue("once"), self.said[name]["resumed"])
        for request, reply in self.said[name].get("replies", {}).items():
            self.assertEqual(ask(addresses[0], request), reply)

    def assert_listing(self, addresses: list[str], name: str) -> None:
        """A client sees everything that a client of the release saw."""
        with Client(addresses) as client:
            self.assertEqual(
                listing(client, self.release.state_version), self.said[name]["listing"]
            )

    def disk(self, name: str = "") -> Disk:
        """A directory of the archive."""
        disk = Disk(self.path(name))
        self.addCleanup(disk.close_all)
        return disk

    def load(self, name: str) -> tuple[Machine, list[bytes]]:
        """The state in a snapshot or backup, and the pieces that it was loaded from."""
        folder, name = os.path.split(name)
        file = SnapshotFile.open(self.disk(folder), name)
        return load_machine(file, Config()), list(file.pieces())


@for_each(RELEASES)
class StateTest(StoredCase):
    """The files alone."""

    def test_a_snapshot_of_the_same_state_has_the_same_bytes(self):
        own = ("version-1", True) if "version-1" in self.said else ("upgraded", False)
        for name, is_cut in (("alone", False), own, ("three/1", True), ("three/2", True)):
            with self.subTest(name):
                said = self.said[name.split("/")[0]]
                with open(self.path(f"{name}/log"), "rb") as log:
                    base_index = decode_header(log.read(HEADER_BYTES), name).base_index
                self.assertEqual(base_index > 0, is_cut)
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
                self.assertEqual(
                    {key: getattr(made, key) for key in ("size", "checksum")},
                    {key: said[key] for key in ("size", "checksum")},
                )

    def test_the_backup_holds_the_state_of_the_log(self):
        machine, pieces = self.load("backup")
        replayed = rebuild(self.disk("alone"), Config(), machine.applied_index).machine
        self.assertEqual(machine.state_version, self.release.state_version)
        self.assertEqual(list(encode_state(machine)), pieces)
        self.assertEqual(list(encode_state(replayed)), pieces)


@for_each(RELEASES)
class NodesTest(StoredCase):
    """Nodes that go on with the files, and what a client sees."""

    def test_a_log_without_a_snapshot(self):
        addresses = self.start("alone")
        self.assert_reply_is_kept(addresses, "alone")
        self.assert_listing(addresses, "alone")

    def test_a_backup(self):
        (address, *_) = self.cluster.addresses
        self.cluster.add(address, [address, "--restore", self.path("backup")])
        self.cluster.start()
        self.assert_reply_is_kept([address], "alone")
        self.assert_listing([address], "alone")
        with Client(address) as client:
            self.assertGreater(client.queue("new").enqueue("pay"), 10**12)
            self.assertGreater(client.kv_put("new", "1"), 10**12)

    def test_three_nodes_of_which_one_is_missing(self):
        addresses = self.start("three/1", "three/2")
        self.assert_listing(addresses, "three")
        with Client(addresses) as client:
            self.assertEqual(client.leader_status().state_version, SERVED_SINCE)

    def test_three_nodes_of_which_one_heals(self):
        addresses = self.start("three/1", "three/2", "three/3")
        contacts = self.cluster.nodes[-1].status().healing_contacts
        self.assertLessEqual(set(ADDRESSES[:2]), set(contacts))
        self.assert_listing(addresses, "three")
        with Client(addresses) as client:
            if runs(0, 1):  # it looks for the others where they were, and that takes long
                wait_until(
                    lambda: sum(member.voter for member in client.members()) == 4,
                    HEAL_S,
                    "the third node is a voter beside its old self",
                )
                self.cluster.wait_settled()


class Version1Test(StoredCase):
    """A directory that only the archive of ea093b1 has."""

    def test_a_state_of_version_1(self):
        addresses = self.start("version-1")
        self.assert_reply_is_kept(addresses, "version-1")
        with Client(addresses) as client:
            self.assertEqual(messages(client), self.said["version-1"]["messages"])
            wait_until(
                lambda: client.leader_status().state_version == STATE_VERSION,
                HEAL_S,
                "the state gets today's version",
            )
            client.queue("old").enqueue("more", priority=1)
            self.assertEqual(client.queue("old").dequeue().text, "more")

    def test_a_restore_raises_the_counters_that_version_1_lacks(self):
        (address, *_) = self.cluster.addresses
        self.cluster.add(address, [address, "--restore", self.path("version-1")])
        self.cluster.start()
        with Client(address) as client:
            self.assertEqual(messages(client), self.said["version-1"]["messages"])
            self.assertGreater(client.kv_put("new", "1"), 10**12)


@for_each(RELEASES[1:])
class Version3Test(StoredCase):
    """The files of 5a991f6 and later releases have every feature of state version 3 (peers.md,
    Mixed versions), and a plots file."""

    def test_the_log_has_the_new_operations(self):
        found = set()

        def watch(_, entry, __) -> None:
            if entry is not None and entry.kind == EntryKind.BATCH:
                found.update(
                    command[0]
                    for body in commands.decode_batch(entry.payload)
                    for command in commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
                )

        self.assert_features(rebuild(self.disk("alone"), Config(), watch=watch).machine)
        self.assertLessEqual(
            {operation for operation, since in OPERATION_SINCE.items() if since == 3}, found
        )

    def test_the_snapshot_and_the_backup_have_every_section(self):
        for name in ("snapshot/snapshot", "backup"):
            with self.subTest(name):
                machine, pieces = self.load(name)
                self.assertEqual({piece[0] for piece in pieces}, {*range(1, 14), 255})
                self.assert_features(machine)

    def assert_features(self, machine: Machine) -> None:
        """The state has an example of each."""
        executor, queues = machine.executor, machine.executor.queues.by_name

        def ready(name: bytes) -> list:
            return [queues[name].message_of(item) for item in queues[name].items()]

        self.assertEqual(queues[b"fleeting"].settings.by_number()[Setting.EXPIRED], Expired.DROP)
        # The time of sending: of plain messages, of those with a priority, and of leased ones.
        leased = [lease.message for lease in executor.leases.by_delivery.values()]
        for found in (ready(b"sessions"), ready(b"later"), leased):
            self.assertEqual({message.sent_ms > 0 for message in found}, {True})
        # A history keeps the first event, and is limited by count and by bytes of text.
        for name, kept in ((b"many failures", range(5, 20)), (b"long reasons", range(5, 8))):
            self.assertEqual(
                [int(event.text.split()[0]) for event in ready(name)[0].history], [0, *kept]
            )
        closed = {
            name.strip(): last for name, last, _ in map(ROW.unpack, machine.sessions.closed.rows())
        }
        self.assertEqual((closed[b"closed"], closed[b"reopened"]), (2, 0))
        for name, status in ((b"lease", 255), (b"lease with", 253), (b"transaction", 254)):
            (reply,) = machine.sessions.by_id[name.ljust(16)].replies
            self.assertTrue(keptleases.is_kept(reply))
            self.assertEqual(reply[keptleases._STATUS_AT], status)
        self.assertEqual(
            [wait.tells_sent for wait in executor.waits.pending.values() if wait.lease_ms], [True]
        )

    def test_a_snapshot_beside_the_log(self):
        addresses = self.start("snapshot")
        self.assert_reply_is_kept(addresses, "alone")
        self.assert_listing(addresses, "alone")

    def test_messages_that_are_older_than_version_3(self):
        inspected = self.said["upgraded"]["listing"]["queues"]["Käse/1"]["inspected"]
        self.assertEqual(
            [message["sent_ms"] > 0 for message in inspected], [False] * 4 + [True] * 2
        )
        self.assert_listing(self.start("upgraded"), "upgraded")

    def test_the_plots(self):
        said = self.said["plots"]
        for lines in said["lines"].values():
            for points in lines.values():
                self.assertTrue(any(point and all(point) for point in points))
            self.assertGreaterEqual(sum(map(bool, lines["10"])), 3)
        self.assertGreaterEqual(len(said["events"]), 3)
        self.assertEqual(plot_lines(self.path("plots"), said["time"]), said["lines"])
        with Rings(self.path("plots")) as rings:
            self.assertFalse(rings.begin(bytes.fromhex(said["cluster_id"])))
            self.assertEqual(
                Events(rings).all,
                [  # the dashboard rewords stored outages
                    event | {"text": event["text"].replace(" fell silent", " became unreachable")}
                    for event in said["events"]
                ],
            )


if __name__ == "__main__":
    unittest.main()
