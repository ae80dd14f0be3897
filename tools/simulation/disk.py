"""A disk in memory that forgets at a crash what was not synced, and fails when told to.

Rules: the same interface as `raftnet/storage/disk.py`. What a reader sees (`content`, the page
cache) and what a power loss leaves (`durable`) are apart. Chance comes only from the `randint`
given to `crash`, so a seed gives the same remains every time.

The model is meaner than a real disk: an unsynced write may be lost, kept, torn at any byte, or
there in pieces while an earlier one is missing; unsynced creations, renames and removals survive in
any selection; after a failed sync the page cache shows bytes that no later sync brings to the disk.
"""

import contextlib
from collections.abc import Callable, Iterator

from raftnet.errors import DirectoryLockedError, DiskFullError, StorageError
from raftnet.storage.disk import ReadError

RandInt = Callable[[int, int], int]     # (low, high) -> an integer from low to high, both included
_PIECES_MAX = 4                         # into which one unsynced write falls apart, at most
_TAKES_SPACE = frozenset(("make the directory", "open", "write", "cut", "rename"))


class SimulatedDisk:
    """The files of one data directory, in memory.

    Faults, set by the test or the simulator at any time:
    `bytes_left`: by how much files may still grow, None for no limit; `full = True` makes it 0.
    `fail_at(k)`: the k-th operation from now raises StorageError, or finds no space.
    """

    def __init__(self, directory: str = "simulated"):
        self.directory = directory
        self.bytes_left: int | None = None
        self.operations = 0                     # counted for `fail_at`
        self.failures = 0                       # of them, those that failed as told
        self.discards = 0                       # holes punched, and files cut or removed
        self._fails_at = 0                      # number of the operation that fails; 0: none
        self._fails_applied = False
        self._fails_full = False
        self._fails_dying = False
        self._names: dict[str, _File] = {}
        self._durable_names: dict[str, _File] = {}
        self._unsynced_names: list[list[tuple[str, _File | None]]] = []
        self._handles: dict[int, _File] = {}
        self._handle_names: dict[int, str] = {}
        self._next_handle = 3
        self._locked = False

    # --- faults and remains

    @property
    def full(self) -> bool:
        """Whether no file may grow."""
        return self.bytes_left is not None and self.bytes_left <= 0

    @full.setter
    def full(self, value: bool) -> None:
        self.bytes_left = 0 if value else None

    def fail_at(self, k: int, applied: bool = False, full: bool = False,
                dies: bool = False) -> None:
        """The k-th operation from now (1: the next) raises StorageError, once; 0: none does.

        With `applied` it takes its effect first. A failed sync without it drops what it should
        have made durable, although it can still be read. With `full` it finds no space on the disk,
        where it is one that may need some: DiskFullError, without an effect. With `dies` the error
        stands for the death of the process, so a sync drops nothing.
        """
        self._fails_at = self.operations + k if k else 0
        self._fails_applied = applied
        self._fails_full = full
        self._fails_dying = dies

    def crash(self, randint: RandInt) -> "SimulatedDisk":
        """The disk that the next start finds after a power loss; this one is not used again."""
        remains = SimulatedDisk(self.directory)
        for name, file in sorted(self._surviving_names(randint).items()):
            remains.put(name, file.after_crash(randint))
        return remains

    def kill(self) -> None:
        """The process ends without a power loss: handles and lock are gone, the cache stays."""
        self._handles.clear()
        self._handle_names.clear()
        self._locked = False
        self.fail_at(0)

    @contextlib.contextmanager
    def other_process(self) -> Iterator[None]:
        """Close all handles that this block leaves open, as the end of a process does."""
        first = self._next_handle
        try:
            yield
        finally:
            for handle in [handle for handle in self._handles if handle >= first]:
                self.close(handle)

    def put(self, name: str, data: bytes) -> None:
        """Make the file be there with these bytes, durable."""
        self._names[name] = self._durable_names[name] = _File(data)

    def spoil(self, name: str, position: int) -> None:
        """One byte of the file changes under whoever has it open, durable."""
        file = self._names[name]
        for content in (file.content, file.durable):
            if position < len(content):
                content[position] ^= 1

    def zero(self, name: str, start: int, end: int) -> None:
        """These bytes become zeros under whoever has the file open, durable."""
        file = self._names[name]
        for content in (file.content, file.durable):
            content[start:end] = bytes(len(content[start:end]))

    def make_unreadable(self, name: str, start: int, end: int) -> None:
        """Reading any of these bytes raises ReadError, until a power loss."""
        self._names[name].unreadable = range(start, end)

    def lose(self, name: str) -> None:
        """The file is there no more, durable."""
        del self._names[name]
        self._durable_names.pop(name, None)

    def cut(self, name: str, size: int) -> None:
        """The file gets shorter under whoever has it open, durable."""
        file = self._names[name]
        file.truncate(size)
        del file.durable[size:]

    def used_bytes(self, name: str) -> int:
        """Return the size of the file without its holes."""
        return self._names[name].used_bytes

    def get(self, name: str) -> bytes:
        """What a reader of the file sees."""
        return bytes(self._names[name].content)

    def _surviving_names(self, randint: RandInt) -> dict[str, "_File"]:
        names = dict(self._durable_names)
        how = randint(0, 2)
        for changes in self._unsynced_names:
            if how == 0 or (how == 2 and randint(0, 1)):
                continue
            _apply_names(names, changes)
        return names

    def _operation(self, action: str, name: str) -> bool:
        """Count an operation; True: take effect, then call `_fail`. Raises where it is to fail."""
        self.operations += 1
        if self.operations != self._fails_at:
            return False
        if self._fails_applied and not (self._fails_full and action in _TAKES_SPACE):
            return True
        self._fail(action, name)
        return False

    def _fail(self, action: str, name: str) -> None:
        self.failures += 1
        if self._fails_full and action in _TAKES_SPACE:
            raise DiskFullError(f"{self.path(name)}: cannot {action}: no space left on the disk")
        raise StorageError(f"{self.path(name)}: cannot {action}: simulated fault")

    # --- the interface of Disk

    def path(self, name: str) -> str:
        """As Disk.path."""
        return f"{self.directory}/{name}"

    def create_directory(self) -> None:
        """As Disk.create_directory."""
        if self._operation("make the directory", ""):
            self._fail("make the directory", "")

    def lock(self) -> None:
        """As Disk.lock."""
        if self._locked:
            raise DirectoryLockedError(f"{self.directory}: another process uses this directory")
        self._locked = True

    def exists(self, name: str) -> bool:
        """As Disk.exists."""
        return name in self._names

    def open(self, name: str, make: bool = True) -> int:
        """As Disk.open."""
        fails = self._operation("open", name)
        if not make:
            self._need("open", name)
        if name not in self._names:
            self._rename([(name, _File(b""))])
        if fails:
            self._fail("open", name)
        handle = self._next_handle
        self._next_handle += 1
        self._handles[handle] = self._names[name]
        self._handle_names[handle] = name
        return handle

    def open_temporary(self) -> int:
        """As Disk.open_temporary."""
        handle = self._next_handle
        self._next_handle += 1
        self._handles[handle], self._handle_names[handle] = _File(b""), ""
        return handle

    def close(self, handle: int) -> None:
        """As Disk.close."""
        if not self._handle_names[handle] and self.bytes_left is not None:      # a temporary file
            self.bytes_left += self._handles[handle].used_bytes
        del self._handles[handle], self._handle_names[handle]

    def close_all(self) -> None:
        """As Disk.close_all."""
        self._handles.clear()
        self._handle_names.clear()
        self._locked = False

    def is_named(self, handle: int, name: str) -> bool:
        """As Disk.is_named."""
        return self._names.get(name) is self._handles[handle]

    def size(self, handle: int) -> int:
        """As Disk.size."""
        return len(self._handles[handle].content)

    def read_at(self, handle: int, offset: int, count: int) -> bytes:
        """As Disk.read_at."""
        if self._operation("read", self._handle_names[handle]):
            self._fail("read", self._handle_names[handle])
        return self._read(self._handles[handle], self._handle_names[handle], offset, count)

    def read_file(self, name: str, count: int) -> bytes | None:
        """As Disk.read_file."""
        return self._read(self._names[name], name, 0, count) if name in self._names else None

    def _read(self, file: "_File", name: str, offset: int, count: int) -> bytes:
        if offset < file.unreadable.stop and file.unreadable.start < offset + count:
            raise ReadError(f"{self.path(name)}: cannot read: simulated bad sector")
        return bytes(file.content[offset:offset + count])

    def write_at(self, handle: int, offset: int, data: bytes) -> None:
        """As Disk.write_at; a full disk takes the part for which there is space."""
        file, name = self._handles[handle], self._handle_names[handle]
        fails = self._operation("write", name)
        data = bytes(data)
        if self.bytes_left is not None:
            grows = max(0, offset + len(data) - len(file.content))
            if grows > self.bytes_left:
                kept = len(data) - (grows - self.bytes_left)
                self.bytes_left = 0
                if kept > 0:
                    file.write(offset, data[:kept])
                raise DiskFullError(f"{self.path(name)}: cannot write: no space left on the disk")
            self.bytes_left -= grows
        file.write(offset, data)
        if fails:
            self._fail("write", name)

    def write_synced(self, handle: int, offset: int, data: bytes) -> None:
        """As Disk.write_synced; two operations."""
        self.write_at(handle, offset, data)
        self.sync(handle)

    def truncate(self, handle: int, size: int) -> None:
        """As Disk.truncate."""
        file, name = self._handles[handle], self._handle_names[handle]
        fails = self._operation("cut", name)
        self.discards += 1
        used = file.used_bytes
        file.truncate(size)
        if self.bytes_left is not None and (not name or file in self._names.values()):
            self.bytes_left += used - file.used_bytes
        if fails:
            self._fail("cut", name)

    def punch_hole(self, handle: int, offset: int, count: int) -> None:
        """As Disk.punch_hole."""
        file = self._handles[handle]
        if (count := min(count, len(file.content) - offset)) > 0:
            self.discards += 1
            used = file.used_bytes
            file.write(offset, bytes(count))
            file.holes.update(range(offset, offset + count))
            if self.bytes_left is not None:
                self.bytes_left += used - file.used_bytes

    def prefetch(self, handle: int, offset: int, count: int) -> None:
        """As Disk.prefetch; there is no cache to load."""

    def drop_cache(self, handle: int) -> None:
        """As Disk.drop_cache; damage shows at once here."""

    def sync(self, handle: int) -> None:
        """As Disk.sync."""
        file, name = self._handles[handle], self._handle_names[handle]
        try:
            fails = self._operation("sync", name)
        except StorageError:
            if not self._fails_dying:
                file.unsynced.clear()   # failed or not: the cache is clean afterwards
            raise
        file.sync()
        if fails:
            self._fail("sync", name)

    def sync_directory(self) -> None:
        """As Disk.sync_directory."""
        fails = self._operation("sync", "")
        self._durable_names = dict(self._names)
        self._unsynced_names.clear()
        if fails:
            self._fail("sync", "")

    def rename(self, old: str, new: str) -> None:
        """As Disk.rename."""
        fails = self._operation("rename", old)
        self._need("rename", old)
        self._give_back(new)
        self._rename([(old, None), (new, self._names[old])])
        for handle, name in self._handle_names.items():
            if name == old:
                self._handle_names[handle] = new
        if fails:
            self._fail("rename", old)

    def remove(self, name: str) -> None:
        """As Disk.remove."""
        fails = self._operation("remove", name)
        self._need("remove", name)
        self.discards += 1
        self._give_back(name)
        self._rename([(name, None)])
        if fails:
            self._fail("remove", name)

    def _need(self, action: str, name: str) -> None:
        if name not in self._names:
            raise StorageError(f"{self.path(name)}: cannot {action}: there is no such file")

    def _give_back(self, name: str) -> None:
        """The space of a file that loses its name, though it may still be open."""
        if self.bytes_left is not None and name in self._names:
            self.bytes_left += self._names[name].used_bytes

    def _rename(self, changes: list[tuple[str, "_File | None"]]) -> None:
        """Changes of names that survive a crash together or not at all."""
        _apply_names(self._names, changes)
        self._unsynced_names.append(changes)

    def list(self) -> list[str]:
        """As Disk.list."""
        return sorted(self._names)


