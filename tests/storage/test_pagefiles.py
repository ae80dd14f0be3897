"""PageFiles on real files: what comes back, what space is taken, and what errors do."""

import errno
import gc
import os
import random
import sys
import tempfile
import threading
import unittest
from unittest import mock
from zlib import crc32

from raftnet.errors import DamagedError, DiskFullError, StorageError
from raftnet.storage import disk, pagethread
from raftnet.storage.damage import is_provisional
from raftnet.storage.disk import Disk
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.pagetable import SUSPECT_NAME, Place
from tools.processes import wait_until

KIB = 1024
LIMIT_S = 30.0
PWRITE = os.pwrite
only_with_holes = unittest.skipUnless(sys.platform == "linux", "only Linux punches holes")


def pieces_of(*sizes):
    chance = random.Random(len(sizes))
    return [chance.randbytes(size) for size in sizes]


def failure(number):
    return OSError(number, os.strerror(number))


def writes_at_most(call_bytes, end=sys.maxsize, number=errno.ENOSPC):
    """Patch pwrite to write `call_bytes` per call, and to fail at the offset `end`."""

    def pwrite(descriptor, data, offset):
        if offset >= end:
            raise failure(number)
        return PWRITE(descriptor, data[: min(call_bytes, end - offset)], offset)

    return mock.patch.object(os, "pwrite", pwrite)


class FilesCase(unittest.TestCase):
    def setUp(self):
        self.directory = self.enterContext(tempfile.TemporaryDirectory())
        self.start().keep()

    def start(self, **options):
        self.disk = Disk(self.directory)
        self.addCleanup(self.disk.close_all)
        self.files = PageFiles(self.disk, **options)
        self.addCleanup(self.files.stop)
        return self.files

    def assert_hold(self, extents, pieces):
        self.assertEqual([self.files.read(extent) for extent in extents], pieces)

    def names(self):
        return sorted(os.listdir(self.directory))

    def taken_bytes(self):
        with open(self.disk.path("pages-1"), "rb") as file:
            os.fsync(file.fileno())  # some file systems count blocks only when they are written
            return 512 * os.fstat(file.fileno()).st_blocks

    def release_except(self, *indexes):
        self.files.release_except(indexes)
        self.files.wait()


class TestWriting(FilesCase):
    def test_pieces_come_back(self):
        pieces = pieces_of(1, 4095, 4096, 4097, 0, 70_000, 5)
        extents = self.files.write(pieces[:4]) + self.files.write([*map(bytearray, pieces[4:])])
        self.files.prefetch(extents)
        self.assert_hold(extents, pieces)
        self.assertEqual(self.files.read_part(extents[5], 4_000, 200), pieces[5][4_000:4_200])
        self.assertEqual(self.names(), ["pages-1"])
        self.assertEqual(self.files.live_bytes, sum(map(len, pieces)))

    def test_short_writes_are_continued(self):
        pieces = pieces_of(4096, 1, 9000, 8192, 300)
        for call_bytes in (999, 4096, 4097):
            with self.subTest(call_bytes), writes_at_most(call_bytes):
                self.assert_hold(self.files.write(list(pieces)), pieces)

    def test_temporary_files_have_no_name_and_need_no_directory(self):
        self.start(is_temporary=True)
        self.disk.directory = os.path.join(self.directory, "restored", "data")
        self.assert_hold(self.files.write([b"piece"]), [b"piece"])
        self.assertEqual(self.names(), [])

    def test_files_are_provisional_until_they_are_kept(self):
        extents = self.start().write([b"piece"])
        self.assertEqual([is_provisional(name) for name in self.names()], [True])
        self.assertFalse(self.files.keep())
        self.files.wait()
        self.assertEqual(
            (self.files.keep(), self.names(), self.files.missing()), (True, ["pages-1"], [])
        )
        self.assert_hold(extents, [b"piece"])

    def test_few_files_hold_a_large_backlog(self):
        self.files.FILE_BYTES = 4 * KIB
        pieces = pieces_of(*[4 * KIB] * 255)
        extents = [self.files.write([piece])[0] for piece in pieces]
        self.assert_hold(extents, pieces)
        self.assertEqual(len(self.names()), 8)


