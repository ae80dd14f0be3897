"""A file that appears whole or not at all: written beside its place, synced, then renamed.

Rules: what the disk or the user's arguments may do is a StorageError of one line; whatever happens
before finish(), nothing is left behind. Two that write to one place are kept apart by a lock; on
Windows by the system, where a file that is open can be neither removed nor renamed.
"""

import contextlib
import errno
import os
import stat
from zlib import crc32

from raftnet.errors import DiskFullError, StorageError
from raftnet.storage import storearchive, syncing

try:
    import fcntl
except ImportError:             # Windows
    fcntl = None

SUFFIX = ".partial"
SYNC_BYTES = 16 * 1024 * 1024       # written between two syncs: a slow disk is felt at once
_FULL = (errno.ENOSPC, errno.EDQUOT)
_FLAGS = (os.O_WRONLY | os.O_CREAT | getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_BINARY", 0)
          | getattr(os, "O_NONBLOCK", 0))      # opening a named pipe must not wait for a reader
_MAGICS = (b"RNSNAP", storearchive.MAGIC)   # the first bytes of a backup (storage/snapshot.py)


class PartialFile:
    """`path` with SUFFIX, until finish() gives it its name. A context manager.

    Opening raises StorageError where `path` exists (unless `force`), cannot be written, or is being
    written by another process, and if the name with SUFFIX belongs to a file that is not a backup;
    write() and finish() raise DiskFullError or StorageError.
    """

    def __init__(self, path: str, force: bool = False):
        self.path = path
        self.size = 0               # bytes written
        self.start = 0              # the size after the last restart()
        self.checksum = 0           # CRC-32 of the bytes written since
        self._partial = path + SUFFIX
        self._force = force
        self._synced = 0
        self._finished = False
        self._check_place()
        try:
            self._handle = self._open()
        except FileNotFoundError as error:
            raise StorageError(f"{self.path}: its directory does not exist") from error
        except OSError as error:
            raise _storage_error(self._partial, error) from error
        try:
            self._lock()
            self._check_leftover()
            self.restart()
        except BaseException:
            os.close(self._handle)      # somebody else's, so it stays
            raise

    def __enter__(self) -> "PartialFile":
        return self

    def __exit__(self, *_) -> None:
        if self._finished:
            return
        if fcntl is None:
            self._close()
        # what cannot be removed is named like what it is; the first error is the one to tell
        with contextlib.suppress(OSError):
            os.unlink(self._partial)
        self._close()

    def _open(self) -> int:
        if fcntl is not None:
            return os.open(self._partial, _FLAGS, 0o600)
        try:
            with contextlib.suppress(FileNotFoundError):
                self._check_leftover()
                os.unlink(self._partial)        # what a process left that was killed
            return os.open(self._partial, _FLAGS | os.O_EXCL, 0o600)
        except (PermissionError, FileExistsError) as error:
            raise StorageError(f"{self._partial} cannot be written, or is being written by "
                               "another process") from error

    def _close(self) -> None:
        handle, self._handle = self._handle, None
        if handle is not None:
            os.close(handle)

    def _check_place(self) -> None:
        """Raises StorageError where `path` is taken, or can be none."""
        if not self.path or "\0" in self.path:
            raise StorageError(f"{self.path!r} is not a valid file name")
        try:
            found = os.lstat(self.path)
        except FileNotFoundError:
            return
        except OSError as error:
            raise _storage_error(self.path, error) from error
        if not stat.S_ISREG(found.st_mode):
            raise StorageError(f"{self.path} exists and is not a regular file: choose another name")
        if not self._force:
            raise StorageError(f"{self.path} already exists: choose another name, or overwrite it "
                               "with --force")

    def _check_leftover(self) -> None:
        """Raise StorageError unless the partial file is absent, empty or an interrupted backup."""
        try:
            if _is_leftover(self._partial):
                return
        except FileNotFoundError:
            return
        except OSError as error:
            raise _storage_error(self._partial, error) from error
        raise StorageError(f"{self._partial} exists and is not an interrupted backup: move it "
                           f"away, or choose a name other than {self.path}")

    def _lock(self) -> None:
        if fcntl is None:
            return
        try:
            fcntl.flock(self._handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
            mine = os.path.samestat(os.fstat(self._handle), os.stat(self._partial))
        except (BlockingIOError, FileNotFoundError):
            mine = False
        except OSError:
            mine = True             # a file system without locks: then nothing keeps two apart
        if not mine:
            raise StorageError(f"{self._partial} is being written by another process")

    def restart(self, keep: int = 0) -> None:
        """Forget what was written after the first `keep` bytes."""
        self.size = self.start = keep
        self.checksum = 0
        self._synced = min(self._synced, keep)
        try:
            os.ftruncate(self._handle, keep)
            os.lseek(self._handle, keep, os.SEEK_SET)
        except OSError as error:
            raise _storage_error(self._partial, error) from error

    def write(self, data: bytes) -> None:
        """Append these bytes."""
        left = memoryview(data)
        try:
            while left:
                left = left[os.write(self._handle, left):]
            self.size += len(data)
            self.checksum = crc32(data, self.checksum)
            if self.size - self._synced >= SYNC_BYTES:
                syncing.sync(self._handle)
                self._synced = self.size
        except OSError as error:
            raise _storage_error(self._partial, error) from error

    def finish(self) -> None:
        """Make it durable under its name; it is closed then."""
        self._check_place()             # much time may have passed
        try:
            syncing.sync(self._handle)
            if fcntl is None:
                self._close()
            os.replace(self._partial, self.path)
            self._finished = True
            self._close()
            syncing.sync_directory(os.path.dirname(self.path) or ".")
        except OSError as error:
            raise _storage_error(self.path, error) from error


def _is_leftover(path: str) -> bool:
    found = os.lstat(path)
    if not stat.S_ISREG(found.st_mode):
        return False
    with open(path, "rb") as file:
        head = file.read(len(_MAGICS[0]))
        if any(magic.startswith(head) for magic in _MAGICS):
            return True
        # After a power loss, data that was not yet synced can read as zeros.
        return found.st_size <= 2 * SYNC_BYTES and not (head + file.read()).strip(b"\0")


def _storage_error(path: str, error: OSError) -> StorageError:
    text = f"{path}: {os.strerror(error.errno) if error.errno else error}"
    if error.errno in _FULL:
        return DiskFullError(f"{text}; the partial backup was deleted: free some space, or write "
                             "to another disk")
    return StorageError(text)
