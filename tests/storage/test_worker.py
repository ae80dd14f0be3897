"""DiskWorker: jobs in order, a full disk that is tried again, failures that are final."""

import _thread
import signal
import threading
import unittest
from unittest import mock

from raftnet.errors import StorageError
from raftnet.raft.types import HardState
from raftnet.storage import worker as worker_module
from raftnet.storage.store import Job
from raftnet.storage.worker import DiskWorker
from tests.storage.building import compact_job, entry, founded
from tools.simulation.disk import SimulatedDisk

LIMIT_S = 20.0


class WorkerCase(unittest.TestCase):
    """A worker at a simulated disk."""

    def setUp(self):
        self.disk = SimulatedDisk()
        self.store = founded(self.disk)
        self.woken = threading.Event()
        self.worker = DiskWorker(self.store, self.woken.set)
        self.addCleanup(self.worker.stop, LIMIT_S)


class TestDiskWorker(WorkerCase):
    """Its own thread does all."""

    def setUp(self):
        super().setUp()
        retry = mock.patch.object(worker_module, "FULL_RETRY_S", 0.01)
        retry.start()
        self.addCleanup(retry.stop)

    def job(self, number: int) -> Job:
        """Number n appends entry n + 1."""
        return Job(number, HardState(1), [entry(number + 1, payload=bytes(100))])

    def wait_until(self, condition):
        while not condition():
            self.assertTrue(self.woken.wait(LIMIT_S))
            self.woken.clear()

    def test_in_order_and_all_before_the_end(self):
        for number in range(1, 101):
            self.worker.submit(self.job(number))
        self.assertTrue(self.worker.stop(LIMIT_S))
        self.assertEqual(self.worker.done, 100)
        self.assertEqual(self.store.last_index, 101)

    def test_wakes_when_done(self):
        self.worker.submit(self.job(1))
        self.wait_until(lambda: self.worker.done == 1)

    def test_a_full_disk_is_tried_again(self):
        self.disk.full = True
        self.worker.submit(self.job(1))
        self.wait_until(lambda: self.worker.full)
        self.assertEqual(self.worker.done, 0)
        self.worker.submit(self.job(2))
        self.disk.bytes_left = None
        self.wait_until(lambda: self.worker.done == 2)
        self.assertFalse(self.worker.full)
        self.assertEqual(self.store.last_index, 3)

    def test_term_and_vote_are_durable_although_the_entries_find_no_room(self):
        self.disk.full = True
        self.worker.submit(Job(1, HardState(2, 7), [entry(2, 2, bytes(100))]))
        self.wait_until(lambda: self.worker.voted == 1)
        self.worker.submit(Job(2, HardState(3, 8), []))
        self.wait_until(lambda: self.worker.voted == 2)
        self.assertEqual((self.worker.done, self.worker.full), (0, True))
        self.assertEqual(self.store.hard_state, HardState(3, 8))
        self.worker.submit(Job(3, None, [entry(3, 2, bytes(100))]))
        self.wait_until(lambda: self.worker.voted == 3)
        self.disk.bytes_left = None
        self.wait_until(lambda: self.worker.done == 3)
        self.assertEqual(self.store.last_index, 3)

    def test_a_full_meta_vouches_for_no_vote(self):
        self.disk.fail_at(1, full=True)
        seen = []
        self.worker._wake = lambda: (seen.append((self.worker.voted, self.worker.done)),
                                     self.woken.set())
        self.worker.submit(Job(1, HardState(2, 7), []))
        self.wait_until(lambda: self.worker.done == 1)
        self.assertEqual(seen[0], (0, 0))

    def test_a_compaction_goes_on_between_the_jobs_and_wakes_at_the_end(self):
        real = self.store.compaction_step
        with mock.patch.object(self.store, "compaction_step", lambda: real(500)):
            for number in range(1, 101):
                self.worker.submit(self.job(number))
            self.wait_until(lambda: self.worker.done == 100)
            compact = compact_job(self.disk, 30, 1, 20)
            compact.number = 101
            self.worker.submit(compact)
            for number in range(102, 120):
                self.worker.submit(Job(number, None, [entry(number, payload=bytes(100))]))
            self.wait_until(lambda: self.worker.done == 119 and not self.store.compacting)
        self.assertEqual((self.store.log_base_index, self.store.last_index), (20, 119))
        self.assertEqual(self.store.compaction_failed, "")
        self.assertEqual(self.store.snapshot.meta.index, 30)

    def test_a_compaction_that_is_under_way_does_not_hold_up_the_end(self):
        with mock.patch.object(self.store, "compaction_step", lambda: False):
            compact = compact_job(self.disk, 1, 1, 1)
            self.worker.submit(self.job(1))
            self.worker.submit(compact)
            self.assertTrue(self.worker.stop(LIMIT_S))

    def test_damage_found_by_a_compaction_marks_the_log(self):
        for number in range(1, 9):
            self.worker.submit(self.job(number))
        self.wait_until(lambda: self.worker.done == 8)
        self.disk.write_at(self.disk.open("log"), 700, b"\xff\xfe\xfd")
        compact = compact_job(self.disk, 4, 1, 2)
        compact.number = 9
        self.worker.submit(compact)
        self.wait_until(lambda: self.store.found_damage and not self.store.compacting)
        self.assertIn("log: damaged at byte", self.store.found_damage[0])
        self.assertEqual((self.worker.failure, self.store.log_base_index), (None, 0))

    def test_a_full_disk_does_not_hold_up_the_end(self):
        self.disk.full = True
        self.worker.submit(self.job(1))
        self.wait_until(lambda: self.worker.full)
        self.assertFalse(self.worker.stop(LIMIT_S))

    def test_a_failure_is_final(self):
        self.disk.fail_at(1)
        self.worker.submit(self.job(1))
        self.wait_until(lambda: self.worker.failure is not None)
        self.assertIsInstance(self.worker.failure, StorageError)
        self.worker.submit(self.job(2))
        self.assertFalse(self.worker.stop(LIMIT_S))
        self.assertEqual((self.worker.done, self.store.last_index), (0, 1))

    def test_a_bug_reaches_the_loop(self):
        with mock.patch("threading.excepthook") as hook:
            self.worker.submit(Job(1, None, [entry(7)]))        # a hole in the log
            self.wait_until(lambda: self.worker.failure is not None)
            self.worker.stop(LIMIT_S)
        self.assertIn("AssertionError", str(self.worker.failure))
        hook.assert_called_once()