class TestFreeing(FilesCase):
    @only_with_holes
    def test_dead_pages_return_their_space_and_their_neighbours_stay(self):
        pieces = pieces_of(*[64 * KIB - 100] * 16)
        extents = self.files.write(pieces)
        before = self.taken_bytes()
        for each in (extents, pieces):
            del each[13], each[3:10], each[0]
        self.files.free_dead()
        self.assert_hold(extents, pieces)
        self.assertAlmostEqual(before - self.taken_bytes(), 9 * 64 * KIB, delta=8 * KIB)

    def test_a_file_is_removed_with_its_last_page_also_without_holes(self):
        self.enterContext(mock.patch.object(disk, "_load_fallocate", lambda: None))
        extents = self.files.write([b"first", b"last"])
        del extents[0]
        self.files.free_dead()
        self.assert_hold(extents, [b"last"])
        del extents[0]
        self.assertEqual((self.files.free_dead(), self.names()), (False, []))
        self.assert_hold(self.files.write([b"next"]), [b"next"])

    @only_with_holes
    def test_a_pin_holds_exactly_the_pages_that_were_alive(self):
        def readable():
            self.files.free_dead()
            with open(self.disk.path("pages-1"), "rb") as file:
                return file.read().replace(b"\0", b"").decode()

        pages = dict(zip("xabc", self.files.write([b"x", b"a", b"b", b"c"]), strict=True))
        del pages["a"]
        with self.files.pinning(10):
            pages["d"] = self.files.write([b"d"])[0]  # by the thread, just before the fork
        pages["e"], pages["f"] = self.files.write([b"e", b"f"])
        del pages["b"], pages["d"], pages["e"]
        self.assertEqual(readable(), "xbcdf")
        with self.files.pinning(20):
            pass
        del pages["c"], pages["f"]
        self.release_except(10, 20)
        self.assertEqual(readable(), "xbcdf")
        self.release_except(20)
        self.assertEqual(readable(), "xcf")
        self.release_except()
        self.assertEqual(readable(), "x")

    def test_freeing_leaves_no_reference_cycles(self):
        kept = self.files.write([b"kept"])
        self.addCleanup(gc.enable if gc.isenabled() else gc.disable)
        gc.disable()
        gc.collect(0)
        for _ in range(3):
            self.files.write([b"dropped at once"])
            self.files.free_dead()
        self.assertEqual(gc.collect(0), 0)
        self.assert_hold(kept, [b"kept"])


class TestStarting(FilesCase):
    def setUp(self):
        super().setUp()
        self.files.FILE_BYTES = 256 * KIB
        self.pieces = pieces_of(*[64 * KIB - 1] * 5)
        places = [self.files.write([piece])[0].place for piece in self.pieces]
        self.assertEqual(self.names(), ["pages-1", "pages-2"])
        self.places, self.pieces = places[2::-2], self.pieces[2::-2]

    def test_only_the_pages_of_the_snapshot_stay(self):
        extents = self.start().adopt(10, self.places)
        self.files.sweep(self.places)
        self.assertEqual(os.path.getsize(self.disk.path("pages-1")), 192 * KIB)
        if sys.platform == "linux":
            self.assertAlmostEqual(self.taken_bytes(), 128 * KIB, delta=8 * KIB)
        self.assert_hold(extents + self.files.write([b"new"]), [*self.pieces, b"new"])
        self.assertEqual(self.names(), ["pages-1"])

    def test_adopted_pages_are_pinned(self):
        self.start().adopt(10, self.places)
        self.files.sweep(self.places)
        self.files.free_dead()
        self.assertEqual(list(map(self.files.read_place, self.places)), self.pieces)
        self.release_except()
        self.assertEqual(self.names(), [])

    def test_another_process_changes_none_of_the_files(self):
        with open(self.disk.path("pages-1"), "rb") as file:
            before = file.read()
            self.start(is_temporary=True).adopt(10, self.places)
            self.files.run(lambda: self.files.write([b"new"]))
            file.seek(0)
            self.assertEqual((file.read(), self.names()), (before, ["pages-1", "pages-2"]))

    def test_a_missing_file_is_damage(self):
        os.remove(self.disk.path("pages-1"))
        self.assertEqual(self.files.missing(), ["pages-1"])
        self.assertRaisesRegex(
            DamagedError, "pages-1: the file is missing", self.start().adopt, 10, self.places
        )


