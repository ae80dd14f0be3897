"""A snapshot that refers to page files, and the complete form that followers and backups get."""

import random
import unittest
from unittest import mock
from zlib import crc32

from raftnet.errors import CorruptFileError, DamagedError
from raftnet.storage import snapshot
from raftnet.storage.pagetable import ROW, Place, extend_checksum
from raftnet.storage.snapshot import SnapshotFile, write_referring, write_snapshot
from tests.storage.building import CLUSTER_ID, MEMBERSHIP, PIECES, disk_with
from tools.simulation.disk import SimulatedDisk


def written(disk, name, pieces, places=()):
    write_snapshot(disk, name, 7, 3, 1, MEMBERSHIP, 99, CLUSTER_ID, pieces, places)
    return SnapshotFile.open(disk, name)


class ChecksumTest(unittest.TestCase):
    def test_it_equals_the_checksum_of_the_bytes(self):
        chance = random.Random(1)
        for size in (0, 1, 1023, 1024, 1025, 131_072, *chance.sample(range(2_000_000), 5)):
            data = chance.randbytes(size)
            for before in (0, 0xFFFFFFFF, chance.getrandbits(32)):
                self.assertEqual(extend_checksum(before, size, crc32(data)), crc32(data, before))


class CompleteFormTest(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch.object(snapshot, "_TABLE_BYTES", 2 * ROW.size))
        chance, self.disk = random.Random(2), SimulatedDisk()
        for number in (1, 2):
            self.disk.put(f"pages-{number}", chance.randbytes(100))
        rows = (2, 50, 30), (1, 0, 1), (1, 60, 40), (2, 0, 17), (1, 10, 9)
        self.pages = [
            self.disk.get(f"pages-{number}")[offset : offset + size]
            for number, offset, size in rows
        ]
        self.places = [Place(*row, crc32(page)) for row, page in zip(rows, self.pages, strict=True)]
        self.file = written(self.disk, "snapshot", PIECES, self.places)

    def test_the_file_has_the_pieces_and_the_table(self):
        self.assertEqual((list(self.file.pieces()), self.file.pages), (PIECES, self.places))
        self.assertEqual(self.file.file_bytes, len(self.disk.get("snapshot")))
        self.file.verify_checksum()
        self.assertTrue(self.file.is_unchanged())

    def test_every_range_is_that_of_a_file_with_the_pages(self):
        whole = written(self.disk, "whole", [*PIECES, *self.file.page_pieces()])
        self.assertEqual(list(whole.pieces())[len(PIECES) :], [page + b"\0" for page in self.pages])
        self.assertEqual(self.file.meta, whole.meta)
        data = self.disk.get("whole")
        for offset in range(len(data) + 1):
            for count in (0, 1, 9, 50, len(data)):
                self.assertEqual(self.file.read(offset, count), data[offset : offset + count])

    def test_the_complete_form_becomes_the_page_file_of_an_equal_snapshot(self):
        data = self.file.read(0, self.file.meta.size)
        disk = disk_with("pages-7", data)
        whole = SnapshotFile.open(disk, "pages-7")
        places = [
            whole.page_place(*block)._replace(file=7)
            for block in whole.blocks()
            if block[2] not in PIECES
        ]
        write_referring(disk, "snapshot", places)
        file = SnapshotFile.open(disk, "snapshot")
        self.assertEqual((file.meta, file.pages), (self.file.meta, places))
        self.assertEqual(file.read(0, len(data)), data)
        self.assertEqual(disk.used_bytes("pages-7"), len(data) - places[0].offset)

    def test_every_flipped_bit_of_the_file_is_found(self):
        data = self.disk.get("snapshot")
        for position in range(len(data)):
            damaged = bytearray(data)
            damaged[position] ^= 1 << position % 8
            with self.assertRaises(CorruptFileError, msg=position):
                SnapshotFile.open(disk_with("s", bytes(damaged)), "s").verify_checksum()

    def test_a_damaged_page_is_found_here_and_by_the_receiver(self):
        self.disk.spoil("pages-1", 70)
        with self.assertRaisesRegex(CorruptFileError, "pages-1: damaged at byte 60"):
            list(self.file.page_pieces())
        received = disk_with("s", self.file.read(0, self.file.meta.size))
        self.assertRaises(CorruptFileError, SnapshotFile.open(received, "s").verify)
        self.disk.lose("pages-2")
        with self.assertRaisesRegex(DamagedError, "pages-2: the file is missing"):
            list(self.file.page_pieces())

    def test_a_page_cannot_imitate_the_footer(self):
        page = self.disk.get("snapshot")[: -snapshot.END_BYTES]
        self.disk.put("pages-3", page)
        file = written(self.disk, "other", PIECES, [Place(3, 0, len(page), crc32(page))])
        received = SnapshotFile.open(disk_with("s", file.read(0, file.meta.size)), "s")
        self.assertEqual((received.pages, received.meta), ([], file.meta))


if __name__ == "__main__":
    unittest.main()
