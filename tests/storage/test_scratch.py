"""ScratchFiles on real files: what comes back, what space is taken, and what errors do."""

import errno
import gc
import os
import random
import sys
import tempfile
import threading
import unittest
from unittest import mock

from raftnet.errors import DiskFullError, StorageError
from raftnet.storage import scratch
from raftnet.storage.scratch import ScratchFiles
from tools.processes import wait_until

KIB = 1024
LIMIT_S = 30.0
PWRITEV = os.pwritev


def pieces_of(*sizes):
    chance = random.Random(len(sizes))
    return [chance.randbytes(size) for size in sizes]


def taken_bytes(handle):
    os.fsync(handle.fileno())       # some file systems count blocks only when they are written
    return 512 * os.fstat(handle.fileno()).st_blocks


def failure(number):
    return OSError(number, os.strerror(number))


def writes_at_most(call_bytes, end=sys.maxsize, number=errno.ENOSPC):
    """Patch pwritev to write `call_bytes` per call, and to fail at the offset `end`."""
    def pwritev(descriptor, parts, offset):
        if offset >= end:
            raise failure(number)
        return PWRITEV(descriptor, [b"".join(parts)[:min(call_bytes, end - offset)]], offset)
    return mock.patch.object(os, "pwritev", pwritev)


class ScratchCase(unittest.TestCase):
    IS_THREADED = False

    def setUp(self):
        self.directory = self.enterContext(tempfile.TemporaryDirectory())
        self.files = ScratchFiles(self.directory, self.IS_THREADED)
        self.addCleanup(self.files.close)

    def assert_hold(self, extents, pieces):
        self.assertEqual([self.files.read(extent) for extent in extents], pieces)


class TestWriting(ScratchCase):
    def test_pieces_come_back_from_files_without_a_name(self):
        pieces = pieces_of(1, 4095, 4096, 4097, 0, 70_000, 5)
        extents = self.files.write(pieces[:4]) + self.files.write([*map(bytearray, pieces[4:])])
        self.files.prefetch(extents)
        self.assert_hold(extents, pieces)
        self.assertEqual(os.listdir(self.directory), [])
        self.assertFalse(os.get_inheritable(extents[0].file.handle.fileno()))

    def test_more_pieces_than_one_system_call_takes(self):
        pieces = pieces_of(*[10] * (os.sysconf("SC_IOV_MAX") + 1))
        self.assert_hold(self.files.write(pieces), pieces)

    def test_short_writes_are_continued(self):
        pieces = pieces_of(4096, 1, 9000, 8192, 300)
        for call_bytes in (999, 4096, 4097):
            with self.subTest(call_bytes), writes_at_most(call_bytes):
                self.assert_hold(self.files.write(list(pieces)), pieces)

    def test_a_directory_that_does_not_exist_yet_is_not_created(self):
        self.files.directory = os.path.join(self.directory, "restored", "data")
        self.assert_hold(self.files.write([b"piece"]), [b"piece"])
        self.assertEqual(os.listdir(self.directory), [])

    def test_few_files_hold_a_large_backlog(self):
        with mock.patch.object(scratch, "_FILE_BYTES", 4 * KIB):
            pieces = pieces_of(*[4 * KIB] * 255)
            extents = [self.files.write([piece])[0] for piece in pieces]
        self.assert_hold(extents, pieces)
        self.assertEqual(len({extent.file for extent in extents}), 8)


