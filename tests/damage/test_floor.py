"""The floor in meta shows that a log has lost its end, and raises no false alarm."""

import random
import threading
import unittest
from contextlib import suppress
from unittest import mock

from raftnet.errors import CorruptFileError, StorageError
from raftnet.raft.types import HardState, Job
from raftnet.storage import worker
from tests.storage.building import entries, founded, job, open_store
from tools.simulation.disk import SimulatedDisk

LIMIT_S = 30.0


class FloorTest(unittest.TestCase):
    def setUp(self):
        self.disk = SimulatedDisk()
        self.store = founded(self.disk)
        self.store.perform([job(entries(2, 9, term=3), 3)])

    def test_the_loss_of_the_last_write_is_damage(self):
        self.store.raise_floor()
        self.disk.zero("log", self.store.log_bytes - 10, self.store.log_bytes)
        with self.assertRaisesRegex(CorruptFileError, "entry 9 of term 3 had been synced"):
            open_store(self.disk.crash(min))

    def test_a_floor_that_a_full_disk_interrupted_is_lowered_too(self):
        self.store.perform([job([], 4)])
        self.store.perform([job(entries(10, 12, term=4), 5)])
        self.disk.fail_at(3, full=True)     # the write of the second slot
        self.store.raise_floor()
        self.store.perform([Job(2, None, entries(10, 10, term=3), rewound=True)])
        self.assertEqual(open_store(self.disk.crash(min)).last_index, 10)

    def test_it_takes_two_syncs_a_second_and_none_when_idle(self):
        syncs = self.enterContext(mock.patch.object(self.disk, "sync", wraps=self.disk.sync))
        clock = self.enterContext(mock.patch.object(worker, "time")).monotonic
        looked = threading.Semaphore(0)
        real = worker.DiskWorker._raise_floor
        self.enterContext(mock.patch.object(worker.DiskWorker, "_raise_floor",
                                            lambda self: (real(self), looked.release())))
        disk_worker = worker.DiskWorker(self.store, lambda: None, mock.Mock())
        self.addCleanup(disk_worker.stop, LIMIT_S)
        counts = []
        for now_s, new_entries in ((5.0, []), (5.9, entries(10, 10, 3)), (6.0, []), (7.0, [])):
            clock.return_value = now_s
            self.store.perform([job(new_entries)])
            syncs.reset_mock()
            disk_worker.look()
            self.assertTrue(looked.acquire(timeout=LIMIT_S))
            counts.append(syncs.call_count)
        self.assertEqual(counts, [2, 0, 2, 0])

    def test_it_waits_for_a_pause_on_a_very_slow_disk(self):
        clock = self.enterContext(mock.patch.object(worker, "time")).monotonic
        disk_worker = worker.DiskWorker(self.store, lambda: None)
        self.addCleanup(disk_worker.stop, LIMIT_S)
        disk_worker._note_time(took_s=1.0, now_s=5.5)
        meta, _, _ = self.store.files
        for now_s, floor in ((6.4, (1, 1)), (7.0, (3, 9))):
            clock.return_value = now_s
            disk_worker._raise_floor()
            self.assertEqual(meta.floor, floor)


class PowerLossTest(unittest.TestCase):
    def test_1000_power_losses_among_truncations_raise_no_alarm(self):
        for seed in range(1_000):
            chance = random.Random(seed)
            disk = SimulatedDisk()
            store = founded(disk)
            disk.fail_at(chance.randint(1, 60), chance.random() < 0.5, dies=True)
            with suppress(StorageError):
                while True:
                    self.write(store, chance)
                    store.raise_floor()
            with self.subTest(seed=seed):
                self.assertEqual(open_store(disk.crash(chance.randint)).node_id, store.node_id)

    def write(self, store, chance):
        """Append, or replace a tail with entries of any term that may stand there."""
        _, log, _ = store.files
        current_term = store.hard_state.current_term + chance.randint(0, 2)
        first = chance.choice((log.last_index + 1, chance.randint(2, log.last_index + 1)))
        term = chance.randint(log.term_at(first - 1), current_term)
        store.perform([Job(1, HardState(current_term),
                           entries(first, first + chance.randint(0, 4), term),
                           rewound=first <= log.last_index)])


if __name__ == "__main__":
    unittest.main()
