"""Making files and directories durable, on every system and file system.

A failed sync is final, because the system may have dropped the data that it should have written.
But if the file system does not support a kind of sync, nothing was dropped: a simpler kind is used
instead, or none if there is no other. This module imports nothing from the project, because both
nodes and clients use it.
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
_UNSUPPORTED = (errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY)
_UNSUPPORTED_FOR_DIRECTORIES = (*_UNSUPPORTED, errno.ENOENT)  # some SMB servers answer ENOENT


def sync(handle: int, contents_only: bool = False) -> None:
    """Make an open file durable. With `contents_only`, only its bytes and size must be durable, and
    not its other metadata. Raises OSError."""
    if _FULL_SYNC is not None:  # macOS, where fsync does not flush the drive's cache
        try:
            fcntl.fcntl(handle, _FULL_SYNC)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:  # shared folders do not support it
                raise
    elif contents_only:
        os.fdatasync(handle)
        return
    os.fsync(handle)


def write_synced(handle: int, data: bytes, offset: int) -> None:
    """Write `data` at `offset` and make it durable, in one system call if the system supports that.
    Raises OSError."""
    if _DSYNC and _try_synced_write(handle, data, offset):  # only Linux has this flag
        return
    view = memoryview(data)
    while view:
        count = os.pwrite(handle, view, offset)
        view = view[count:]
        offset += count
    sync(handle, contents_only=True)


def _try_synced_write(handle: int, data: bytes, offset: int) -> bool:
    """Try to write and sync in one system call, and return whether that wrote everything.

    After False, the caller must write all of the data again, and sync it.
    """
    try:
        return os.pwritev(handle, (data,), offset, _DSYNC) == len(data)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
        return False


def sync_directory(path: str) -> None:
    """Make the creations, renames and removals in a directory durable. Raises OSError.

    Does nothing on file systems that cannot sync a directory, such as many shared folders.
    """
    if fcntl is None:  # Windows cannot open a directory
        return
    handle = os.open(path, os.O_RDONLY)
    try:
        sync(handle)
    except OSError as error:
        if error.errno not in _UNSUPPORTED_FOR_DIRECTORIES:
            raise
    finally:
        os.close(handle)