class TestFreeing(ScratchCase):
    @unittest.skipUnless(sys.platform == "linux", "only Linux punches holes")
    def test_unused_pieces_return_their_space_and_their_neighbours_stay(self):
        pieces = pieces_of(*[64 * KIB - 100] * 16)
        extents = self.files.write(pieces)
        handle = extents[0].file.handle
        before = taken_bytes(handle)
        for each in (extents, pieces):
            del each[13], each[3:10], each[0]
        self.files.write([])
        self.assert_hold(extents, pieces)
        self.assertAlmostEqual(before - taken_bytes(handle), 9 * 64 * KIB, delta=8 * KIB)

    def test_a_file_is_closed_with_its_last_piece_also_without_holes(self):
        self.enterContext(mock.patch.object(scratch, "_load_fallocate", lambda: None))
        extents = self.files.write([b"first", b"last"])
        handle = extents[0].file.handle
        del extents[0]
        self.files.write([])
        self.assert_hold(extents, [b"last"])
        del extents[0]
        self.assert_hold(self.files.write([b"next"]), [b"next"])
        self.assertTrue(handle.closed)

    def test_close_frees_pieces_that_are_still_used(self):
        extent, = self.files.write([b"piece"])
        self.files.close()
        self.assertTrue(extent.file.handle.closed)

    def test_freeing_leaves_no_reference_cycles(self):
        kept = self.files.write([b"kept"])
        self.addCleanup(gc.enable if gc.isenabled() else gc.disable)
        gc.disable()
        gc.collect(0)
        for _ in range(3):
            self.files.write([b"dropped at once"])
        self.assertEqual(gc.collect(0), 0)
        self.assert_hold(kept, [b"kept"])


class TestErrors(ScratchCase):
    def test_a_failed_write_returns_its_space_and_can_be_repeated(self):
        pieces = pieces_of(5000, 20_000, 20_000)
        first = self.files.write(pieces[:1])
        for number, kind in ((errno.ENOSPC, DiskFullError), (errno.EDQUOT, DiskFullError),
                             (errno.EIO, StorageError)):
            with self.subTest(errno.errorcode[number]):
                with writes_at_most(KIB, 30_000, number), self.assertRaises(kind) as raised:
                    self.files.write(pieces[1:])
                self.assertIs(type(raised.exception), kind)
                self.assertEqual(str(raised.exception), f"{self.directory}: cannot write a scratch "
                                                        f"file: {os.strerror(number)}")
                self.assertEqual(os.fstat(first[0].file.handle.fileno()).st_size, 8 * KIB)
        self.assert_hold(first + self.files.write(pieces[1:]), pieces)

    def test_no_descriptor_is_left(self):
        with (mock.patch.object(os, "open", side_effect=failure(errno.EMFILE)),
              self.assertRaisesRegex(StorageError, "scratch file: Too many open files$")):
            self.files.write([b"piece"])
        self.assert_hold(self.files.write([b"piece"]), [b"piece"])

    def test_a_read_reports_its_error_and_a_prefetch_does_not(self):
        extents = self.files.write([b"piece"])
        with mock.patch.multiple(os, create=True, pread=mock.Mock(side_effect=failure(errno.EIO)),
                                 posix_fadvise=mock.Mock(side_effect=failure(errno.EIO))):
            self.files.prefetch(extents)
            with self.assertRaisesRegex(StorageError, "cannot read a scratch file: Input/output "
                                                      "error; no data is lost"):
                self.files.read(extents[0])


class TestThread(ScratchCase):
    IS_THREADED = True

    def test_work_is_done_in_order_beside_the_caller(self):
        may_start, done = threading.Event(), []
        self.files.run(lambda: done.append(may_start.wait(LIMIT_S)))
        self.files.run(lambda: done.append(threading.current_thread().name))
        self.assertEqual(done, [])
        may_start.set()
        self.files.wait()
        self.assertEqual(done, [True, "scratch"])

    def test_an_idle_thread_closes_an_unused_file(self):
        self.enterContext(mock.patch.object(scratch, "_FREE_EVERY_S", 0.001))
        extents = []
        self.files.run(lambda: extents.extend(self.files.write([b"piece"])))
        self.files.wait()
        handle = extents.pop().file.handle
        wait_until(lambda: handle.closed, LIMIT_S, "the file is closed")

    def test_an_unexpected_error_reaches_the_next_caller(self):
        files = ScratchFiles(self.directory)
        self.addCleanup(files.close)
        files.run(mock.Mock(side_effect=MemoryError))
        self.assertRaises(MemoryError, files.wait)
        self.assertRaises(MemoryError, files.run, self.fail)


if __name__ == "__main__":
    unittest.main()
