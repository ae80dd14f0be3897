"""Data directories that disappear, or change, under who has them open; and what only looks so."""

import itertools
import os
import shutil
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

from raftnet.errors import FilesLostError, StorageError
from raftnet.storage import filecheck
from raftnet.storage.disk import Disk
from raftnet.storage.filecheck import FileCheck
from raftnet.storage.store import Job
from raftnet.storage.worker import DiskWorker
from tests.storage.building import (
    CLUSTER_ID,
    NODE_ID,
    compact_job,
    entries,
    entry,
    founded,
    install_job,
    job,
    open_store,
)

LIMIT_S = 20.0
FILES = ("log", "meta", "identity", "snapshot")


class PresenceCase(unittest.TestCase):
    """A directory with a log, and a snapshot in the midst of it."""

    def setUp(self):
        top = tempfile.TemporaryDirectory()
        self.addCleanup(top.cleanup)
        self.path = os.path.join(top.name, "node")
        self.disk = Disk(self.path)
        self.addCleanup(self.disk.close_all)
        self.store = founded(self.disk)
        self.store.perform([job(entries(2, 30), 1)])
        self.compact(20, 10)
        self.presence = FileCheck(self.store)
        self.clock_s = 1_000.0
        clock = mock.patch.object(filecheck.time, "monotonic", lambda: self.clock_s)
        clock.start()
        self.addCleanup(clock.stop)
        self.look()

    def compact(self, index: int, base_index: int) -> None:
        self.store.perform([compact_job(self.disk, index, 1, base_index, index)])
        while not self.store.compaction_step():
            pass

    def look(self) -> None:
        """As the disk's thread does each second, until the names are settled."""
        for _ in range(5):
            self.clock_s += 1
            self.presence.check_contents()
        self.assertFalse(self.store.found_damage)

    def file(self, name: str) -> str:
        return os.path.join(self.path, name)

    def assert_lost(self, *words: str) -> None:
        """At the next look, in one line that has these words and says what to do."""
        self.clock_s += 1
        with self.assertRaises(FilesLostError) as caught:
            self.presence.check_contents()
        for word in (self.path, "start", *words):
            self.assertIn(word, str(caught.exception))
        self.assertNotIn("\n", str(caught.exception))


class FreeSpaceTest(PresenceCase):
    def test_a_file_system_without_blocks_has_unknown_space(self):
        for blocks, available, expected in (
            (0, 0, (None, None)),
            (100, 0, (0, 409_600)),
            (100, 3, (12_288, 409_600)),
        ):
            found = os.statvfs_result((4096, 4096, blocks, available, available, 0, 0, 0, 0, 255))
            with mock.patch.object(os, "statvfs", return_value=found):
                self.assertEqual(self.presence.free_and_total_bytes(), expected)


class LostTest(PresenceCase):
    """Each way to lose something. Nothing of it is seen by a write or a sync."""

    def test_a_file_is_deleted(self):
        for name in (*FILES, "lock"):
            with self.subTest(name):
                os.rename(self.file(name), self.path + ".aside")
                self.store.perform([job([entry(self.store.last_index + 1)])])
                self.assert_lost(f"{self.file(name)}: deleted")
                os.rename(self.path + ".aside", self.file(name))
                self.look()

    def test_another_file_takes_its_place(self):
        """Even one with the same bytes: the node would go on to write into the one without a
        name."""
        for name in ("log", "meta", "snapshot", "lock"):
            with self.subTest(name):
                os.link(self.file(name), self.path + ".aside")
                shutil.copyfile(self.file(name), self.path + ".other")
                os.replace(self.path + ".other", self.file(name))
                self.assert_lost(f"{self.file(name)}: replaced")
                os.replace(self.path + ".aside", self.file(name))
                self.look()

    def test_the_directory_is_deleted(self):
        shutil.rmtree(self.path)
        self.assert_lost("the data directory is no longer accessible", "--restore")

    def test_the_directory_is_moved_and_another_one_is_there(self):
        os.rename(self.path, self.path + ".aside")
        os.mkdir(self.path)
        self.assert_lost("emptied or replaced")
        other = open_store(Disk(self.path))
        self.assert_lost("emptied or replaced")
        other.close()

    def test_an_operation_that_fails_for_that(self):
        error = StorageError("log.new: cannot rename")
        self.assertIs(self.presence.explain(error), error)
        shutil.rmtree(self.path)
        self.assertIn("directory is no longer accessible", str(self.presence.explain(error)))
        os.mkdir(self.path)
        self.assertIn("emptied or replaced", str(self.presence.explain(error)))


class DamageTest(PresenceCase):
    """A file that keeps its name but not its contents is written again."""

    def assert_reported(self, name):
        self.presence.check_contents()
        self.assertIn(self.file(name), self.store.found_damage.popleft())
        self.look()

    def test_somebody_writes_into_it(self):
        changes = (lambda data: b"", lambda data: data[:30], lambda data: bytes(len(data)))
        for name, change in itertools.product(FILES, changes):
            with self.subTest(name, change=changes.index(change)):
                path = Path(self.file(name))
                data = path.read_bytes()
                path.write_bytes(change(data))
                self.assert_reported(name)
                if name in ("meta", "identity"):
                    self.assertEqual(path.read_bytes(), data)
                else:
                    (file,) = self.store.damaged_files
                    self.assertEqual(file.path, str(path))
                    path.write_bytes(data)
                    file.damage = ""

    def test_an_emptied_log_that_is_appended_to(self):
        os.truncate(self.file("log"), 0)
        self.store.perform([job([entry(31)])])
        self.assert_reported("log")

    def test_a_record_is_lost_before_the_first_look_at_it(self):
        self.store.perform([job([entry(31)])])
        os.truncate(self.file("log"), self.store.log_bytes - 5)
        self.assert_reported("log")


