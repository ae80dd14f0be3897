"""ScratchFiles: the unnamed files in the data directory that hold paged message bodies.

The files are never synced, and they vanish when the process ends. Pieces are only appended. Linux
frees the space of each piece that is no longer used, by punching a hole. Other systems free a file
when its last piece is unused. `tools/simulation/scratch.py` replaces this class in the simulator.

Only one thread writes and frees space. Any thread may read.
"""

import contextlib
import errno
import functools
import os
import queue
import signal
import tempfile
import threading
from collections import deque
from collections.abc import Callable
from typing import IO

from raftnet.errors import DiskFullError, StorageError

# A file takes no more pieces from this size on. The size doubles with each older file that is still
# open, so that even a backlog of terabytes fits into the descriptors that a node reserves.
_FILE_BYTES = 256 << 20
_FILE_BYTES_MAX = 1 << 40
_PARTS_MAX = 1_024          # of one pwritev (IOV_MAX)
_BLOCK_BYTES = 4_096        # each piece takes whole blocks, so that it can be freed alone
_PADDING = memoryview(bytes(_BLOCK_BYTES))
_PUNCH_HOLE = 3             # FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE
_FREE_EVERY_S = 1.0


class _File:
    """One scratch file."""

    def __init__(self, handle: IO[bytes]) -> None:
        self.handle = handle
        self.size = 0
        self.extents = 0                                # that are not freed yet
        self.unused: deque[tuple[int, int]] = deque()   # (offset, size) of those to be freed


class Extent:
    """The place of one piece. It is freed soon after the last reference to this object is gone."""

    __slots__ = ("file", "offset", "size")

    def __init__(self, file: _File, offset: int, size: int) -> None:
        self.file, self.offset, self.size = file, offset, size
        file.extents += 1

    def __del__(self) -> None:
        self.file.unused.append((self.offset, self.size))