class TestSharedWork(WorkerCase):
    """The thread of the loop writes itself, and gives the loop away where that takes long."""

    def setUp(self):
        super().setUp()
        self.turns = []         # (thread, what `write` gave)
        for name in ("USUAL_S_MAX", "STUCK_S"):     # a busy machine is no slow disk
            self.enterContext(mock.patch.object(worker_module, name, LIMIT_S))

    def write(self, number: int, count: int = 1) -> int:
        entries = [entry(number + 1, payload=bytes(100 * count))]
        given = self.worker.write([Job(number, None, entries)])
        self.turns.append((threading.current_thread().name, given))
        return given

    def wait_done(self, number: int) -> None:
        while self.worker.done < number:
            self.assertTrue(self.woken.wait(LIMIT_S))
            self.woken.clear()

    def test_quick_jobs_are_done_when_write_returns(self):
        def loop():
            return all(self.write(number) for number in range(1, 11))
        self.worker.run(loop)
        self.assertEqual(self.turns, [("loop", number) for number in range(1, 11)])
        self.assertEqual(self.store.last_index, 11)

    def test_large_ones_are_not_waited_for(self):
        real, goes_on = self.store.perform, threading.Event()

        def perform(jobs):
            self.assertTrue(goes_on.wait(LIMIT_S))
            real(jobs)

        def loop():
            self.write(1, 1_000)
            self.write(2)               # behind the first
            goes_on.set()
            self.wait_done(2)
            return self.write(3) == 3
        with mock.patch.object(self.store, "perform", perform):
            self.worker.run(loop)
        self.assertEqual([given for _, given in self.turns], [0, 0, 3])
        self.assertEqual(self.store.last_index, 4)

    def test_a_slow_one_costs_its_thread_the_loop(self):
        real, goes_on, calls = self.store.perform, threading.Event(), []

        def perform(jobs):
            if jobs[0].number == 3:
                worker_module.STUCK_S = 0.01
                self.assertTrue(goes_on.wait(LIMIT_S))
            real(jobs)

        def loop():
            calls.append(threading.current_thread().name)
            if len(calls) == 1:
                for number in range(1, 4):
                    if self.write(number) == worker_module.LOST:
                        return False
            self.assertEqual(self.worker.done, 0)       # nobody promises anything for it
            self.write(4)
            goes_on.set()
            self.wait_done(4)
            return True
        with mock.patch.object(self.store, "perform", perform):
            self.worker.run(loop)
        self.assertEqual(calls, ["loop", "disk"])
        self.assertCountEqual(self.turns, [("loop", 1), ("loop", 2), ("loop", worker_module.LOST),
                                           ("disk", 0)])
        self.assertEqual(self.store.last_index, 5)

    def test_without_room_it_is_tried_again_beside_the_loop(self):
        def loop():
            self.disk.full = True
            self.write(1)
            while not self.worker.full:
                self.assertTrue(self.woken.wait(LIMIT_S))
                self.woken.clear()
            self.disk.full = False
            self.wait_done(1)
            return True
        with mock.patch.object(worker_module, "FULL_RETRY_S", 0.01):
            self.worker.run(loop)
        self.assertEqual((self.turns, self.store.last_index), ([("loop", 0)], 2))

    def test_a_failure_is_final(self):
        def loop():
            self.disk.fail_at(1)
            return not self.write(1)
        self.worker.run(loop)
        self.assertIsInstance(self.worker.failure, StorageError)
        self.assertEqual(self.worker.done, 0)

    def test_a_signal_that_does_not_end_the_wait_is_heard(self):
        ended = threading.Event()
        before = signal.signal(signal.SIGTERM, lambda number, frame: ended.set())
        self.addCleanup(signal.signal, signal.SIGTERM, before)
        self.enterContext(mock.patch.object(worker_module, "_SIGNALS_S", 0.05))
        heard = []

        def loop():
            ended.wait(0.1)     # by then the main thread waits; if it does not, this shows nothing
            _thread.interrupt_main(signal.SIGTERM)      # sets a mark, and interrupts no system call
            heard.append(ended.wait(LIMIT_S))
            return True
        self.worker.run(loop)
        self.assertEqual(heard, [True])

    def test_what_ends_the_loop_is_raised(self):
        def loop():
            raise StorageError("as it is")
        with self.assertRaisesRegex(StorageError, "as it is"):
            self.worker.run(loop)


if __name__ == "__main__":
    unittest.main()
