"""PageFiles: the files in the data directory that hold paged message bodies (files.md, Page files).

Pages are only appended, and never synced here: the process that makes a snapshot syncs the files
first, and the log protects every newer page. Linux frees a page by punching a hole. Other systems
free a file when its last page is dead. A snapshot from the leader may become a page file too. Its
pages are not aligned to blocks, so a page's hole ends where the next page begins.

A page is dead when nothing refers to its Extent. It is freed when also no pinned snapshot was
ordered during its life. Lives and pins are compared by a counter, the epoch.

Only the background thread writes and frees space. Any thread may read.
"""

import contextlib
import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import NamedTuple
from zlib import crc32

from raftnet.errors import DamagedError, DiskFullError, StorageError
from raftnet.storage.disk import Disk
from raftnet.storage.pagetable import (
    SUSPECT_NAME,
    Place,
    file_name,
    file_number,
    open_file,
    verified,
)
from raftnet.storage.pagethread import PageThread
from raftnet.storage.snapshot import MADE_PREFIX

RESTART_ADVICE = (
    "check the disk, then restart the node, which recovers the data from its log or "
    "from the other members"
)
_Life = tuple[int, int, int, int, int, int]  # file, offset, size, end, first and last epoch


@dataclass(slots=True)
class _Lives:
    """The current epoch, and the lives of dead pages. Extents report here, so that they need no
    reference to their PageFiles."""

    epoch: int = 0
    ended: deque[_Life] = field(default_factory=deque)


@dataclass(slots=True)
class _File:
    number: int
    name: str  # "" if it is temporary
    handle: int
    size: int = 0
    pages: dict[int, Place] = field(default_factory=dict)  # not freed yet, by offset
    added: int = 0  # bytes of all its pages so far
    dead: int = 0  # and of those that have died


class Usage(NamedTuple):
    """The apparent size of a file, and the bytes of its live and dead pages."""

    size: int
    live: int
    dead: int


class Extent:
    """The place of one page, which is dead once the last reference to this object is gone. Its
    space, with the padding, reaches to the offset `end`."""

    __slots__ = ("_born", "_end", "_lives", "place", "size")

    def __init__(self, place: Place, end: int, lives: _Lives) -> None:
        self.place, self.size, self._end = place, place.size, end
        self._lives, self._born = lives, lives.epoch

    def __del__(self) -> None:
        self._lives.ended.append((*self.place[:3], self._end, self._born, self._lives.epoch))


def borrowed(place: Place) -> Extent:
    """Return an extent that reads a pinned page without keeping it alive."""
    return Extent(place, 0, _Lives())


