"""A running node replaces a damaged log or snapshot, wherever it meets the damage."""

import unittest
from unittest import mock

from raftnet.errors import CorruptFileError, ErrorCode
from raftnet.machine.snapshot.state import encode_state
from raftnet.storage.spotcheck import spot_check
from raftnet.wire import commands, requests, snapshots
from raftnet.wire.frames import Kind
from tests.node.snapshots.test_snapshots import ADDRESSES, SnapshotCase, small
from tests.storage.building import (
    compact_job,
    entries,
    founded,
    install_job,
    job,
    open_store,
)
from tools.simulation.disk import SimulatedDisk

MESSAGES = [b"<message %02d>" % number + b"." * 50 for number in range(30)]


class RunningTest(SnapshotCase):
    def start(self, count, **limits):
        config = small(log_bytes_min=1 << 30, **limits)
        config.raft.log_memory_bytes_max = 500
        self.nodes = self.begin(config, ADDRESSES[:count])
        self.node = self.nodes.serving()
        self.others = [node for node in self.nodes.alive() if node is not self.node]
        self.node_id = self.node.state.node_id
        for message in MESSAGES:
            self.pass_messages(self.nodes, 1, message)

    def spoil(self, name, text):
        self.node.disk.spoil(name, self.node.disk.get(name).index(text))

    def wait(self, duration_ms):
        end_ms = self.node.clock_ms + duration_ms
        self.nodes.run_until(lambda: self.node.clock_ms >= end_ms)

    def wait_repaired(self):
        self.nodes.run_until(
            lambda: any("replaced the damaged files" in line for line in self.node.lines.lines)
        )

    def restart(self):
        self.nodes.kill(self.node.begin.address)
        self.node.disk = self.node.disk.crash(min)
        self.nodes.revive(self.node.begin.address)

    def assert_repaired(self):
        self.wait_repaired()
        self.nodes.run_until(self.nodes.settled)
        self.restart()
        self.nodes.run_until(self.nodes.settled)
        self.assertEqual(self.node.state.node_id, self.node_id)
        for node in self.nodes.alive():
            state = b"".join(encode_state(node.state.machine))
            self.assertEqual([message for message in MESSAGES if message not in state], [])

    def refill_follower(self):
        self.nodes.kill(self.others[0].begin.address)
        self.others[0].disk = SimulatedDisk()
        self.nodes.revive(self.others[0].begin.address)

    def test_a_compaction_meets_damage_in_the_tail(self):
        self.start(1)
        self.spoil("log", MESSAGES[-2])
        self.read_snapshot(self.nodes, self.node)
        self.assert_repaired()

    def test_a_refill_meets_damage_in_the_log(self):
        self.start(3)
        self.spoil("log", MESSAGES[5])
        self.refill_follower()
        self.assert_repaired()

    def test_a_refill_meets_a_read_error_in_the_snapshot(self):
        self.start(3)
        self.read_snapshot(self.nodes, self.node)
        self.node.disk.make_unreadable("snapshot", 500, 600)
        self.refill_follower()
        self.assert_repaired()

    def test_a_backup_is_told_to_start_again(self):
        self.start(1)
        taken, data = self.read_snapshot(self.nodes, self.node)
        self.spoil("snapshot", MESSAGES[5])
        request = snapshots.encode_read_snapshot(taken.index, 0, taken.size)
        self.assert_error(
            self.nodes.answer_to(self.node, Kind.READ_SNAPSHOT, request), ErrorCode.NO_SNAPSHOT
        )
        self.assertEqual(self.read_snapshot(self.nodes, self.node), (taken, data))
        self.assert_repaired()

    def test_a_client_that_reads_the_log_does_not_end_the_node(self):
        self.start(1)
        self.spoil("log", MESSAGES[5])
        self.assert_error(
            self.nodes.answer_to(self.node, Kind.LOG, requests.encode_log(True, 1, 100)),
            ErrorCode.NOT_READY,
        )
        self.assert_repaired()

    def test_the_hourly_check_reads_unchanged_files_and_writes_nothing(self):
        for name, text in (("snapshot", MESSAGES[5]), ("log", MESSAGES[-2]), ("log", b"RREC")):
            with self.subTest(name=name, text=text):
                self.start(1, check_ms=1_000)
                self.read_snapshot(self.nodes, self.node)
                self.wait(2_000)
                with mock.patch.object(self.node.disk, "write_at", side_effect=AssertionError):
                    self.wait(2_000)
                self.spoil(name, text)
                self.assert_repaired()

    def test_an_empty_log_is_replaced_too(self):
        self.start(1, tail_bytes=0, check_ms=1_000)
        self.read_snapshot(self.nodes, self.node)
        self.wait(2_000)
        self.spoil("log", b"LOG")
        self.assert_repaired()

    def test_an_uncommitted_entry_is_written_again(self):
        self.start(3)
        for node in self.others:
            self.nodes.kill(node.begin.address)
        self.nodes.ask(
            self.node,
            Kind.REQUEST,
            requests.encode_request(
                requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"q", [b"uncommitted"])]
            ),
        )
        self.nodes.run_until(lambda: b"uncommitted" in self.node.disk.get("log"))
        self.spoil("log", b"uncommitted")
        spot_check(self.node.state.store)
        self.wait_repaired()
        self.restart()
        log = self.node.state.raft.log
        self.assertIn(b"uncommitted", log.entry(log.last_index).data)

    def test_a_node_stops_if_only_the_damaged_log_had_an_entry(self):
        self.start(3)
        for node in self.others:
            self.nodes.kill(node.begin.address)
        self.restart()
        self.spoil("log", MESSAGES[5])
        self.node.replica.snapshots.scrub.start()
        with self.assertRaisesRegex(CorruptFileError, "log: damaged at byte"):
            self.wait(2_000)

    def test_the_log_stays_until_a_snapshot_succeeds(self):
        self.start(1)
        self.spoil("log", MESSAGES[-1])
        spot_check(self.node.state.store)
        with mock.patch.object(
            self.nodes,
            "make_snapshot",
            lambda node, order: node.replica.snapshots.failed(order, "no room"),
        ):
            self.wait(5_000)
        self.assertEqual(self.node.state.store.log_base_index, 0)
        self.assertIn("keep this node running", self.node.replica.reads.status().note)
        self.assert_repaired()


class SparesTest(unittest.TestCase):
    def setUp(self):
        self.disk = SimulatedDisk()
        self.store = founded(self.disk)
        self.store.perform([job(entries(2, 9))])
        self.disk.make_unreadable("log", self.store.log_bytes - 100, 4_096)
        spot_check(self.store)

    def assert_log(self, expected):
        found = open_store(self.disk.crash(min)).read_entries(6, 1 << 20)
        self.assertEqual([entry.data for entry in found], [entry.data for entry in expected])
        self.assertEqual(self.store.damaged_files, [])

    def test_an_installation_keeps_later_entries(self):
        jobs = install_job(self.store, self.disk, 5, 1)
        jobs[-1].spares = entries(8, 9)
        self.store.perform(jobs)
        self.assert_log(entries(6, 9))

    def test_entries_that_arrive_meanwhile_land_in_the_bad_sector(self):
        compaction = compact_job(self.disk, 5, 1, 5)
        compaction.spares = entries(6, 9)
        self.store.perform([compaction, job(entries(9, 11, term=2), 2)])
        self.assertTrue(self.store.compaction_step())
        self.assert_log(entries(6, 8) + entries(9, 11, term=2))


if __name__ == "__main__":
    unittest.main()
