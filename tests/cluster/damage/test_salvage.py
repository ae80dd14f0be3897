"""How much of a damaged directory a restore saves, and when it reports a loss."""

import unittest

from raftnet.errors import DamagedError
from raftnet.raft.types import Job
from raftnet.storage.records import HEADER_BYTES, encode_header
from raftnet.storage.salvage import salvage
from raftnet.storage.snapshot import write_snapshot
from tests.storage.building import (
    MEMBERSHIP,
    NODE_ID,
    compact_job,
    copy_files,
    entries,
    founded,
    job,
    make_snapshot,
)
from tools.simulation.disk import SimulatedDisk


class SalvageTest(unittest.TestCase):
    """Entries 1 to 12, each in a write of its own, and a snapshot up to entry 6."""

    def setUp(self):
        self.disk = SimulatedDisk()
        self.store = founded(self.disk)
        self.ends = {1: self.store.log_bytes}  # of each entry's newest record
        self.append(entries(2, 12))
        self.compact(0)

    def append(self, new_entries):
        for entry in new_entries:
            self.store.perform([job([entry], entry.term)])
            self.ends[entry.index] = self.store.log_bytes
        self.store.raise_floor()

    def compact(self, base_index):
        self.store.perform([compact_job(self.disk, 6, 1, base_index)])
        self.assertTrue(self.store.compaction_step())

    def spoil(self, index):
        self.disk.spoil("log", self.ends[index] - 1)

    def assert_saves(self, expected, is_loss, disk=None):
        saved = salvage(disk or self.disk)
        found = saved.log.read(7, 99, 1 << 20)
        self.assertEqual([entry.data for entry in found], [entry.data for entry in expected])
        self.assertEqual(bool(saved.loss), is_loss, saved.error)
        return saved

    def last_before(self, offset):
        return max((index for index, end in self.ends.items() if end <= offset), default=0)

    def test_damage_at_any_byte_costs_only_needed_entries_from_there_on(self):
        for offset in range(self.ends[12]):
            disk = copy_files(self.disk)
            disk.spoil("log", offset)
            is_needed = offset >= self.ends[6]
            last = self.last_before(offset) if is_needed else 12
            self.assert_saves(entries(7, last), is_needed, disk)

    def test_a_log_that_is_cut_at_any_byte_is_a_loss(self):
        for size in range(self.ends[12]):
            disk = copy_files(self.disk, log=self.disk.get("log")[:size])
            saved = self.assert_saves(entries(7, self.last_before(size)), True, disk)
            self.assertIn("the log had reached entry 12", saved.loss)

    def test_an_interrupted_write_is_no_loss(self):
        self.store.perform([job(entries(13, 15))])
        self.disk.spoil("log", self.ends[12] + 20)
        self.assert_saves(entries(7, 12), False)

    def test_without_meta_later_records_show_the_loss(self):
        self.disk.lose("meta")
        self.assert_saves(entries(7, 12), False)
        self.spoil(9)
        self.assert_saves(entries(7, 8), True)
        self.disk.cut("log", HEADER_BYTES)
        self.assert_saves([], True)
        self.disk.lose("log")
        self.assertEqual(self.assert_saves([], True).loss, "any writes from entry 7 on")

    def test_an_unreadable_last_write_is_a_loss(self):
        self.store.perform([job(entries(13, 13, payload_bytes=5_000))])
        self.disk.make_unreadable("log", 4_096, 8_192)
        self.assertIn("cannot read", self.assert_saves(entries(7, 12), True).error)

    def test_damage_in_entries_that_were_replaced_costs_nothing(self):
        self.spoil(10)
        self.append(entries(9, 11, term=2))
        self.assert_saves(entries(7, 8) + entries(9, 11, term=2), False)

    def test_entries_are_not_joined_across_a_lost_replacement(self):
        self.append(entries(12, 14, term=2))
        self.spoil(12)
        self.assert_saves(entries(7, 12), True)

    def test_a_log_from_entry_1_on_needs_no_snapshot(self):
        self.disk.spoil("snapshot", 200)
        self.assertIsNone(self.assert_saves(entries(7, 12), False).snapshot)

    def test_a_compacted_log_needs_a_snapshot_that_it_continues(self):
        self.compact(4)
        self.disk.spoil("snapshot", 200)
        with self.assertRaisesRegex(DamagedError, "snapshot: damaged at byte"):
            salvage(self.disk)
        for index, term, last_index in ((4, 1, 12), (3, 1, 3), (8, 2, 8)):
            make_snapshot(self.disk, "snapshot", index, term)
            saved = salvage(self.disk)
            self.assertEqual(
                (saved.log.last_index, bool(saved.loss)), (last_index, last_index < 12)
            )

    def test_a_snapshot_is_not_joined_to_the_log_of_another_history(self):
        self.append(entries(13, 14, term=3))
        make_snapshot(self.disk, "snapshot", 12, term=2)
        self.assert_saves([], True)
        self.assertEqual(salvage(self.disk).log.last_index, 12)
        write_snapshot(self.disk, "snapshot", 6, 1, 1, MEMBERSHIP, 0, bytes(16), [b"other cluster"])
        self.assertIsNone(salvage(self.disk).snapshot)

    def test_an_interrupted_installation_is_no_loss(self):
        make_snapshot(self.disk, "snapshot", 20)
        self.assert_saves([], True)
        self.disk.put("log.new", encode_header(20, 1, NODE_ID))
        self.assert_saves([], False)

    def test_a_tail_that_raft_has_dropped_is_no_loss(self):
        self.store.perform([Job(1, None, entries(9, 9), rewound=True)])
        self.assert_saves(entries(7, 9), False)


if __name__ == "__main__":
    unittest.main()