class OwnChangesTest(PresenceCase):
    """What the node does itself, and strangers' files, are no loss."""

    def test_snapshots_and_logs_that_take_the_places_of_others(self):
        self.compact(25, 22)
        self.presence.check_contents()
        self.store.perform(install_job(self.store, self.disk, 100, 1))
        self.presence.check_contents()
        self.store.perform([job(entries(101, 105), 5, 7)])
        self.look()

    def test_a_cluster_is_left_and_another_one_joined(self):
        self.store.forget()
        self.presence.check_contents()
        self.store.take_node_id(NODE_ID + 1)
        self.presence.check_contents()
        self.store.join(CLUSTER_ID[::-1])
        self.look()

    def test_the_loop_is_in_the_midst_of_it(self):
        """The thread that looks waits for it to end."""
        looked = threading.Event()

        def look():
            self.presence.check_contents()
            looked.set()

        real = self.store._reset_files

        def reset():
            self.assertFalse(os.path.exists(self.file("identity")))
            thread.start()
            self.assertFalse(looked.wait(0.02))
            real()

        thread = threading.Thread(target=look)
        with mock.patch.object(self.store, "_reset_files", reset):
            self.store.forget()
        self.assertTrue(looked.wait(LIMIT_S))
        thread.join()

    def test_other_files_come_and_go(self):
        for name in ("damaged-1.log", "snapshot.made-1", "notes"):
            with open(self.file(name), "wb"):
                self.look()
            os.remove(self.file(name))
            self.look()

    def test_no_descriptor_is_left(self):
        with mock.patch.object(os, "open", side_effect=OSError(24, "Too many open files")):
            self.look()

    def test_a_full_disk_kept_a_vote_from_one_slot(self):
        meta, _, _ = self.store.files
        self.disk.write_at(meta.handle, 0, bytes(68))
        meta.is_interrupted = True
        self.look()

    def test_what_an_idle_node_spends(self):
        """Two stats a second, and no write."""
        counts = {name: 0 for name in ("stat", "lstat", "fstat")}

        def counted(name, real):
            def call(*arguments):
                counts[name] += threading.current_thread() is threading.main_thread()
                return real(*arguments)

            return mock.patch.object(os, name, call)

        patches = [counted(name, getattr(os, name)) for name in counts]
        patches += [
            mock.patch.object(self.disk, name, side_effect=AssertionError)
            for name in ("write_at", "sync", "truncate", "rename", "remove")
        ]
        for patch in patches:
            patch.start()
            self.addCleanup(patch.stop)
        for _ in range(100):
            self.clock_s += 1
            self.presence.check_contents()
        self.assertLessEqual(sum(counts.values()), 200)


class WorkerTest(PresenceCase):
    """The disk's thread looks when the loop asks it to, and vouches for nothing that is gone."""

    def setUp(self):
        super().setUp()
        self.woken = threading.Event()
        self.worker = DiskWorker(self.store, self.woken.set, self.presence)
        self.addCleanup(self.worker.stop, LIMIT_S)

    def test_idle(self):
        shutil.rmtree(self.path)
        self.worker.look()
        self.assertTrue(self.woken.wait(LIMIT_S))
        self.assertIsInstance(self.worker.failure, FilesLostError)

    def test_what_was_written_is_not_acknowledged(self):
        os.remove(self.file("log"))
        self.worker.submit(Job(7, None, [entry(31)]))
        self.assertTrue(self.woken.wait(LIMIT_S))
        self.assertEqual(self.worker.done, 0)
        self.assertIsInstance(self.worker.failure, FilesLostError)

    def test_no_file_of_another_directory_is_replaced(self):
        compaction = compact_job(self.disk, 25, 1, 22, 8)
        os.rename(self.path, self.path + ".aside")
        shutil.copytree(self.path + ".aside", self.path)
        before = os.stat(self.file("snapshot"))
        self.worker.submit(compaction)
        self.assertTrue(self.woken.wait(LIMIT_S))
        self.assertTrue(os.path.samestat(os.stat(self.file("snapshot")), before))

    def test_a_stop_does_not_hide_it(self):
        self.worker.submit(Job(7, None, [entry(31)]))
        self.assertTrue(self.woken.wait(LIMIT_S))
        shutil.rmtree(self.path)
        self.assertFalse(self.worker.stop(LIMIT_S))

    def test_looks_do_not_pile_up_at_a_disk_that_hangs(self):
        looks, go_on = [], threading.Event()

        def check():
            looks.append(go_on.wait(LIMIT_S))

        with mock.patch.object(self.presence, "check_contents", check):
            self.worker.look()
            while self.worker._looking:
                pass
            for _ in range(50):
                self.worker.look()
            go_on.set()
            self.assertTrue(self.worker.stop(LIMIT_S))
        self.assertLessEqual(len(looks), 3)


if __name__ == "__main__":
    unittest.main()