class PageFiles:
    """The page files of one process. With `is_temporary`, new files have no name, and the caller
    does the background work at once. Otherwise a thread starts with the first such work."""

    BLOCK_BYTES = 4_096  # each page takes whole blocks, so that it can be freed alone
    # A file takes no more pages from this size on. The size doubles with each older file, so that
    # even a backlog of terabytes fits into the descriptors that a node reserves.
    FILE_BYTES = 256 << 20
    # A received file is taken over only if its pages are this share of it, as the rest is copied.
    RECEIVED_SHARE_MIN = 0.5

    def __init__(self, disk: Disk, is_temporary: bool = False) -> None:
        self.live_bytes = 0  # of the pages that are not known to be dead
        self.failures: deque[tuple[Place, str]] = deque()  # failed reads, for the repair
        self._disk = disk
        self._skipped = 0  # new files get higher numbers
        self._is_temporary = is_temporary
        self._is_kept = self._is_forked = False
        self._files: dict[int, _File] = {}
        self._last: _File | None = None  # takes new pages
        self._naming = threading.Lock()  # held while a file loses its name
        self._lives = _Lives()
        self._indexes: dict[int, int] = {}  # of the pinned snapshots, by epoch
        # Those epochs, until the background releases them, and the only file they pin (0: all).
        self._pins: dict[int, int] = {}
        self._pinned: list[_Life] = []  # dead, but not freed
        self._thread: PageThread | None = None

    # --- pages that are on the disk already

    def adopt(self, index: int, places: list[Place]) -> list[Extent]:
        """Pin the snapshot at this index, and return the extents for its table. Call this first."""
        return self._adopt(index, places)

    def _adopt(self, index: int, places: list[Place], only_file: int = 0) -> list[Extent]:
        for place in places:
            if place.file not in self._files:
                self._add(
                    _File(place.file, file_name(place.file), open_file(self._disk, place.file))
                )
            self._files[place.file].pages[place.offset] = place
            self._files[place.file].added += place.size
            self.live_bytes += place.size
        ends = {place: self._whole_blocks(place.offset + place.size) for place in places}
        ends |= {
            place: following.offset
            for place, following in pairwise(sorted(places))
            if following.file == place.file
        }
        with self.pinning(index, only_file):
            return [Extent(place, ends[place], self._lives) for place in places]

    def take_over(self, name: str, index: int, places: list[Place]) -> list[Extent]:
        """Rename a file with the pages of the snapshot at this index to a new page file, and pin
        them. Returns their extents. Raises StorageError, or DiskFullError if nothing has changed.
        """
        extents: list[Extent] = []
        refusals: list[str] = []

        def work() -> None:
            number = max(self._files, default=0) + 1
            try:
                self._disk.rename(name, file_name(number))
            except DiskFullError as error:
                refusals.append(str(error))
                return
            extents.extend(
                self._adopt(index, [place._replace(file=number) for place in places], number)
            )
            self._files[number].size = places[-1].offset + places[-1].size

        self.run(work)
        self.wait()
        if refusals:
            raise DiskFullError(refusals[0])
        return extents

    def report_damage(self, damaged: dict[Place, str]) -> None:
        """Report pages that a start found damaged. A missing file is created empty, so that its
        pages can be adopted."""
        self.failures.extend(damaged.items())
        for number in sorted({place.file for place in damaged}):
            self._disk.close(self._disk.open(file_name(number)))

    def skip_existing(self) -> None:
        """Write to none of the existing files. Call this instead of `sweep`."""
        self._skipped = max(map(file_number, self._disk.list()))

    def sweep(self, places: list[Place]) -> None:
        """Free everything except the adopted pages. Replaying the log writes newer pages again."""
        disk = self._disk
        for name in disk.list():
            if file_number(name) not in (0, *self._files):
                disk.remove(name)
        for place in sorted(places):
            self._last = file = self._files[place.file]
            if place.offset > file.size:
                disk.punch_hole(file.handle, file.size, place.offset - file.size)
            file.size = self._whole_blocks(place.offset + place.size)
        for file in self._files.values():
            if disk.size(file.handle) > file.size:
                disk.truncate(file.handle, file.size)

    # --- pages

    def write(self, pieces: list[bytes | bytearray]) -> list[Extent]:
        """Write all pieces, and return their extents. Raises StorageError or DiskFullError."""
        if not pieces:
            return []
        file = self._last
        if file is None or file.size >= self.FILE_BYTES << len(self._files) - 1:
            file = self._last = self._create()
        try:
            self._disk.write_at(
                file.handle,
                file.size,
                b"".join(
                    part
                    for piece in pieces
                    for part in (piece, bytes(-len(piece) % self.BLOCK_BYTES))
                ),
            )
        except StorageError:
            with contextlib.suppress(StorageError):
                self._disk.truncate(file.handle, file.size)
            raise
        extents = []
        for piece in pieces:
            place = file.pages[file.size] = Place(file.number, file.size, len(piece), crc32(piece))
            file.size += self._whole_blocks(len(piece))
            extents.append(Extent(place, file.size, self._lives))
            self.live_bytes += len(piece)
            file.added += len(piece)
        return extents

    def _create(self) -> _File:
        number = max([self._skipped, *self._files]) + 1
        if self._is_temporary:
            file = _File(number, "", self._disk.open_temporary())
        else:
            name = ("" if self._is_kept else MADE_PREFIX) + file_name(number)
            file = _File(number, name, self._disk.open(name))
        self._add(file)
        return file

    def _add(self, file: _File) -> None:
        self._files[file.number] = file
        self._disk.punch_hole(file.handle, 0, 0)  # loads a library while descriptors are left

    def _whole_blocks(self, size: int) -> int:
        return size + -size % self.BLOCK_BYTES

    def read(self, extent: Extent) -> bytes:
        """Return the piece that was written there. Raises StorageError."""
        return self.read_place(extent.place)

    def read_place(self, place: Place) -> bytes:
        """Return a page that is alive or pinned. Raises DamagedError, and notes the failure."""
        disk, file = self._disk, self._files[place.file]
        try:
            return verified(
                disk.read_at(file.handle, place.offset, place.size), place, disk.path(file.name)
            )
        except StorageError as error:
            with contextlib.suppress(StorageError):  # else the next failed read tries again
                if file.name:
                    disk.close(disk.open(SUSPECT_NAME))
            self.failures.append((place, str(error)))
            raise DamagedError(f"{error}; {RESTART_ADVICE}") from error

    def held(self) -> list[Place]:
        """Return all pages that are not freed yet."""
        return [place for file in list(self._files.values()) for place in list(file.pages.values())]

    def verify(self, places: Iterable[Place]) -> bool:
        """Read these pages like `read_place`, unless they were freed. Returns whether all are
        intact. Only the background may pass pages that are not pinned."""
        is_intact = True
        for place in places:
            file = self._files.get(place.file)
            try:
                if file is not None and file.pages.get(place.offset) == place:
                    self.read_place(place)
            except DamagedError:
                is_intact = False
        return is_intact

    def any_alive(self, places: Iterable[Place]) -> bool:
        """Return False only if all of these pages are known to be dead."""
        dead = {life[:2] for life in (*self._lives.ended.copy(), *self._pinned)}
        return any(place[:2] not in dead for place in places)

    def clear_suspicion(self) -> None:
        """Let the next start skip reading all pages."""
        if self._disk.exists(SUSPECT_NAME):
            self._disk.remove(SUSPECT_NAME)

    def read_part(self, extent: Extent, start: int, size: int) -> bytes:
        """Return a part of a page, which the caller must verify; b"" after an error."""
        place = extent.place
        try:
            return self._disk.read_at(self._files[place.file].handle, place.offset + start, size)
        except StorageError:
            return b""

    def prefetch(self, extents: list[Extent]) -> None:
        """Have the system load these extents into its cache. A later `read` reports any error."""
        for extent in extents:
            number, offset, size, _ = extent.place
            self._disk.prefetch(self._files[number].handle, offset, size)

    def usage(self) -> dict[int, Usage]:
        """Return the sizes of each file, by its number."""
        return {
            file.number: Usage(file.size, file.added - file.dead, file.dead)
            for file in list(self._files.values())
        }

    def retire(self, numbers: Collection[int]) -> None:
        """Append no more pages to these files."""

        def work() -> None:
            if self._last is not None and self._last.number in numbers:
                self._last = None

        self.run(work)

    # --- snapshots

    def keep(self) -> bool:
        """Give the files their lasting names, and return whether all have them. Until then they
        have names that every release removes at its start, so a rollback leaves none behind."""
        self._is_kept = True
        files = [file for file in list(self._files.values()) if not file_number(file.name)]
        if files:
            self.run(partial(self._rename, files))
        return not files

    def _rename(self, files: list[_File]) -> None:
        for file in files:
            if self._files.get(file.number) is file and not file_number(file.name):
                with self._naming, contextlib.suppress(DiskFullError):
                    self._disk.rename(file.name, file_name(file.number))
                    file.name = file_name(file.number)

    @contextlib.contextmanager
    def pinning(self, index: int, only_file: int = 0) -> Iterator[None]:
        """Pin every page that is alive within this block, for the snapshot at this index."""
        lives = self._lives
        lives.epoch += 1
        self._indexes[lives.epoch] = index
        self._pins[lives.epoch] = only_file
        yield
        lives.epoch += 1

    def release_except(self, indexes: Collection[int]) -> None:
        """Release the pins of all other snapshots. Raises any error of the background."""
        if self._thread is not None:
            self._thread.raise_error()
        for epoch in [epoch for epoch, index in self._indexes.items() if index not in indexes]:
            del self._indexes[epoch]
            if self._files:
                self.run(partial(self._release, epoch))
            else:
                del self._pins[epoch]

    def supersede(self, index: int) -> None:
        """A snapshot has replaced one at the same index, so only its own pin is still needed."""
        for epoch in [epoch for epoch, each in self._indexes.items() if each == index][:-1]:
            self._indexes[epoch] = -1  # the next `release_except` releases it

    def _release(self, epoch: int) -> None:
        del self._pins[epoch]
        pinned, self._pinned = self._pinned, []
        self._free(pinned)

    def free_dead(self) -> bool:
        """Free the pages that died and are not pinned. Returns whether there are files left."""
        ended = self._lives.ended
        lives = [ended.popleft() for _ in range(len(ended))]
        for life in lives:
            self.live_bytes -= life[2]
            self._files[life[0]].dead += life[2]
        self._free(lives)
        return bool(self._files)

    def _free(self, lives: Iterable[_Life]) -> None:
        pins = self._pins.copy()  # after these pages died, so no later pin includes them
        holes: list[list[int]] = []
        for life in sorted(lives):
            number, offset, _, end, first, last = life
            if any(first <= pin <= last and pins[pin] in (0, number) for pin in pins):
                self._pinned.append(life)
                continue
            del self._files[number].pages[offset]
            if not holes or holes[-1][::2] != [number, offset]:
                holes.append([number, offset, offset])
            holes[-1][2] = end
        for file in [file for file in self._files.values() if not file.pages]:
            self._remove(file)
        for number, start, end in holes:
            if number in self._files:
                self._disk.punch_hole(self._files[number].handle, start, end - start)

    def _remove(self, file: _File) -> None:
        if file is self._last:
            self._last = None
        with self._naming:
            del self._files[file.number]
            if file.name:
                self._disk.remove(file.name)
            self._disk.close(file.handle)

    def missing(self) -> list[str]:
        """Return the names that no longer refer to these files. Any thread may call this."""
        with self._naming:
            return [
                file.name
                for file in list(self._files.values())
                if not self._disk.is_named(file.handle, file.name)
            ]

    def forked(self) -> list[int]:
        """Prepare a forked child, which has no thread, and return the descriptors that it needs."""
        self._is_forked = True
        return [file.handle for file in self._files.values()]

    # --- the background

    def run(self, work: Callable[[], object]) -> None:
        """Do this in the background, after all earlier work."""
        if self._is_forked:  # it only reads, and must not free the node's pages
            work()
        elif self._is_temporary:
            work()
            self.free_dead()
        else:
            self._thread = self._thread or PageThread(self.free_dead)
            self._thread.run(work)

    def wait(self) -> None:
        """Return when all background work is done."""
        if self._thread is not None:
            self._thread.wait()

    def stop(self, timeout_s: float | None = None) -> bool:
        """End the thread, so that the disk can close the files. Returns whether it ended."""
        return self._thread is None or self._thread.stop(timeout_s)