class _File:
    """One file's bytes, whatever its name."""

    __slots__ = ("content", "durable", "holes", "unreadable", "unsynced")

    def __init__(self, data: bytes):
        self.content = bytearray(data)          # what readers see
        self.durable = bytearray(data)          # what surely survives a power loss
        self.unsynced: list[tuple[int, bytes | None]] = []  # (offset, bytes), or (size, None): cut
        self.holes: set[int] = set()            # the offsets of the bytes that take no space
        self.unreadable = range(0)

    @property
    def used_bytes(self) -> int:
        return len(self.content) - len(self.holes)

    def write(self, offset: int, data: bytes) -> None:
        _apply(self.content, offset, data)
        self.unsynced.append((offset, data))
        if self.holes:
            self.holes.difference_update(range(offset, offset + len(data)))

    def truncate(self, size: int) -> None:
        if self.holes:
            self.holes.difference_update(range(size, len(self.content)))
        _apply(self.content, size, None)
        self.unsynced.append((size, None))

    def sync(self) -> None:
        for offset, data in self.unsynced:
            _apply(self.durable, offset, data)
        self.unsynced.clear()

    def after_crash(self, randint: RandInt) -> bytes:
        """What is left: all lost, all kept, torn in one write, or in pieces out of order."""
        left = bytearray(self.durable)
        if not self.unsynced:
            return bytes(left)
        how = randint(0, 3)
        if how == 1:
            for offset, data in self.unsynced:
                _apply(left, offset, data)
        elif how == 2:
            whole = randint(0, len(self.unsynced) - 1)
            for offset, data in self.unsynced[:whole]:
                _apply(left, offset, data)
            offset, data = self.unsynced[whole]
            if data is not None:
                _apply(left, offset, data[:randint(0, len(data))])
        elif how == 3:
            for offset, data in self.unsynced:
                _apply_pieces(left, offset, data, randint)
        return bytes(left)


def _apply(content: bytearray, offset: int, data: bytes | None) -> None:
    if data is None:
        content[offset:] = bytes(max(0, offset - len(content)))
    elif data:
        if len(content) < offset:
            content.extend(bytes(offset - len(content)))
        content[offset:offset + len(data)] = data


def _apply_pieces(content: bytearray, offset: int, data: bytes | None, randint: RandInt) -> None:
    if data is None:
        if randint(0, 1):
            _apply(content, offset, None)
        return
    cuts = sorted(randint(0, len(data)) for _ in range(randint(0, _PIECES_MAX - 1)))
    for start, stop in zip([0, *cuts], [*cuts, len(data)]):
        if randint(0, 1):
            _apply(content, offset + start, data[start:stop])


def _apply_names(names: dict[str, _File], changes: list[tuple[str, _File | None]]) -> None:
    for name, file in changes:
        if file is None:
            names.pop(name, None)
        else:
            names[name] = file
