"""What the loop sees of the disk thread's work at any moment: after each single write of a field,
and whenever a lock is free. No interpreter's scheduling can show it anything else."""

import contextlib
import itertools
import threading
import unittest
from unittest import mock

from raftnet.errors import StorageError
from raftnet.raft.types import HardState
from raftnet.server.network.resolver import LookUp, Resolver
from raftnet.storage.currentfiles import CurrentFiles, NewLog
from raftnet.storage.store import Job
from raftnet.storage.worker import DiskWorker
from tests.storage.building import (
    NODE_ID,
    compact_job,
    create_log,
    entries,
    entry,
    founded,
    job,
)
from tools.simulation.disk import SimulatedDisk

LIMIT_S = 20.0


@contextlib.contextmanager
def after_each_write(kind: type, look):
    """`look(object)` is called after each assignment to a field of an object of that class."""

    def write(owner, name, value):
        object.__setattr__(owner, name, value)
        look(owner)

    with mock.patch.object(kind, "__setattr__", write, create=True):
        yield


class CompactionTest(unittest.TestCase):
    """A log that is cut, while somebody looks whether it is done."""

    def setUp(self):
        self.disk = SimulatedDisk()
        self.store = founded(self.disk)
        self.store.perform([job(entries(2, 60))])
        self.store.perform([compact_job(self.disk, 50, 1, 40)])
        self.assertTrue(self.store.compacting)
        self.seen = []  # once it was not under way any more

    def look(self, _):
        if not self.store.compacting:
            self.seen.append(
                (
                    self.store.log_base_index,
                    self.store.compaction_failed,
                    self.disk.exists("log.new"),
                )
            )

    def test_done(self):
        with after_each_write(CurrentFiles, self.look):
            while not self.store.compaction_step(500):
                pass
        self.assertEqual(set(self.seen), {(40, "", False)})

    def test_given_up(self):
        self.disk.full = True
        with after_each_write(CurrentFiles, self.look):
            while not self.store.compaction_step(500):
                pass
        ((base_index, failure, left),) = set(self.seen)
        self.assertEqual((base_index, left), (0, False))
        self.assertIn("no space left", failure)

    def test_its_files_are_gone_by_then(self):
        """A node that leaves its cluster makes a new log at once, under the same name."""
        real, seen = NewLog.abandon, []

        def abandon(new_log):
            seen.append(self.store.compacting)
            real(new_log)

        with mock.patch.object(NewLog, "abandon", abandon):
            self.store._files.abandon("as a test")
        self.assertEqual(seen, [True])

    def test_the_snapshot_that_was_replaced(self):
        """Whoever sees another one finds the one before it, which is to stay readable."""
        while not self.store.compaction_step():
            pass
        old, taken, threads = self.store.snapshot, [], []

        def look(_):
            if self.store.snapshot is not old and not threads:
                threads.append(
                    threading.Thread(target=lambda: taken.extend(self.store.take_replaced()))
                )
                threads[0].start()
                threads[0].join(0.05)  # it may have to wait for a lock

        with after_each_write(CurrentFiles, look):
            self.store.perform([compact_job(self.disk, 55, 1, 45, 2)])
        threads[0].join(LIMIT_S)
        self.assertEqual(taken, [old])


class LogTest(unittest.TestCase):
    """A log that is appended to, and measured whenever its lock is free."""

    def test_the_end_belongs_to_the_map(self):
        log = create_log(SimulatedDisk())
        log.append(entries(1, 5))
        lock, sizes = log._lock, []

        @contextlib.contextmanager
        def held():
            with lock:
                yield
            log._lock = lock
            sizes.append(log.bytes_from(6))

        log._lock = held()
        log.append(entries(6, 6))
        self.assertEqual(sizes, [log.bytes_from(6)])
        self.assertGreater(sizes[0], 0)


class ProgressTest(unittest.TestCase):
    """Everything that a DiskWorker tells."""

    def test_each_state_is_a_whole_one(self):
        disk = SimulatedDisk()
        store = founded(disk)
        woken, seen = threading.Event(), []
        self.enterContext(mock.patch("raftnet.storage.worker.FULL_RETRY_S", 0.01))
        with after_each_write(
            DiskWorker,
            lambda worker: seen.append(
                tuple(getattr(worker, name, None) for name in ("done", "voted", "full"))
            ),
        ):
            worker = DiskWorker(store, woken.set)
            self.addCleanup(worker.stop, LIMIT_S)
            seen.clear()
            disk.full = True
            worker.submit(Job(1, HardState(2, NODE_ID), [entry(2, 2, bytes(100))]))
            self.assertTrue(woken.wait(LIMIT_S))
            woken.clear()
            disk.full = False
            self.assertTrue(woken.wait(LIMIT_S))
            self.assertTrue(worker.stop(LIMIT_S))
        self.assertEqual(
            [state for state, _ in itertools.groupby(seen)],
            [(0, 0, False), (0, 1, True), (1, 1, False)],
        )

    def test_a_failure(self):
        disk = SimulatedDisk()
        store = founded(disk)
        woken = threading.Event()
        worker = DiskWorker(store, woken.set)
        disk.fail_at(1)
        worker.submit(job([entry(2)]))
        self.assertTrue(woken.wait(LIMIT_S))
        self.assertIsInstance(worker.progress.failure, StorageError)
        self.assertEqual(worker.progress.done, 0)
        worker.stop(LIMIT_S)


class NamesTest(unittest.TestCase):
    """The answer to a look-up."""

    def test_it_comes_whole(self):
        woken, writes = threading.Event(), []
        names = Resolver(woken.set, 1, lambda *_, **__: [(2, 1, 6, "", ("127.0.0.9", 0))])
        self.addCleanup(names.close)
        with after_each_write(
            LookUp, lambda question: writes.append(bool(getattr(question, "answer", None)))
        ):
            question = names.look_up("a.example")
            self.assertTrue(woken.wait(LIMIT_S))
        self.assertEqual(writes.count(True), 1)
        self.assertEqual((question.places, question.error), ([(2, ("127.0.0.9", 0))], ""))


if __name__ == "__main__":
    unittest.main()
