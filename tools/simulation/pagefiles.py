"""SimulatedPageFiles: the real page files of one simulated process, on its SimulatedDisk.

Blocks and files are tiny. Background work runs at once or some turns later. Some writes fail at
random, and in some processes one read fails or returns damaged bytes. Each process has its own
source of chance, so a cluster without tiny pages draws nothing for its page files.
"""

import contextlib
import random
from collections import Counter, deque
from collections.abc import Callable, Iterator
from typing import Any, cast

from raftnet.errors import StorageError
from raftnet.storage.disk import Disk
from raftnet.storage.pagefiles import Extent, PageFiles
from raftnet.storage.pagetable import Place
from raftnet.storage.pagethread import PageThread
from tools.simulation.disk import SimulatedDisk
from tools.simulation.promises import InvariantError

WRITTEN, READ, PREFETCHED = "pages written", "pages read", "pages prefetched"
FAILED_WRITES, FAILED_READS, DAMAGED_READS = "failed writes", "failed reads", "damaged reads"
FOUND_DAMAGE, TAKEN_OVER = "reads of damaged pages", "received page files"
REPAIRS, FETCHED = "repairs of damaged pages", "snapshots fetched for a repair"

_FILE_BYTES = (1, 100, 1_000, 1 << 20)
_WORK_CHANCES = (1.0, 0.5, 0.1)  # that waiting work is done at an opportunity
_WRITE_FAILURE_CHANCES = (0, 0, 0, 0, 0, 0.02, 0.1, 0.5)
_BAD_READ_CHANCE = 0.2  # that a process has one
_GOOD_READS_MAX = 60  # before it


class SimulatedPageFiles(PageFiles):
    """The page files of a simulated process. Reads, writes and faults are counted in `counts`, and
    faults are injected only while `may_fail()` is true. A read that fails without a disk fault
    violates an invariant, unless `is_damaged(place)` is true."""

    BLOCK_BYTES = 8

    def __init__(
        self,
        seed: str,
        disk: SimulatedDisk,
        counts: Counter[str],
        may_fail: Callable[[], bool],
        is_temporary: bool = False,
        is_damaged: Callable[[Place], bool] = lambda place: False,
    ) -> None:
        chosen = random.Random(f"page files {seed}")
        super().__init__(cast(Disk, _UnreliableDisk(chosen, disk, counts, may_fail)), is_temporary)
        self.FILE_BYTES = chosen.choice(_FILE_BYTES)
        if self.FILE_BYTES > 1:  # else tiny pages would hardly ever be enough
            self.RECEIVED_SHARE_MIN = 0
        self.places: list[Place] = []  # of all pages that this process has had
        self.received: set[Place] = set()  # of the pages in a received snapshot's file
        self._counts = counts
        self._simulated_disk = disk
        self._is_damaged = is_damaged
        self._thread = self.thread = _SimulatedThread(chosen, self.free_dead)

    def adopt(self, index: int, places: list[Place]) -> list[Extent]:
        """As PageFiles.adopt."""
        self.places += places
        return super().adopt(index, places)

    def take_over(self, name: str, index: int, places: list[Place]) -> list[Extent]:
        """As PageFiles.take_over."""
        extents = super().take_over(name, index, places)
        self._counts[TAKEN_OVER] += 1
        self.received.update(extent.place for extent in extents)
        self.places += (extent.place for extent in extents)
        return extents

    def write(self, pieces: list[bytes | bytearray]) -> list[Extent]:
        """As PageFiles.write."""
        try:
            extents = super().write(pieces)
        except StorageError:
            self._counts[FAILED_WRITES] += 1
            raise
        self._counts[WRITTEN] += len(extents)
        self.places += (extent.place for extent in extents)
        return extents

    def read(self, extent: Extent) -> bytes:
        """As PageFiles.read."""
        self._check_written(extent)
        data = super().read(extent)
        self._counts[READ] += 1
        return data

    def read_part(self, extent: Extent, start: int, size: int) -> bytes:
        """As PageFiles.read_part."""
        self._counts[READ] += 1
        return super().read_part(extent, start, size)

    def read_place(self, place: Place) -> bytes:
        """As PageFiles.read_place."""
        failures = self._simulated_disk.failures
        try:
            return super().read_place(place)
        except StorageError as error:
            if self._is_damaged(place):
                self._counts[FOUND_DAMAGE] += 1
            elif self._simulated_disk.failures == failures:
                raise InvariantError(f"a page in use reads back: {error}") from error
            raise

    def prefetch(self, extents: list[Extent]) -> None:
        """As PageFiles.prefetch."""
        for extent in extents:
            self._check_written(extent)
        super().prefetch(extents)
        self._counts[PREFETCHED] += len(extents)

    @contextlib.contextmanager
    def in_a_fork(self) -> Iterator[None]:
        """Behave as a forked child's copy within this block."""
        self.forked()
        try:
            yield
        finally:
            self._is_forked = False

    def _check_written(self, extent: object) -> None:
        if not isinstance(extent, Extent):
            raise InvariantError(
                "a page stays in memory until it is written: "
                f"{self._disk.directory} reads a page that is not in its files"
            )


