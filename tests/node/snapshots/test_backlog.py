"""Snapshots beside a paged backlog: what they write, pin and send, and when they are due."""

import random
import unittest
from dataclasses import replace
from unittest import mock

from raftnet.config import PagingConfig
from raftnet.errors import DamagedError, StorageError
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.rebuild import load_machine
from raftnet.storage.pagetable import SUSPECT_NAME, file_number
from raftnet.storage.snapshot import SnapshotFile
from raftnet.storage.store import Store
from raftnet.wire import commands, kvcommands, requests, snapshots
from raftnet.wire.frames import Kind
from tests.node.snapshots.test_snapshots import ADDRESSES, SnapshotCase, small
from tests.storage.building import disk_with

BODY_BYTES, BODIES = 500, 120
NEVER = 1 << 30


def page_bytes(node):
    """Return the bytes in the page files that are not in a hole."""
    return sum(
        len(node.disk.get(name).replace(b"\0", b""))
        for name in node.disk.list()
        if file_number(name)
    )


class BacklogCase(SnapshotCase):
    def start(self, addresses=ADDRESSES[:1], **limits):
        paging = PagingConfig(share_bytes=4_000, page_bytes=1_999, write_bytes=1, check_bytes=0)
        config = small(**{"paged_message_bytes": 0} | limits)
        self.nodes = self.begin(replace(config, paging=paging), addresses)
        self.node = self.nodes.serving()
        chance = random.Random(1)
        self.bodies = [chance.randbytes(BODY_BYTES // 2).hex().encode() for _ in range(BODIES)]

    def fill(self):
        for first in range(0, BODIES, 10):
            self.assert_enqueued(self.nodes.enqueue(self.node, *self.bodies[first : first + 10]))

    def execute(self, *each):
        kind, body = self.nodes.answer_to(
            self.node, Kind.REQUEST, requests.encode_request(requests.NO_SESSION, 1, 0, list(each))
        )
        self.assertEqual(kind, Kind.REPLY, body)
        return body

    def write_log(self, count):
        for _ in range(count):
            self.execute(kvcommands.encode_kv_put(b"key", bytes(200)))

    def take(self):
        kind, body = self.nodes.answer_to(
            self.node, Kind.TAKE_SNAPSHOT, snapshots.encode_take_snapshot(True)
        )
        self.assertEqual(kind, Kind.SNAPSHOT_TAKEN, body)
        return snapshots.decode_snapshot_taken(body)

    def wait(self, duration_ms):
        end_ms = self.node.clock_ms + duration_ms
        self.nodes.run_until(lambda: self.node.clock_ms >= end_ms, duration_ms + 1_000)

    def assert_holds_backlog(self, machine):
        state = b"".join(encode_state(machine))
        self.assertEqual([body for body in self.bodies if body not in state], [])

    def count_lines(self, text, node=None):
        return sum(text in line for line in (node or self.node).lines.lines)


class TestPages(BacklogCase):
    def test_a_snapshot_refers_to_the_pages_and_a_restart_writes_none(self):
        self.start()
        self.fill()
        taken = self.take()
        self.assertGreater(taken.size, BODIES * BODY_BYTES)
        self.assertLess(len(self.node.disk.get("snapshot")), BODIES * BODY_BYTES // 5)
        before = self.node.disk.get("pages-1")
        self.node.disk = self.node.disk.crash(lambda low, high: low)  # loses all unsynced data
        self.node.start()
        self.assertEqual(self.node.disk.get("pages-1")[: len(before)], before)
        self.assertLess(page_bytes(self.node), BODIES * BODY_BYTES)
        self.assert_holds_backlog(self.node.state.machine)

    def test_pages_are_freed_only_by_a_newer_snapshot(self):
        self.start(log_bytes_min=NEVER, small_state_bytes=0, kept_ms=0, shrink_factor=NEVER)
        self.fill()
        self.take()
        before = page_bytes(self.node)
        self.execute(commands.encode_dequeue(b"q", BODIES))
        self.wait(2_000)
        self.assertEqual(page_bytes(self.node), before)
        self.take()
        self.nodes.run_until(lambda: page_bytes(self.node) == 0)

    def test_a_backup_stays_whole_while_the_backlog_drains(self):
        self.start(small_state_bytes=0)
        self.fill()
        taken, data = self.take(), b""
        while len(data) < taken.size:
            self.execute(commands.encode_dequeue(b"q", 20))
            self.take()
            self.wait(600)
            data += snapshots.decode_snapshot_part(
                self.nodes.answer_to(
                    self.node,
                    Kind.READ_SNAPSHOT,
                    snapshots.encode_read_snapshot(taken.index, len(data), 7_000),
                )[1]
            ).data
        backup = SnapshotFile.open(disk_with("backup", data), "backup")
        self.assertEqual(backup.meta.checksum, taken.checksum)
        self.assert_holds_backlog(load_machine(backup, self.nodes.config))

    def test_a_quiet_node_saves_new_pages_early(self):
        for times, is_saved in ((6, False), (2, True)):
            self.start(log_bytes_min=times * BODIES * BODY_BYTES)
            self.fill()
            self.wait(2_000)
            self.assertEqual(self.node.replica.snapshots.index > 0, is_saved)

    def test_snapshots_are_rarer_beside_many_paged_messages(self):
        for weight, counts in ((0, range(3, 10)), (20, range(2))):
            self.start(paged_message_bytes=weight)
            self.fill()
            self.take()
            self.wait(1_000)
            before = self.count_lines("finished the snapshot")
            self.write_log(150)
            self.assertIn(self.count_lines("finished the snapshot") - before, counts)

    def test_a_dead_fork_is_replaced_by_a_replay(self):
        self.start()
        self.fill()
        self.take()
        self.write_log(1)
        real = self.nodes.make_snapshot

        def make_snapshot(node, order):
            if node.ports.capture is None:
                real(node, order)
            else:
                node.replica.snapshots.failed(order, "killed", has_died=True)

        with mock.patch.object(self.nodes, "make_snapshot", make_snapshot):
            self.take()
        self.assertEqual(self.node.state.store.snapshot.pages, [])
        self.node.restart()
        self.assert_holds_backlog(self.node.state.machine)

    def test_dead_forks_do_not_double_a_backlog_for_long(self):
        def make_snapshot(node, order):
            if node.ports.capture is not None and next(dies, False):
                node.replica.snapshots.failed(order, "killed", has_died=True)
            else:
                type(self.nodes).make_snapshot(self.nodes, node, order)

        for deaths in (2, 3, 4):
            self.start(log_bytes_min=NEVER, obsolete_bytes_min=1_000, retry_ms=6_000)
            self.fill()
            self.nodes.make_snapshot, dies = make_snapshot, iter([True] * deaths)
            self.take()
            self.assertEqual(bool(self.node.state.store.snapshot.pages), deaths == 2)
            self.nodes.run_until(lambda: self.node.state.store.snapshot.pages)

    def test_a_few_messages_do_not_keep_a_large_file(self):
        self.start(log_bytes_min=NEVER, page_slack_bytes=5_000)
        self.fill()
        self.wait(12_000)
        self.assertEqual(self.count_lines("finished the snapshot"), 0)
        self.execute(commands.encode_dequeue(b"q", BODIES - 12))
        del self.bodies[:-12]
        self.take()
        disk = self.node.disk
        self.nodes.run_until(
            lambda: (
                24 * BODY_BYTES
                > sum(len(disk.get(name)) for name in disk.list() if file_number(name))
            )
        )
        self.wait(20_000)
        self.assertEqual(self.count_lines("finished the snapshot"), 2)
        self.node.disk = disk.crash(min)
        self.node.start()
        self.assert_holds_backlog(self.node.state.machine)

    def test_a_damaged_page_is_found_in_the_background_and_at_the_next_start(self):
        self.start(verify_step_bytes=10_000, verify_pause_ms=1_000)
        self.fill()
        self.take()
        self.wait(9_000)
        self.node.disk.spoil("pages-1", 30_000)
        with self.assertRaisesRegex(StorageError, "pages-1: damaged at byte"):
            self.wait(9_000)
        self.node.restart()
        (place,) = self.node.state.store.damaged_pages
        self.assertIn(30_000 - place.offset, range(place.size))
        self.node.disk.kill()
        Store.set_aside(self.node.disk, [], bytes(16))
        self.assertEqual(
            [name for name in self.node.disk.list() if "pages" in name], ["damaged-1.pages-1"]
        )

    def test_a_fork_that_cannot_read_a_page_stops_the_node(self):
        """Before state version 5, it reads all pages. Any other error would leave the node running
        with a log that is never compacted."""
        with mock.patch.multiple("raftnet.node.state", STATE_VERSION=4, SERVED_SINCE=4):
            self.start(log_bytes_min=NEVER)
        self.fill()
        self.node.disk.spoil("snapshot.made-pages-1", 30_000)
        self.assertRaisesRegex(DamagedError, "pages-1: damaged at byte", self.take)

    def test_damage_outside_the_snapshot_is_repaired_from_the_log(self):
        self.start(log_bytes_min=NEVER)
        self.fill()
        self.node.disk.spoil("pages-1", 30_000)
        self.assertRaises(StorageError, self.execute, commands.encode_dequeue(b"q", BODIES))
        self.node.restart()
        self.assertFalse(self.node.disk.exists(SUSPECT_NAME))
        self.nodes.run_until(self.nodes.settled)


class TestAbsentMember(BacklogCase):
    def leave(self, **limits):
        self.start(ADDRESSES, **limits)
        self.fill()
        self.nodes.run_until(self.nodes.settled)
        self.absent = next(node for node in self.nodes.alive() if node is not self.node)
        self.nodes.kill(self.absent.begin.address)
        self.wait(3_000)

    def come_back(self):
        """Return whether the member needed the leader's snapshot."""
        self.nodes.revive(self.absent.begin.address)
        self.nodes.run_until(self.nodes.settled)
        self.assert_holds_backlog(self.absent.state.machine)
        return self.count_lines("installed the leader's snapshot", self.absent) > 0

    def test_the_log_is_kept_and_cut_after_the_return(self):
        self.leave()
        before = self.count_lines("finished the snapshot")
        self.write_log(150)
        self.assertIn(self.count_lines("finished the snapshot") - before, range(2, 15))
        self.assertFalse(self.come_back())
        self.write_log(1)
        self.nodes.run_until(lambda: self.node.state.store.log_bytes < 3_000)

    def test_the_log_is_not_kept_for_long(self):
        self.leave(absent_ms=2_000)
        self.write_log(150)
        self.assertTrue(self.come_back())

    def test_a_log_as_large_as_the_backlog_is_not_kept(self):
        self.leave()
        self.write_log(400)
        self.assertTrue(self.come_back())

    def test_the_received_file_becomes_a_page_file(self):
        self.leave(absent_ms=0, small_state_bytes=0)
        self.write_log(150)
        self.assertTrue(self.come_back())
        disk = self.absent.disk
        self.assertLess(len(disk.get("snapshot")), BODIES * BODY_BYTES // 5)
        self.nodes.run_until(lambda: page_bytes(self.absent) < 1.1 * BODIES * BODY_BYTES)
        self.absent.disk = disk.crash(lambda low, high: low)  # loses all unsynced data
        self.absent.start()
        self.assert_holds_backlog(self.absent.state.machine)

    def test_a_few_pages_beside_many_keys_are_copied(self):
        self.leave(absent_ms=0)
        self.execute(kvcommands.encode_kv_put(b"large", bytes(2 * BODIES * BODY_BYTES)))
        self.write_log(1)
        self.take()
        self.assertTrue(self.come_back())
        self.assertEqual(self.absent.state.store.snapshot.pages, [])

    def test_a_check_that_an_install_overtakes_is_no_failure(self):
        self.leave(absent_ms=0)
        self.write_log(150)
        self.nodes.revive(self.absent.begin.address)
        snapshots_of = self.absent.replica.snapshots
        order = snapshots_of._begin_order("")
        with mock.patch.object(self.nodes, "make_snapshot"):
            self.nodes.run_until(lambda: snapshots_of.index > order.index)
        snapshots_of.failed(order, "the entry is not available")
        self.assertEqual(snapshots_of.replay.failure, "")


class TestReplay(BacklogCase):
    def test_many_small_commands_cause_a_snapshot(self):
        for commands_max, is_taken in ((1_000, False), (400, True)):
            self.start(log_bytes_min=40_000, commands_max=commands_max)
            self.execute(*[kvcommands.encode_kv_put(b"k", b"")] * 500)
            self.wait(1_000)
            self.assertEqual(self.node.replica.snapshots.index > 0, is_taken)

    def test_each_snapshot_is_checked_at_most_once(self):
        self.start(check_ms=5_000, log_bytes_min=NEVER)
        self.fill()
        self.take()
        self.wait(12_000)
        self.assertEqual(self.count_lines("checked the snapshot"), 1)

    def test_a_failed_check_is_reported_and_a_new_snapshot_repairs_it(self):
        self.start(check_ms=20_000, log_bytes_min=NEVER)
        self.fill()
        with mock.patch("raftnet.machine.snapshot.sections.plain_of", lambda _: None):
            self.take()  # without the messages
        self.execute(commands.encode_dequeue(b"q", 1))
        del self.bodies[0]
        real, replay = self.nodes.make_snapshot, self.node.replica.snapshots.replay

        def make_snapshot(node, order):
            try:
                real(node, order)
            except StorageError as error:
                node.replica.snapshots.failed(order, str(error))

        self.nodes.make_snapshot = make_snapshot
        self.nodes.run_until(lambda: replay.failure)
        self.assertIn(
            b"could not reload this node's state",
            self.nodes.answer_to(self.node, Kind.STATUS, b"")[1],
        )
        self.nodes.run_until(lambda: not replay.failure)
        self.node.restart()
        self.assert_holds_backlog(self.node.state.machine)


if __name__ == "__main__":
    unittest.main()
