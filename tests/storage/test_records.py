"""The bytes of records as a read-only tool sees them, and what a start hands to the core."""

import random
import sys
import time
import unittest
from unittest import mock

from raftnet.errors import CorruptFileError, StorageError
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.storage import records
from raftnet.storage.logfile import LOG_NAME, LogFile
from tests.storage.building import (NODE_ID, copy_files, create_log, entries, entry,
                                    logs_without_room, nothing)
from tests.support import timelimits
from tools.simulation.disk import SimulatedDisk


def setUpModule():
    unittest.enterModuleContext(logs_without_room())


def _reader(data: bytes):
    return lambda offset, count: data[offset:offset + count]


def _log_bytes(*batches) -> bytes:
    disk = SimulatedDisk()
    log = LogFile.create(disk, 1)
    for batch in batches:
        log.append(batch)
    return disk.get(LOG_NAME)


class RecordsTest(unittest.TestCase):

    def test_every_record_is_seen_with_the_offset_known_durable_then(self):
        data = _log_bytes(entries(1, 2), entries(3, 3), entries(2, 2, term=2))
        seen = list(records.scan_records(_reader(data), len(data)))
        self.assertEqual([e.index for _, _, e in seen], [1, 2, 3, 2])
        self.assertEqual([e for _, _, e in seen[:2]], entries(1, 2))
        offsets = [offset for offset, _, _ in seen]
        self.assertEqual(offsets[0], records.HEADER_BYTES)
        self.assertEqual([synced for _, synced, _ in seen],
                         [offsets[0], offsets[0], offsets[2], offsets[3]])

    def test_records_across_the_edges_of_the_reads(self):
        data = _log_bytes(entries(1, 9, payload_bytes=50), [entry(10, 1, b"x" * 5000)],
                          entries(11, 12))
        whole = list(records.scan_records(_reader(data), len(data)))
        self.assertEqual(len(whole), 12)
        damaged = bytearray(data)
        damaged[whole[2][0]] ^= 1
        for chunk in range(1, 300):
            with mock.patch.object(records, "CHUNK_BYTES", chunk):
                self.assertEqual(list(records.scan_records(_reader(data), len(data))), whole)
                if chunk > records.RECORD_HEAD_BYTES:
                    found = records.find_voucher(_reader(damaged), len(data), whole[2][0])
                    self.assertEqual(found, whole[9][0])

    def test_bytes_that_are_no_record_are_the_last_value(self):
        data = _log_bytes(entries(1, 3))
        whole = list(records.scan_records(_reader(data), len(data)))
        damaged = bytearray(data)
        damaged[-1] ^= 1
        seen = list(records.scan_records(_reader(damaged), len(data)))
        self.assertEqual(seen[:2], whole[:2])
        self.assertEqual(seen[2], (whole[2][0], "the entry's checksum does not match",
                                   None))
        self.assertEqual(seen[3:], [])

    def test_a_copy_of_a_record_inside_a_message_vouches_for_nothing(self):
        inner = _log_bytes(entries(1, 3), entries(4, 4))
        data = _log_bytes([entry(1, 1, inner * 3)])
        self.assertIsNone(records.find_voucher(_reader(data), len(data), records.HEADER_BYTES))

    @timelimits.only_measured
    def test_a_search_through_many_megabytes_takes_no_seconds(self):
        data = _log_bytes(entries(1, 1)) + bytes(range(256)) * 80_000
        begin = time.process_time()
        self.assertIsNone(records.find_voucher(_reader(data), len(data), records.HEADER_BYTES))
        timelimits.at_most("CPU time to search 20 MB of a log", time.process_time() - begin, 1.0,
                           "s")

    def test_a_search_does_not_go_byte_by_byte(self):
        data, lines = _log_bytes(entries(1, 1)) + bytes(range(256)) * 4_000, []

        def trace(frame, event, argument):
            lines.append(event)
            return trace
        before = sys.gettrace()
        sys.settrace(trace)
        try:
            found = records.find_voucher(_reader(data), len(data), records.HEADER_BYTES)
        finally:
            sys.settrace(before)
        self.assertIsNone(found)
        self.assertLess(len(lines), len(data) // 1_000)

    def test_a_search_ends_where_the_file_was_cut_meanwhile(self):
        data, reads = bytes(1_000), []

        def read(offset: int, count: int) -> bytes:
            reads.append(offset)
            self.assertLess(len(reads), 100)
            return data[offset:offset + count]

        for offset in (100, 940, 999, 1_000, 5_000):
            reads.clear()
            self.assertIsNone(records.find_voucher(read, 3_000_000, offset))

    def test_header(self):
        data = records.encode_header(7, 3, 99)
        self.assertEqual(len(data), records.HEADER_BYTES)
        self.assertEqual(records.decode_header(data, "log"), (7, 3, 99))
        for offset in range(len(data)):
            flipped = bytearray(data)
            flipped[offset] ^= 1 << offset % 8
            for damaged in (bytes(flipped), data[:offset]):
                with self.assertRaises(CorruptFileError):
                    records.decode_header(damaged, "log")

    def test_header_of_another_format_is_named(self):
        with mock.patch.object(records, "FORMAT", 3):
            data = records.encode_header(0, 0, 1)
        with self.assertRaisesRegex(StorageError, "log: the file has format 3"):
            records.decode_header(data, "log")


def _replayed(disk, memory_bytes: int = 0):
    return LogFile.open(copy_files(disk), NODE_ID, nothing, memory_bytes)[1]


def _other(index: int, term: int, kind: int):
    return encode_entry(index, term, kind, b"%d@%d" % (index, term))


class ReplayTest(unittest.TestCase):

    def test_terms_come_in_runs_and_memberships_apart(self):
        disk = SimulatedDisk()
        create_log(disk, 10, 2).append(
            [_other(11, 2, EntryKind.MEMBERSHIP), *entries(12, 14, term=2),
             *entries(15, 16, term=5), _other(17, 6, EntryKind.MEMBERSHIP), *entries(18, 20, 6)])
        found = _replayed(disk)
        self.assertEqual(found[:4], (10, 2, [(15, 5), (17, 6)], [(11, b"11@2"), (17, b"17@6")]))

    def test_what_was_annulled_is_gone_from_all_of_it(self):
        disk = SimulatedDisk()
        log = create_log(disk)
        log.append([*entries(1, 3), _other(4, 2, EntryKind.MEMBERSHIP), *entries(5, 8, term=3)])
        log.append([_other(4, 4, EntryKind.EMPTY)])
        self.assertEqual(_replayed(disk, 1 << 20),
                         (0, 0, [(1, 1), (4, 4)], [],
                          [*entries(1, 3), _other(4, 4, EntryKind.EMPTY)]))

    def test_the_newest_entries_within_the_bytes(self):
        disk = SimulatedDisk()
        create_log(disk).append(entries(1, 100, payload_bytes=19))      # 60 bytes a record
        for memory_bytes, first in ((0, 100), (1, 100), (60, 100), (120, 99), (150, 99),
                                    (3_000, 51), (6_000, 1), (1 << 30, 1)):
            self.assertEqual(_replayed(disk, memory_bytes).entries,
                             entries(first, 100, payload_bytes=19), memory_bytes)

    def test_the_last_batch_is_among_them(self):
        for empties in (1, 5, 4_100):
            disk = SimulatedDisk()
            tail = [_other(index, 2, EntryKind.EMPTY) for index in range(7, 7 + empties)]
            create_log(disk).append(entries(1, 6) + tail)
            for memory_bytes in (0, 100):
                found = _replayed(disk, memory_bytes).entries
                self.assertEqual(found[-empties:], tail)
                self.assertLessEqual(found[0].index, 6)
                self.assertEqual([e.index for e in found],
                                 list(range(found[0].index, 7 + empties)))

    def test_it_stops_at_the_first_record_of_an_entry(self):
        disk = SimulatedDisk()
        log = create_log(disk)
        log.append(entries(1, 10))
        log.append(entries(5, 8, term=2))
        again = entries(7, 7, term=2)
        log.append(again, {id(again[0])})       # the same one once more, which annuls 8@2
        log.append(entries(8, 9, term=3))
        log.append(entries(10, 10, term=3))
        disk.spoil("log", log._offsets[-2] + 3)         # behind all that is asked for below
        with self.assertRaises(CorruptFileError):
            _replayed(disk, 1 << 20)
        for stop_at, expected in (((7, 1), entries(1, 7)),
                                  ((7, 2), entries(1, 4) + entries(5, 7, term=2)),
                                  ((8, 2), entries(1, 4) + entries(5, 8, term=2))):
            copy = copy_files(disk)
            found, replayed = LogFile.open(copy, NODE_ID, nothing, 1 << 20, stop_at=stop_at)
            self.assertEqual((replayed.entries, found.last), (expected, stop_at[::-1]))
            self.assertEqual(found.read(1, 99, 1 << 20), expected)
        with self.assertRaises(CorruptFileError):       # that one is not there
            LogFile.open(copy_files(disk), NODE_ID, nothing, 0, stop_at=(8, 4))

    def test_no_batch_at_all(self):
        disk = SimulatedDisk()
        tail = [_other(index, 2, EntryKind.EMPTY) for index in range(1, 9)]
        create_log(disk).append(tail)
        self.assertEqual(_replayed(disk).entries, tail)
        empty = SimulatedDisk()
        create_log(empty, 7, 2)
        self.assertEqual(_replayed(empty), (7, 2, [], [], []))

    def test_random_histories_with_any_memory(self):
        for seed in range(200):
            chance = random.Random(seed)
            disk = SimulatedDisk()
            log = create_log(disk)
            current, term = [], 1
            for _ in range(chance.randint(1, 25)):
                first = len(current) + 1
                if current and chance.randint(0, 3) == 0:
                    term += 1
                    first = chance.randint(1, len(current))
                new = [encode_entry(first + n, term, chance.randint(0, 2), b"x" * chance.randint(
                    0, 40)) for n in range(chance.randint(1, 4))]
                current[first - 1:] = new
                log.append(new)
            found = _replayed(disk, chance.randint(0, 500))
            runs, last = [], 0
            for e in current:
                if e.term != last:
                    runs.append((e.index, e.term))
                    last = e.term
            self.assertEqual(found.term_runs, runs)
            self.assertEqual(found.memberships, [(e.index, e.payload) for e in current
                                                 if e.kind == EntryKind.MEMBERSHIP])
            count = len(found.entries)
            self.assertEqual(found.entries, current[len(current) - count:])
            kinds = {e.kind for e in found.entries}
            self.assertTrue(EntryKind.BATCH in kinds or count == len(current))


if __name__ == "__main__":
    unittest.main()