class ScratchFiles:
    """The scratch files of one process. Its thread starts with the first background work. Without
    `is_threaded`, the caller does that work at once."""

    def __init__(self, directory: str, is_threaded: bool = True) -> None:
        self.directory = directory
        self._is_threaded = is_threaded
        self._files: list[_File] = []       # the last one takes new pieces
        self._tasks: queue.Queue[Callable[[], None] | None] = queue.Queue()     # None: stop
        self._thread: threading.Thread | None = None
        self._error: Exception | None = None        # unexpected, in the thread

    def write(self, pieces: list[bytes | bytearray]) -> list[Extent]:
        """Write all pieces, and return their extents. Raises StorageError or DiskFullError."""
        self._free_unused()
        if not pieces:
            return []
        try:
            if not self._files or self._files[-1].size >= min(
                    _FILE_BYTES << len(self._files) - 1, _FILE_BYTES_MAX):
                self._files.append(self._create())
            file = self._files[-1]
            _append(file, [part for piece in pieces
                           for part in (piece, _PADDING[:-len(piece) % _BLOCK_BYTES])])
        except OSError as error:
            kind = DiskFullError if error.errno in (errno.ENOSPC, errno.EDQUOT) else StorageError
            raise kind(f"{self.directory}: cannot write a scratch file: "
                       f"{error.strerror or error}") from error
        extents = []
        for piece in pieces:
            extents.append(Extent(file, file.size, len(piece)))
            file.size += _whole_blocks(len(piece))
        return extents

    def _create(self) -> _File:
        directory = os.path.abspath(self.directory)
        while not os.path.isdir(directory):     # a restore creates it only after loading the state
            directory = os.path.dirname(directory)
        _load_fallocate()       # now: when space is to be freed, no descriptor may be left for it
        return _File(tempfile.TemporaryFile(buffering=0, dir=directory))

    def read(self, extent: Extent) -> bytes:
        """Return the piece that was written there. Raises StorageError."""
        try:
            return os.pread(extent.file.handle.fileno(), extent.size, extent.offset)
        except OSError as error:
            raise StorageError(
                f"{self.directory}: cannot read a scratch file: {error.strerror or error}; no data "
                "is lost: check the disk, then restart the node") from error

    def prefetch(self, extents: list[Extent]) -> None:
        """Have the system load these extents into its cache. A later `read` reports any error."""
        for extent in extents:
            descriptor = extent.file.handle.fileno()
            with contextlib.suppress(OSError):
                if hasattr(os, "posix_fadvise"):
                    os.posix_fadvise(descriptor, extent.offset, extent.size, os.POSIX_FADV_WILLNEED)
                else:
                    os.pread(descriptor, extent.size, extent.offset)

    def run(self, work: Callable[[], None]) -> None:
        """Do this in the background, after all earlier work."""
        if not self._is_threaded:
            work()
            return
        self._raise_error()
        if self._thread is None:
            self._thread = threading.Thread(target=self._work, name="scratch", daemon=True)
            # Python handles signals in the main thread, so the system must not pick this one.
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
            self._thread.start()
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        self._tasks.put(work)

    def wait(self) -> None:
        """Return when all background work is done."""
        self._tasks.join()
        self._raise_error()

    def close(self) -> None:
        """End the thread and free all space. Nothing may be read or written after this."""
        if self._thread is not None and self._thread.is_alive():
            self._tasks.put(None)
            self._thread.join()
        while self._files:
            with contextlib.suppress(OSError):
                self._files.pop().handle.close()

    def _raise_error(self) -> None:
        if self._error is not None:
            raise self._error

    def _work(self) -> None:
        tasks = self._tasks
        while True:
            try:
                work = tasks.get(timeout=_FREE_EVERY_S if self._files else None)
            except queue.Empty:
                tasks.put(self._free_unused)
                continue
            if work is None:
                return
            try:
                work()
                self._free_unused()
            except Exception as error:  # noqa: BLE001  # the next caller raises it
                self._error = error
            del work        # it may hold extents
            tasks.task_done()

    def _free_unused(self) -> None:
        for file in [file for file in self._files if file.unused or not file.extents]:
            unused = sorted(file.unused.popleft() for _ in range(len(file.unused)))
            file.extents -= len(unused)
            if file.extents:
                _punch_holes(file, unused)
            else:
                self._files.remove(file)
                with contextlib.suppress(OSError):
                    file.handle.close()


def _whole_blocks(size: int) -> int:
    return size + -size % _BLOCK_BYTES


def _append(file: _File, parts: list[bytes | bytearray | memoryview]) -> None:
    """Write after the file's last piece. After an error, return the space that was taken."""
    descriptor, offset, first = file.handle.fileno(), file.size, 0
    try:
        while first < len(parts):
            written = os.pwritev(descriptor, parts[first:first + _PARTS_MAX], offset)
            offset += written
            while first < len(parts) and written >= len(parts[first]):
                written -= len(parts[first])
                first += 1
            if written:     # a short write; the next call continues it, or says why it cannot
                parts[first] = parts[first][written:]
    except OSError:
        with contextlib.suppress(OSError):
            os.ftruncate(descriptor, file.size)
        raise


def _punch_holes(file: _File, unused: list[tuple[int, int]]) -> None:
    """Free these sorted extents, if the system can."""
    holes: list[list[int]] = []
    for offset, size in unused:
        if not holes or holes[-1][1] != offset:
            holes.append([offset, offset])
        holes[-1][1] += _whole_blocks(size)
    if (fallocate := _load_fallocate()) is not None:
        for start, end in holes:
            fallocate(file.handle.fileno(), _PUNCH_HOLE, start, end - start)


@functools.cache    # each CDLL is a reference cycle, and nodes run without the cyclic collector
def _load_fallocate() -> Callable[[int, int, int, int], int] | None:
    """Return the C library's fallocate, or None if it has none. Raises OSError."""
    try:
        import ctypes  # slow to load, and most nodes never need it
    except ImportError:
        return None
    library = ctypes.CDLL(None)
    fallocate = getattr(library, "fallocate64", None) or getattr(library, "fallocate", None)
    if fallocate is not None:
        fallocate.argtypes = ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64
    return fallocate