class TestReceivedFile(FilesCase):
    def setUp(self):
        super().setUp()
        self.pieces = pieces_of(*[64 * KIB - 5] * 6)
        with open(self.disk.path("received"), "wb") as file:
            file.write(b"".join(b"between" + piece for piece in self.pieces))
        self.places = [
            Place(0, 7 + number * (64 * KIB + 2), len(piece), crc32(piece))
            for number, piece in enumerate(self.pieces)
        ]

    def test_dead_pages_return_their_space_and_their_unaligned_neighbours_stay(self):
        kept = self.files.take_over("received", 10, self.places)[::3]
        self.release_except()
        self.assert_hold(kept, self.pieces[::3])
        if sys.platform == "linux":
            self.assertAlmostEqual(self.taken_bytes(), 128 * KIB, delta=20 * KIB)
        places = [extent.place for extent in kept]
        extents = self.start().adopt(10, places)
        self.files.sweep(places)
        self.files.keep()
        extents += self.files.write([b"new"])
        self.assertEqual(extents[-1].place.offset % PageFiles.BLOCK_BYTES, 0)
        self.assert_hold(extents, [*self.pieces[::3], b"new"])

    def test_its_pin_does_not_hold_the_pages_of_the_replaced_state(self):
        old = self.files.write([b"old"])
        self.files.take_over("received", 10, self.places)
        self.files.run(old.clear)
        self.release_except(10)
        self.assertEqual(self.names(), ["pages-2"])
        self.release_except()
        self.assertEqual(self.names(), [])

    def test_a_full_disk_changes_nothing(self):
        with mock.patch("os.replace", side_effect=OSError(errno.ENOSPC, "full")):
            self.assertRaises(DiskFullError, self.files.take_over, "received", 10, self.places)
        self.assertEqual((self.names(), self.files.live_bytes), (["received"], 0))
        self.assert_hold(self.files.take_over("received", 10, self.places), self.pieces)


class TestErrors(FilesCase):
    def test_a_failed_write_returns_its_space_and_can_be_repeated(self):
        pieces = pieces_of(5000, 20_000, 20_000)
        first = self.files.write(pieces[:1])
        for number, kind in (
            (errno.ENOSPC, DiskFullError),
            (errno.EDQUOT, DiskFullError),
            (errno.EIO, StorageError),
        ):
            with self.subTest(errno.errorcode[number]):
                with writes_at_most(KIB, 30_000, number), self.assertRaises(kind) as raised:
                    self.files.write(pieces[1:])
                self.assertIs(type(raised.exception), kind)
                self.assertIn("pages-1: cannot write: ", str(raised.exception))
                self.assertEqual(os.path.getsize(self.disk.path("pages-1")), 8 * KIB)
        self.assert_hold(first + self.files.write(pieces[1:]), pieces)

    def test_no_descriptor_is_left(self):
        with (
            mock.patch.object(os, "open", side_effect=failure(errno.EMFILE)),
            self.assertRaisesRegex(StorageError, "cannot open: Too many open files$"),
        ):
            self.files.write([b"piece"])
        self.assert_hold(self.files.write([b"piece"]), [b"piece"])

    def test_a_read_reports_its_error_and_a_prefetch_does_not(self):
        extents = self.files.write([b"piece"])
        with mock.patch.multiple(
            os,
            create=True,
            pread=mock.Mock(side_effect=failure(errno.EIO)),
            posix_fadvise=mock.Mock(side_effect=failure(errno.EIO)),
        ):
            self.files.prefetch(extents)
            self.assertEqual(self.files.read_part(extents[0], 1, 2), b"")
            with self.assertRaisesRegex(
                StorageError,
                "pages-1: cannot read: Input/output error; check the disk, then restart the node",
            ):
                self.files.read(extents[0])

    def test_a_damaged_page_is_refused_and_noted_for_the_next_start(self):
        extents = self.files.write([b"other", b"piece"])
        for damaged in (b"piec", b"xiece", b""):
            with self.subTest(damaged), open(self.disk.path("pages-1"), "r+b", 0) as file:
                file.truncate(file.seek(4 * KIB))
                file.write(damaged)
                self.assertRaisesRegex(
                    StorageError, "pages-1: damaged at byte 4096", self.files.read, extents[1]
                )
                os.remove(self.disk.path(SUSPECT_NAME))


class TestThread(FilesCase):
    def test_work_is_done_in_order_beside_the_caller(self):
        may_start, done = threading.Event(), []
        self.files.run(lambda: done.append(may_start.wait(LIMIT_S)))
        self.files.run(lambda: done.append(threading.current_thread().name))
        self.assertEqual(done, [])
        may_start.set()
        self.files.wait()
        self.assertEqual(done, [True, "pages"])

    def test_an_idle_thread_removes_an_unused_file(self):
        self.enterContext(mock.patch.object(pagethread, "_IDLE_S", 0.001))
        extents = []
        self.files.run(lambda: extents.extend(self.files.write([b"piece"])))
        self.files.wait()
        extents.clear()
        wait_until(lambda: not self.names(), LIMIT_S, "the file is removed")

    def test_an_error_reaches_the_next_caller(self):
        self.files.run(mock.Mock(side_effect=MemoryError))
        self.assertRaises(MemoryError, self.files.wait)
        self.assertRaises(MemoryError, self.files.run, self.fail)
        self.assertRaises(MemoryError, self.files.release_except, ())


if __name__ == "__main__":
    unittest.main()
