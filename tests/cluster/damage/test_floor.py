"""The floor in meta shows that a log has lost its end, and raises no false alarm."""

import itertools
import random
import threading
import unittest
from contextlib import suppress
from unittest import mock

from raftnet.errors import CorruptFileError, StorageError
from raftnet.raft.types import HardState, Job
from raftnet.storage import worker
from raftnet.storage.floorpace import FloorPace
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
        self.disk.fail_at(3, full=True)  # the write of the second slot
        self.store.raise_floor()
        self.store.perform([Job(2, None, entries(10, 10, term=3), rewound=True)])
        self.assertEqual(open_store(self.disk.crash(min)).last_index, 10)

    def test_it_takes_two_syncs_a_second_and_none_when_idle(self):
        syncs = self.enterContext(mock.patch.object(self.disk, "sync", wraps=self.disk.sync))
        clock = self.enterContext(mock.patch.object(worker, "time")).monotonic
        looked = threading.Semaphore(0)
        real = worker.DiskWorker._raise_floor
        self.enterContext(
            mock.patch.object(
                worker.DiskWorker, "_raise_floor", lambda self: (real(self), looked.release())
            )
        )
        presence = mock.Mock(free_and_total_bytes=lambda: (None, None))
        disk_worker = worker.DiskWorker(self.store, lambda: None, presence)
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

    def test_it_pauses_after_its_own_slow_syncs(self):
        clock = self.enterContext(mock.patch.object(worker, "time")).monotonic
        disk_worker = worker.DiskWorker(self.store, lambda: None)
        self.addCleanup(disk_worker.stop, LIMIT_S)
        clock.side_effect = [5.0, 6.0]
        disk_worker._raise_floor()
        clock.side_effect = None
        self.store.perform([job(entries(10, 10, 3))])
        meta, _, _ = self.store.files
        for now_s, floor in ((25.9, (3, 9)), (26.0, (3, 10))):
            clock.return_value = now_s
            disk_worker._raise_floor()
            self.assertEqual(meta.floor, floor)


def floor_times(sync_s, writes_until_s):
    """Return when the floor is raised in 1,000 s. `sync_s` returns the duration of a sync that
    begins at a time. One client writes without a pause, and the node looks once a second."""
    pace, now_s, look_s, times = FloorPace(), 0.0, 0.0, []
    while now_s < 1_000:
        if now_s < writes_until_s:
            took_s = sync_s(now_s)
            now_s += took_s
            pace.note_job(took_s, now_s)
        else:
            now_s = max(now_s, look_s)
        if now_s < look_s:
            continue
        look_s = int(now_s) + 1
        if pace.is_due(now_s):
            began_s = now_s
            now_s += 2 * sync_s(now_s)
            pace.note_floor(began_s, now_s)
            times.append(began_s)
    return times


class PaceTest(unittest.TestCase):
    def test_a_healthy_disk_gets_a_floor_in_every_second(self):
        for sync_s, writes_until_s in itertools.product((0.01, 0.049), (0, 1_000)):
            with self.subTest(sync_s=sync_s, writes_until_s=writes_until_s):
                times = floor_times(lambda _, sync_s=sync_s: sync_s, writes_until_s)
                self.assertEqual([int(time_s) for time_s in times[:1_000]], list(range(1_000)))

    def test_it_takes_at_most_a_tenth_of_any_disk(self):
        for sync_s, writes_until_s in itertools.product(
            (0.049, 0.051, 0.1, 0.45, 0.5, 1.3, 3.0), (0, 1_000)
        ):
            with self.subTest(sync_s=sync_s, writes_until_s=writes_until_s):
                times = floor_times(lambda _, sync_s=sync_s: sync_s, writes_until_s)
                self.assertLessEqual(len(times) * 2 * sync_s, 100)

    def test_the_windows_in_the_manual(self):
        for sync_s, window_s in ((0.1, 5), (0.45, 20)):
            times = floor_times(lambda _, sync_s=sync_s: sync_s, 1_000)
            longest_s = max(later - earlier for earlier, later in itertools.pairwise(times))
            self.assertAlmostEqual(longest_s, window_s, delta=0.5)

    def test_it_waits_out_very_slow_writes_until_the_disk_recovers(self):
        times = floor_times(lambda now_s: 1.25 if now_s < 100 else 0.01, 1_000)
        self.assertEqual([int(time_s) for time_s in times[:3]], [102, 103, 104])

    def test_an_idle_node_raises_it_after_a_slow_last_write(self):
        times = floor_times(lambda now_s: 1.25 if now_s < 1 else 0.01, writes_until_s=1)
        self.assertEqual(times[0], 3)

    def test_one_long_stall_suspends_it_for_a_minute(self):
        times = floor_times(lambda now_s: 100 if now_s < 1 else 0.01, writes_until_s=0)
        self.assertEqual(times[:3], [0, 260, 261])

    def test_a_slow_write_does_not_shorten_a_pause(self):
        pace = FloorPace()
        pace.note_floor(0, 2)
        pace.note_job(1, 3)
        self.assertFalse(pace.is_due(41))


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
        store.perform(
            [
                Job(
                    1,
                    HardState(current_term),
                    entries(first, first + chance.randint(0, 4), term),
                    rewound=first <= log.last_index,
                )
            ]
        )


if __name__ == "__main__":
    unittest.main()
