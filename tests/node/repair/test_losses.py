"""Damaged pages that no other node has: the start of a sole member, and restores."""

import contextlib
import itertools
import json
import random
import tempfile
import unittest
from pathlib import Path

from raftnet.errors import StorageError
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.repair.alone import repair_alone
from raftnet.node.snapshots.rebuild import rebuild
from raftnet.node.snapshots.restore import LOST_NAME, restore
from raftnet.storage.disk import Disk
from raftnet.storage.pagetable import SUSPECT_NAME
from raftnet.storage.store import Store
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from tests.node.repair.damagedpages import DamageCase
from tests.support.replicas import InlinePages

MARK, SESSION = b"<placeholder>", b"s" * 16


class LossCase(DamageCase):
    def request(self, sequence, command):
        """Each request confirms the reply before it."""
        self.nodes.answer_to(
            self.node,
            Kind.REQUEST,
            requests.encode_request(SESSION, sequence, sequence - 1, [command]),
        )


class TestAlone(LossCase):
    def start_damaged(self):
        self.repair(self.stop_damaged())
        self.node.start()

    def stop_damaged(self):
        self.spoil(self.node, 40)
        self.node.disk.kill()
        self.node.disk.put(SUSPECT_NAME, b"")
        return self.node.disk

    def repair(self, disk):
        if (store := Store.open(disk, int, len)).damaged_pages:
            repair_alone(store, self.nodes.config, InlinePages(disk), MARK, len)

    def test_a_power_loss_at_any_operation_does_no_harm(self):
        self.prepare(1)
        self.execute(
            commands.encode_dequeue(b"q", 50),
            commands.encode_enqueue(b"q", newer := [b"n" * 5_000] * 9),
        )
        stopped, chosen = self.stop_damaged(), random.Random(1)
        self.bodies[:50] = newer
        for operation in itertools.count(1):
            disk = stopped.crash(max)
            disk.fail_at(operation, dies=True)
            with contextlib.suppress(StorageError):
                self.repair(disk)
            self.repair(after := disk.crash(chosen.randint))
            self.assert_holds_backlog(rebuild(after, self.nodes.config).machine)
            if not disk.failures:
                break
        self.assertGreater(operation, 30)

    def test_consumed_messages_cost_nothing(self):
        self.prepare(1)
        self.request(1, commands.encode_dequeue(b"q", 50))
        self.request(2, commands.encode_enqueue(b"q", newer := [b"n" * 5_000] * 9))
        self.start_damaged()
        store = self.node.state.store
        self.assertEqual(store.log_base_index, store.snapshot.meta.index)
        self.bodies[:50] = newer
        self.assert_repaired()
        self.assertNotIn(MARK, b"".join(map(self.node.disk.get, self.node.disk.list())))

    def test_a_whole_log_has_every_message(self):
        self.prepare(1, tail_bytes=1 << 20)
        self.start_damaged()
        self.assert_repaired()

    def test_a_placeholder_in_a_queue_or_reply_stops_the_start(self):
        for count, text in ((10, r"4 message\(s\) and save"), (50, "stored replies to 1 request")):
            self.prepare(1)
            self.request(1, commands.encode_dequeue(b"q", count))
            before = self.node.disk.get("snapshot")
            self.assertRaisesRegex(StorageError, text + ".* --accept-loss", self.start_damaged)
            self.assertEqual(self.node.disk.get("snapshot"), before)


class TestRestore(LossCase):
    def setUp(self):
        self.prepare(1)
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def restored(self, name="", accepts_loss=False):
        """Return the bodies in the new cluster's queue, and the ids that are listed as lost."""
        for each in self.node.disk.list():
            (self.folder / each).write_bytes(self.node.disk.get(each))
        with tempfile.TemporaryDirectory() as new:
            restore(
                Disk(new),
                str(self.folder / name),
                "127.0.0.1:1",
                lambda: 1,
                self.nodes.config,
                len,
                accepts_loss=accepts_loss,
            )
            machine, listing = rebuild(Disk(new), self.nodes.config).machine, Path(new, LOST_NAME)
            lines = listing.read_text().splitlines() if listing.exists() else []
        self.assertNotIn(b" " * 100, b"".join(encode_state(machine)))  # of a placeholder
        found = commands.decode_messages(machine.read(commands.encode_peek(b"q", 999))[1])
        return [body for _, body in found], [json.loads(line)["id"] for line in lines]

    def assert_loses_one_page(self):
        self.spoil(self.node, 40)
        self.assertRaisesRegex(StorageError, "add --accept-loss to give up 4 ", self.restored)
        bodies, lost = self.restored(accepts_loss=True)
        self.assertEqual((len(lost), 41 in lost), (4, True))
        self.assertEqual(bodies, [body for n, body in enumerate(self.bodies, 1) if n not in lost])

    def test_only_the_option_drops_messages(self):
        self.assert_loses_one_page()

    def test_the_rest_of_an_unconfirmed_dequeue_returns(self):
        self.request(1, commands.encode_dequeue(b"q", 50))
        self.assert_loses_one_page()

    def test_so_does_the_rest_of_a_transaction(self):
        self.request(1, commands.encode_execute([commands.encode_dequeue(b"q", 30)] * 2))
        self.assert_loses_one_page()

    def test_a_peek_returns_nothing_twice(self):
        self.request(1, commands.encode_peek(b"q", 50))
        self.assert_loses_one_page()

    def test_consumed_messages_need_no_option(self):
        self.execute(commands.encode_dequeue(b"q", 50))
        self.spoil(self.node, 40)
        self.assertEqual(self.restored(), (self.bodies[50:], []))

    def test_files_that_were_set_aside(self):
        self.execute(commands.encode_dequeue(b"q", 5))  # only in the log
        self.node.disk.kill()
        Store.set_aside(self.node.disk, ["127.0.0.1:2"], bytes(16))
        self.node.start()
        for name in ("", "damaged-1"):
            self.assertEqual(self.restored(name), (self.bodies[5:], []))
        self.assertRaisesRegex(StorageError, "no such file", self.restored, "damaged-2")


if __name__ == "__main__":
    unittest.main()