class _SimulatedThread(PageThread):
    """Does its work when the node gives it an opportunity, and starts no thread."""

    def __init__(self, chosen: random.Random, tidy: Callable[[], bool]) -> None:
        self._chosen = chosen
        self._tidy = tidy
        self._error = None
        self._waiting: deque[Callable[[], object]] = deque()
        self._chance = chosen.choice(_WORK_CHANCES)

    def run(self, work: Callable[[], object]) -> None:
        """Do this now or later, after all earlier work."""
        self.raise_error()
        self._waiting.append(work)
        self.proceed()

    def proceed(self) -> None:
        """Perhaps do some of the waiting work, or tidy up. The node calls this in each turn."""
        if self._chosen.random() < self._chance:
            self._do(self._chosen.choice((1, len(self._waiting), len(self._waiting))))

    def wait(self) -> None:
        """Do all waiting work."""
        self._do(len(self._waiting))
        self.raise_error()

    def _do(self, count: int) -> None:
        for _ in range(max(1, count)):
            try:
                if self._waiting:
                    self._waiting.popleft()()
                self._tidy()
            except StorageError as error:
                self._error = self._error or error


class _UnreliableDisk:
    """A SimulatedDisk with additional faults, which only the page files meet."""

    def __init__(
        self,
        chosen: random.Random,
        disk: SimulatedDisk,
        counts: Counter[str],
        may_fail: Callable[[], bool],
    ) -> None:
        self._chosen = chosen
        self._disk = disk
        self._counts = counts
        self._may_fail = may_fail
        self._write_failure_chance = chosen.choice(_WRITE_FAILURE_CHANCES)
        self._good_reads = (
            chosen.randint(0, _GOOD_READS_MAX)  # below 0: all the rest
            if chosen.random() < _BAD_READ_CHANCE
            else -1
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._disk, name)

    def write_at(self, handle: int, offset: int, data: bytes) -> None:
        """As Disk.write_at. A write that fails may leave a part of its bytes."""
        if self._chosen.random() < self._write_failure_chance and self._may_fail():
            self._disk.write_at(handle, offset, data[: self._chosen.randint(0, len(data))])
            self._disk.failures += 1
            raise StorageError(f"{self._disk.directory}: cannot write a page file: I/O error")
        self._disk.write_at(handle, offset, data)

    def read_at(self, handle: int, offset: int, count: int) -> bytes:
        """As Disk.read_at. A bad read does not change the file."""
        data = self._disk.read_at(handle, offset, count)
        self._good_reads -= 1
        if self._good_reads != -1 or not data or not self._may_fail():
            return data
        how = self._chosen.choice(("error", "short", "flipped"))
        self._disk.failures += 1
        self._counts[FAILED_READS if how == "error" else DAMAGED_READS] += 1
        if how == "error":
            raise StorageError(f"{self._disk.directory}: cannot read a page file: I/O error")
        damaged = bytearray(data)
        position = self._chosen.randrange(len(data))
        damaged[position] ^= 1 << self._chosen.randrange(8)
        return bytes(damaged[:position] if how == "short" else damaged)
