"""PageFiles: the files in the data directory that hold paged message bodies (files.md, Page files).

A *page* is a block of message bodies, and its *place* is its file number, offset, size and
checksum. Pages are only appended, and never synced here: the process that makes a snapshot syncs
the files first, and the log protects every newer page. Linux frees a page by punching a hole. Other
systems free a file when its last page is dead. A snapshot from the leader may become a page file
too. Its pages are not aligned to blocks, so a page's hole ends where the next page begins.

An *Extent* is the object that holds a page's place, and the page is *dead* when nothing refers to
that object. A snapshot *pins* the pages that were alive when it was ordered, and a dead page is
freed only when no snapshot pins it. To decide that, a counter, the *epoch*, rises with each pin. A
page's *life* is the range of epochs in which it was alive, and a pin applies to the page if the
pin's epoch lies in that range. A dead page is recorded as a `_Life`: (file number, offset, size,
end of its space, first epoch, last epoch).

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
_Life = tuple[int, int, int, int, int, int]


@dataclass(slots=True)
class _Lives:
    """The current epoch, and the lives of dead pages. Extents report here, so that they need no
    reference to their PageFiles."""

    epoch: int = 0
    ended: deque[_Life] = field(default_factory=deque)


@dataclass(slots=True)
class _File:
    """An open page file."""

    number: int
    name: str  # "" if it is temporary
    handle: int
    size: int = 0
    pages: dict[int, Place] = field(default_factory=dict)  # not freed yet, by offset
    added: int = 0  # the total size of all pages that the file has ever held
    dead: int = 0  # the total size of those that have died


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
        self.place = place
        self.size = place.size
        self._end = end
        self._lives = lives
        self._born = lives.epoch

    def __del__(self) -> None:
        """Report the page as dead, so that `PageFiles.free_dead` can free it."""
        file, offset, size, _ = self.place
        self._lives.ended.append((file, offset, size, self._end, self._born, self._lives.epoch))


def borrowed(place: Place) -> Extent:
    """Return an extent for reading a page that a snapshot pins. Dropping this extent does not make
    the page dead, because it reports to a `_Lives` that nobody reads."""
    return Extent(place, end=0, lives=_Lives())


class PageFiles:
    """The page files of one process. With `is_temporary`, new files have no name, and the caller
    does the background work at once. Otherwise a thread starts with the first such work.

    `_pins` maps the epoch of each pin to the only file that it applies to, or to 0 for all files.
    `_indexes` maps the same epoch to the log index of the pin's snapshot. `_pinned` has the dead
    pages that a pin keeps from being freed. `_lives` has the current epoch, and each Extent reports
    the death of its page there.

    A file first has a *provisional* name, which a node removes when it starts. Before a snapshot
    refers to pages, `keep` renames the files to their *permanent* names.
    """

    BLOCK_BYTES = 4_096  # each page takes whole blocks, so that it can be freed alone
    # A file takes no more pages from this size on. The size doubles with each older file, so that
    # even a backlog of terabytes fits into the descriptors that a node reserves.
    FILE_BYTES = 256 << 20
    # A snapshot file from the leader becomes a page file only if pages make up at least this share
    # of it, because the rest must be copied.
    RECEIVED_SHARE_MIN = 0.5

    def __init__(self, disk: Disk, is_temporary: bool = False) -> None:
        self.live_bytes = 0  # the total size of the pages that are not known to be dead
        # `read_place` and `report_damage` add (place, error text) for each unreadable page. The
        # node's repair (node/repair/repair.py) removes the items, and replaces the damaged bodies.
        self.failures: deque[tuple[Place, str]] = deque()
        self._disk = disk
        # The highest number of the old files that `skip_existing` leaves alone, or 0.
        self._highest_untouched_number = 0
        self._is_temporary = is_temporary
        self._uses_permanent_names = False  # whether new files get permanent names; see `keep`
        # `forked` sets this in a child process, which has no background thread and frees no pages.
        self._is_forked = False
        self._files: dict[int, _File] = {}  # by number
        self._append_file: _File | None = None  # the file that gets new pages
        self._naming_lock = threading.Lock()  # held while a file is renamed or deleted
        self._lives = _Lives()
        self._indexes: dict[int, int] = {}  # the log index of each pinned snapshot, by epoch
        # By epoch, the number of the only file that the pin applies to, or 0 for all files. An
        # entry stays until the background thread releases the pin.
        self._pins: dict[int, int] = {}
        self._pinned: list[_Life] = []  # dead pages that a pin keeps from being freed
        self._thread: PageThread | None = None  # the background thread, which `run` starts

    # --- pages that are on the disk already

    def adopt(self, index: int, places: list[Place]) -> list[Extent]:
        """Register the pages of the snapshot at this log index, which are on the disk already, and
        pin them. Returns their extents. Call this first, before any page is written."""
        return self._adopt(index, places)

    def _adopt(self, index: int, places: list[Place], only_file: int = 0) -> list[Extent]:
        """Register pages that are already on the disk, pin them for the snapshot at the log index
        `index`, and return their extents. With `only_file`, the pin applies only to the file with
        that number."""
        for place in places:
            if place.file not in self._files:
                self._add(
                    _File(place.file, file_name(place.file), open_file(self._disk, place.file))
                )
            self._files[place.file].pages[place.offset] = place
            self._files[place.file].added += place.size  # all page bytes that it has ever held
            self.live_bytes += place.size
        # A page's space ends where the next page of its file begins, or else with its last block.
        ends = {place: self._whole_blocks(place.offset + place.size) for place in places}
        for place, following in pairwise(sorted(places)):
            if following.file == place.file:
                ends[place] = following.offset
        # The pin applies to the extents that exist in this `with` statement, and outlasts it.
        with self.pinning(index, only_file):
            return [Extent(place, ends[place], self._lives) for place in places]

    def take_over(self, name: str, index: int, places: list[Place]) -> list[Extent]:
        """Rename the snapshot file `name`, which came from the leader, to a page file, so that its
        pages need not be copied. `index` is the snapshot's log index.

        Pins the pages, and returns their extents. Raises StorageError; after DiskFullError, nothing
        has changed.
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
            new_places = [place._replace(file=number) for place in places]
            extents.extend(self._adopt(index, new_places, only_file=number))
            self._files[number].size = places[-1].offset + places[-1].size

        self.run(work)
        self.wait()
        if refusals:
            raise DiskFullError(refusals[0])
        return extents

    def report_damage(self, damaged: dict[Place, str]) -> None:
        """Record the pages that were found damaged at startup, with their errors."""
        self.failures.extend(damaged.items())
        for number in sorted({place.file for place in damaged}):
            # Opening creates the file if it is missing. The next step of the startup, `adopt`,
            # opens the file of each page of the snapshot, and would fail without it.
            self._disk.close(self._disk.open(file_name(number)))

    def skip_existing(self) -> None:
        """Leave the existing page files untouched, by giving new files higher numbers. Call this at
        startup instead of `sweep`, which would free their space."""
        self._highest_untouched_number = max(map(file_number, self._disk.list()))

    def sweep(self, places: list[Place]) -> None:
        """Free all space in the page files except that of `places`, the snapshot's pages. Newer
        pages are not needed, because replaying the log writes them again.

        Call this at startup, after `adopt` has opened the snapshot's files. Each file's `size` is
        still 0 then, and is set here.
        """
        disk = self._disk
        for name in disk.list():
            number = file_number(name)
            if number and number not in self._files:
                disk.remove(name)
        # Punch out the gap before each page. `file.size` advances to the end of each page in turn.
        for place in sorted(places):
            file = self._files[place.file]
            self._append_file = file  # new pages go to the last of these files
            if place.offset > file.size:
                disk.punch_hole(file.handle, file.size, place.offset - file.size)
            file.size = self._whole_blocks(place.offset + place.size)
        for file in self._files.values():
            if disk.size(file.handle) > file.size:
                disk.truncate(file.handle, file.size)

    # --- pages

    def write(self, pieces: list[bytes | bytearray]) -> list[Extent]:
        """Write each piece as one page, and return their extents. Raises StorageError or
        DiskFullError."""
        if not pieces:
            return []
        file = self._append_file
        # The size limit doubles with each file, so that a huge backlog needs few descriptors.
        if file is None or file.size >= self.FILE_BYTES << (len(self._files) - 1):
            file = self._append_file = self._create()
        try:
            self._disk.write_at(file.handle, file.size, self._join_padded(pieces))
        except StorageError:
            with contextlib.suppress(StorageError):
                self._disk.truncate(file.handle, file.size)
            raise
        extents = []
        for piece in pieces:
            place = Place(file.number, file.size, len(piece), crc32(piece))
            file.pages[file.size] = place
            file.size += self._whole_blocks(len(piece))
            extents.append(Extent(place, file.size, self._lives))
            self.live_bytes += len(piece)
            file.added += len(piece)
        return extents

    def _join_padded(self, pieces: list[bytes | bytearray]) -> bytes:
        """Join the pieces, each padded with zeros to whole blocks."""
        parts = []
        for piece in pieces:
            parts.append(piece)
            parts.append(bytes(-len(piece) % self.BLOCK_BYTES))
        return b"".join(parts)

    def _create(self) -> _File:
        """Create a page file with the next number."""
        # The number must also be above those of old files that this process leaves alone.
        number = max([self._highest_untouched_number, *self._files]) + 1
        if self._is_temporary:
            file = _File(number, "", self._disk.open_temporary())
        else:
            name = file_name(number)
            if not self._uses_permanent_names:
                name = MADE_PREFIX + name  # the prefix makes the name provisional
            file = _File(number, name, self._disk.open(name))
        self._add(file)
        return file

    def _add(self, file: _File) -> None:
        self._files[file.number] = file
        # Punch a hole of length 0. The first call loads a library, which needs a file descriptor,
        # and none may be free later.
        self._disk.punch_hole(file.handle, 0, 0)

    def _whole_blocks(self, size: int) -> int:
        """Round a size up to a multiple of BLOCK_BYTES."""
        return size + (-size % self.BLOCK_BYTES)

    def read(self, extent: Extent) -> bytes:
        """Return the bytes of the page at this extent. Raises StorageError."""
        return self.read_place(extent.place)

    def read_place(self, place: Place) -> bytes:
        """Return the verified bytes of a page that is alive or pinned.

        If that fails, it records the failure for the repair, makes the next start verify all pages,
        and raises DamagedError.
        """
        disk = self._disk
        file = self._files[place.file]
        try:
            return verified(
                disk.read_at(file.handle, place.offset, place.size), place, disk.path(file.name)
            )
        except StorageError as error:
            with contextlib.suppress(StorageError):  # else the next failed read tries again
                if file.name:  # not temporary; create the marker file for the next start
                    disk.close(disk.open(SUSPECT_NAME))
            self.failures.append((place, str(error)))
            raise DamagedError(f"{error}; {RESTART_ADVICE}") from error

    def held(self) -> list[Place]:
        """Return all pages that are not freed yet."""
        # Another thread may change the dictionaries, so copy each before iterating over it.
        places: list[Place] = []
        for file in list(self._files.values()):
            places += list(file.pages.values())
        return places

    def verify(self, places: Iterable[Place]) -> bool:
        """Read and check these pages, except those that were freed. Returns whether all are intact.

        At any moment, the background thread may free an unpinned page. So in any other thread,
        `places` must contain only pinned pages.
        """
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
        """Return whether any of these pages may still be alive, that is, is not recorded as
        dead."""
        ended_lives = (*self._lives.ended.copy(), *self._pinned)
        dead = {(number, offset) for number, offset, *_ in ended_lives}
        return any((place.file, place.offset) not in dead for place in places)

    def clear_suspicion(self) -> None:
        """Remove the marker file that makes the next start verify all pages."""
        if self._disk.exists(SUSPECT_NAME):
            self._disk.remove(SUSPECT_NAME)

    def read_part(self, extent: Extent, start: int, size: int) -> bytes:
        """Return `size` bytes of a page, from the offset `start` in it, or b"" after an error.

        The bytes are not verified, because the page's checksum covers only the whole page. The
        caller must check them against a checksum of its own.
        """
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
            if self._append_file is not None and self._append_file.number in numbers:
                self._append_file = None

        self.run(work)

    # --- snapshots

    def keep(self) -> bool:
        """Make the files outlast a restart: start to rename them to their permanent names, and give
        new files permanent names at once. Returns True if no file needed renaming.

        Call this before a snapshot refers to pages. Before the first call, all new files have
        provisional names, which a node removes at startup. So a repair that fails before then
        leaves no page file behind (node/repair/alone.py).
        """
        self._uses_permanent_names = True
        # `file_number` is 0 for any name that is not permanent.
        provisional = [file for file in list(self._files.values()) if not file_number(file.name)]
        if provisional:
            self.run(partial(self._rename, provisional))
        return not provisional

    def _rename(self, files: list[_File]) -> None:
        """Rename these files from their provisional to their permanent names, unless they were
        removed or renamed meanwhile. On a full disk, a file is skipped, and the next call of `keep`
        tries again."""
        for file in files:
            # `file_number` is 0 for any name that is not permanent.
            if self._files.get(file.number) is file and not file_number(file.name):
                with self._naming_lock, contextlib.suppress(DiskFullError):
                    self._disk.rename(file.name, file_name(file.number))
                    file.name = file_name(file.number)

    @contextlib.contextmanager
    def pinning(self, index: int, only_file: int = 0) -> Iterator[None]:
        """Pin every page that is alive during the `with` statement, for the snapshot at this log
        index. With `only_file`, pin only the pages in the file with that number.

        The pin stays after the statement, until `release_except` removes it.
        """
        lives = self._lives
        lives.epoch += 1
        self._indexes[lives.epoch] = index
        self._pins[lives.epoch] = only_file
        yield
        lives.epoch += 1  # pages that are written from now on are not pinned

    def release_except(self, indexes: Collection[int]) -> None:
        """Release the pins of all snapshots except those at these indexes. Raises the error of the
        background thread, if it had one."""
        if self._thread is not None:
            self._thread.raise_error()
        unneeded = [epoch for epoch, index in self._indexes.items() if index not in indexes]
        for epoch in unneeded:
            del self._indexes[epoch]
            if self._files:
                self.run(partial(self._release, epoch))
            else:  # there is nothing to free, so the thread need not be started
                del self._pins[epoch]

    def supersede(self, index: int) -> None:
        """Keep only the newest pin for this index, after a snapshot has replaced another one at the
        same index."""
        epochs = [epoch for epoch, pinned_index in self._indexes.items() if pinned_index == index]
        for epoch in epochs[:-1]:
            self._indexes[epoch] = -1  # no snapshot has this index, so `release_except` releases it

    def _release(self, epoch: int) -> None:
        """Remove the pin of this epoch, and free the dead pages that no other pin keeps."""
        del self._pins[epoch]
        pinned, self._pinned = self._pinned, []
        self._free(pinned)

    def free_dead(self) -> bool:
        """Free the pages that died and are not pinned. Returns whether there are files left."""
        ended = self._lives.ended
        lives = [ended.popleft() for _ in range(len(ended))]  # other threads may append meanwhile
        for number, _, size, _, _, _ in lives:
            self.live_bytes -= size
            self._files[number].dead += size
        self._free(lives)
        return bool(self._files)

    def _free(self, lives: Iterable[_Life]) -> None:
        """Free these dead pages, and remove the files that become empty. Pages that are still
        pinned are added to `_pinned` instead."""
        # Another thread may add pins meanwhile, but those cannot apply to pages that are dead.
        pins = self._pins.copy()
        holes: list[tuple[int, int, int]] = []  # file number, start, end
        for life in sorted(lives):
            number, offset, _, end, first_epoch, last_epoch = life
            is_pinned = any(
                first_epoch <= epoch <= last_epoch and only_file in (0, number)
                for epoch, only_file in pins.items()
            )
            if is_pinned:
                self._pinned.append(life)
                continue
            del self._files[number].pages[offset]
            if holes:
                previous_number, previous_start, previous_end = holes[-1]
                if previous_number == number and previous_end == offset:  # adjacent, so merge them
                    holes[-1] = (number, previous_start, end)
                    continue
            holes.append((number, offset, end))

        empty_files = [file for file in self._files.values() if not file.pages]
        for file in empty_files:
            self._remove(file)
        for number, start, end in holes:
            if number in self._files:
                self._disk.punch_hole(self._files[number].handle, start, end - start)

    def _remove(self, file: _File) -> None:
        """Close and delete a file that has no pages left."""
        if file is self._append_file:
            self._append_file = None
        with self._naming_lock:
            del self._files[file.number]
            if file.name:
                self._disk.remove(file.name)
            self._disk.close(file.handle)

    def missing(self) -> list[str]:
        """Return the names of the open page files that were deleted or replaced on the disk. Any
        thread may call this."""
        with self._naming_lock:
            return [
                file.name
                for file in list(self._files.values())
                if not self._disk.is_named(file.handle, file.name)  # is the name still this file?
            ]

    def forked(self) -> list[int]:
        """Prepare a forked child, which has no thread, and return the descriptors that it needs."""
        self._is_forked = True
        return [file.handle for file in self._files.values()]

    # --- the background

    def run(self, work: Callable[[], object]) -> None:
        """Call `work` in the background thread, after all earlier work. In a forked child, or with
        temporary files, call it at once."""
        if self._is_forked:  # a child only reads, and must not free the node's pages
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
