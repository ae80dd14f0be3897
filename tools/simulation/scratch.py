"""SimulatedScratch: the scratch files of one simulated process, in place of storage/scratch.py.

Background work runs at once or some turns later. Writes fail while the disk is full, and at random.
In some processes, one read fails or returns damaged bytes. Each process has its own source of
chance, so paging changes a run only if a read fails or a snapshot cannot write its pages.
"""

import random
from collections import Counter, deque
from collections.abc import Callable
from typing import NamedTuple

from raftnet.errors import DiskFullError, StorageError
from tools.simulation.disk import SimulatedDisk
from tools.simulation.promises import InvariantError

WRITTEN, READ, PREFETCHED = "pages written", "pages read", "pages prefetched"
FAILED_WRITES, FAILED_READS, DAMAGED_READS = "failed writes", "failed reads", "damaged reads"

_WORK_CHANCES = (1.0, 0.5, 0.1)             # that waiting work is done at an opportunity
_WRITE_FAILURE_CHANCES = (0, 0, 0, 0, 0, 0.02, 0.1, 0.5)
_BAD_READ_CHANCE = 0.2                      # that a process has one
_GOOD_READS_MAX = 60                        # before it


class Extent(NamedTuple):
    """A written piece. Like a real extent, it is freed with its last reference."""

    data: bytes


class SimulatedScratch:
    """The Scratch port of one process. It adds its activity to `counts`, and injects faults only
    while `may_fail()` is true. Without `is_threaded`, background work is done at once."""

    def __init__(self, seed: str, disk: SimulatedDisk, counts: Counter[str],
                 may_fail: Callable[[], bool], is_threaded: bool = True) -> None:
        self.directory = disk.directory
        self._chosen = chosen = random.Random(f"scratch {seed}")
        self._disk = disk
        self._counts = counts
        self._may_fail = may_fail
        self._work: deque[Callable[[], None]] = deque()
        self._work_chance = chosen.choice(_WORK_CHANCES) if is_threaded else 1.0
        self._write_failure_chance = chosen.choice(_WRITE_FAILURE_CHANCES)
        self._good_reads = (chosen.randint(0, _GOOD_READS_MAX)      # below 0: all the rest
                            if chosen.random() < _BAD_READ_CHANCE else -1)

    def write(self, pieces: list[bytes | bytearray]) -> list[Extent]:
        """Write all pieces, and return their extents. Raises StorageError or DiskFullError."""
        is_unlucky = self._chosen.random() < self._write_failure_chance and self._may_fail()
        room = self._disk.bytes_left
        is_full = room is not None and sum(map(len, pieces)) > room
        if pieces and (is_full or is_unlucky):
            self._counts[FAILED_WRITES] += 1
            kind, why = (DiskFullError, "no space left") if is_full else (StorageError, "I/O error")
            raise kind(f"{self.directory}: cannot write a scratch file: {why}")
        self._counts[WRITTEN] += len(pieces)
        return [Extent(bytes(piece)) for piece in pieces]

    def read(self, extent: Extent) -> bytes:
        """Return the piece that was written there, perhaps damaged. Raises StorageError."""
        self._check_written(extent)
        self._good_reads -= 1
        if self._good_reads != -1 or not self._may_fail():
            self._counts[READ] += 1
            return extent.data
        how = self._chosen.choice(("error", "short", "flipped"))
        self._counts[FAILED_READS if how == "error" else DAMAGED_READS] += 1
        if how == "error":
            raise StorageError(f"{self.directory}: cannot read a scratch file: I/O error")
        data = bytearray(extent.data)
        position = self._chosen.randrange(len(data))
        data[position] ^= 1 << self._chosen.randrange(8)
        return bytes(data[:position] if how == "short" else data)

    def prefetch(self, extents: list[Extent]) -> None:
        """Count the extents. There is no cache to load them into."""
        for extent in extents:
            self._check_written(extent)
        self._counts[PREFETCHED] += len(extents)

    def run(self, work: Callable[[], None]) -> None:
        """Do this now or later, after all earlier work."""
        self._work.append(work)
        self.proceed()

    def proceed(self) -> None:
        """Give the background thread an opportunity to run. The node calls this in each turn."""
        if self._work and self._chosen.random() < self._work_chance:
            self.wait()

    def wait(self) -> None:
        """Do all background work."""
        while self._work:
            self._work.popleft()()

    def _check_written(self, extent: object) -> None:
        if not isinstance(extent, Extent):
            raise InvariantError(f"a page stays in memory until it is written: {self.directory} "
                                 "reads a page that is not in its scratch files")
