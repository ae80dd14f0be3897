"""Making files and directories durable, on every system and file system.

Rules: a sync that fails is final: the system may have dropped what it should have written. One that
a file system does not know has dropped nothing: then a plainer one takes its place, or none where
there is none. Imports nothing of the project: nodes and clients use it.
"""

import errno
import os

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]

# macOS: fsync leaves the bytes in the drive's volatile cache, this command does not.
_FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)
_DSYNC: int = getattr(os, "RWF_DSYNC", 0)  # Linux
_UNKNOWN = (errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY)
_UNKNOWN_OF_DIRECTORIES = (*_UNKNOWN, errno.ENOENT)  # so some SMB servers say it


def sync(handle: int, contents_only: bool = False) -> None:
    """Make an open file durable; `contents_only`: its bytes and size. Raises OSError."""
    if _FULL_SYNC is not None:
        try:
            fcntl.fcntl(handle, _FULL_SYNC)
            return
        except OSError as error:
            if error.errno not in _UNKNOWN:  # shared folders do not know it
                raise
    elif contents_only:
        os.fdatasync(handle)
        return
    os.fsync(handle)


def write_synced(handle: int, data: bytes, offset: int) -> None:
    """Write at that offset and make it durable; in one call, where the system has one. Raises
    OSError."""
    if _DSYNC and _writes_synced(handle, data, offset):
        return
    view = memoryview(data)
    while view:
        count = os.pwrite(handle, view, offset)
        view = view[count:]
        offset += count
    sync(handle, contents_only=True)


def _writes_synced(handle: int, data: bytes, offset: int) -> bool:
    """Whether one call could do it. What it left out is written again, and all of it synced."""
    try:
        return os.pwritev(handle, (data,), offset, _DSYNC) == len(data)
    except OSError as error:
        if error.errno not in _UNKNOWN:
            raise
        return False


def sync_directory(path: str) -> None:
    """Make creations, renames and removals in a directory durable, where its file system can: some,
    of shared folders above all, know no sync of a directory. Raises OSError."""
    if fcntl is None:  # Windows opens no directories
        return
    handle = os.open(path, os.O_RDONLY)
    try:
        sync(handle)
    except OSError as error:
        if error.errno not in _UNKNOWN_OF_DIRECTORIES:
            raise
    finally:
        os.close(handle)
