"""A check that the open files are still the ones that the next start will find.

A /tmp cleaner, `git clean` or a lost mount can remove the data directory of a running node, and an
operator can delete or replace a file in it. Writes and syncs then still succeed, on unlinked files.
So the node checks, and exits rather than acknowledge data that is stored nowhere:

- `check` runs before anything is acknowledged (a check in the last 0.1 s is enough) and before
  files are replaced. It is one stat of the directory, whose modification time shows whether the
  names in it must be verified.
- `check_contents` runs once a second, also on an idle node. It adds a check for damage, which does
  not end the node (spotcheck.py).

The disk's thread calls the check between two writes, and the main loop replaces files only while it
holds the lock `Store.exchanging`. So the node's own changes never look like a loss. A directory's
*stamp* is its device, inode and modification time.
"""

import errno
import os
import time

from raftnet.errors import FilesLostError, StorageError
from raftnet.storage.disk import LOCK_NAME
from raftnet.storage.logfile import LOG_NAME
from raftnet.storage.metafile import IDENTITY_NAME, META_NAME
from raftnet.storage.pagefiles import PageFiles
from raftnet.storage.snapshot import SNAPSHOT_NAME
from raftnet.storage.spotcheck import spot_check
from raftnet.storage.store import Store

# Two quick changes may leave the same modification time, so names are verified until it is
# _SETTLED_S old. Some file systems record none, so they are also verified every _TRUSTED_S.
_SETTLED_S = 2.0
_TRUSTED_S = 10.0
_RECHECK_S = 0.1  # long enough for a directory that is being deleted to disappear
_NO_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)  # these say nothing about the file
_DIRECTORY_ADVICE = (
    "this node cannot store data and is stopping. Put the directory back or mount it again, then "
    "restart the node. If the data is lost, start a cluster member with a new data directory, or a "
    "single node with --restore BACKUP"
)
_FILE_ADVICE = (
    "this node cannot store data and is stopping. Put the original files back if you have them, "
    "then restart the node. Without them, the node recovers its data from the other members or "
    "prints what to do"
)


class FileCheck:
    """The check for one Store on a real disk. It raises FilesLostError, with one line that says
    what is gone and what to do, or StorageError if the disk cannot be read."""

    def __init__(self, store: Store, pages: PageFiles | None = None):
        self._store = store
        self._pages = pages
        self._directory: str = store.disk.directory
        self._stamp: tuple[int, int, int] | None = None  # the directory's stamp at the last check
        self._changed_s = 0.0  # when that stamp was first seen
        self._verified_s = 0.0  # when all names were last verified

    def check(self) -> None:
        """Verify that all open files still have their names. This is skipped if the directory is
        unchanged since a recent verification."""
        stamp = self._stat_directory()
        now_s = time.monotonic()
        if stamp != self._stamp:
            self._stamp = stamp
            self._changed_s = now_s
        elif (
            # Two quick changes may leave the same stamp, so the last verification must have come
            # well after the change. That verification must also be recent, because some file
            # systems record no times.
            self._verified_s - self._changed_s > _SETTLED_S
            and now_s - self._verified_s < _TRUSTED_S
        ):
            return
        with self._store.exchanging:  # a lock that keeps the node from replacing its own files
            if self._missing():
                time.sleep(_RECHECK_S)  # the whole directory may be in the middle of deletion
                self._stat_directory()  # raises if the whole directory is gone
                self._raise_lost(self._missing())  # does nothing if the files are back
        self._verified_s = now_s

    def check_contents(self) -> None:
        """Run `check`, and look for damage."""
        self.check()
        spot_check(self._store)

    def free_and_total_bytes(self) -> tuple[int, int] | tuple[None, None]:
        """Return (space available to this node, size of the disk), or (None, None) if unknown."""
        try:
            stats = os.statvfs(self._directory)
        except OSError:
            return None, None
        if not stats.f_blocks:  # ramfs and some FUSE file systems report no size
            return None, None
        return stats.f_bavail * stats.f_frsize, stats.f_blocks * stats.f_frsize

    def explain(self, error: StorageError) -> StorageError:
        """Return the best error to report after a failed disk operation: FilesLostError if the
        whole directory is gone or was replaced, and otherwise `error`. Any thread may call this."""
        try:
            self._stat_directory()
            if self._is_replaced():
                self._raise_lost([LOCK_NAME, META_NAME])
        except FilesLostError as lost:
            return lost
        except StorageError:
            return error
        return error

    def _stat_directory(self) -> tuple[int, int, int] | None:
        """Return a stamp that changes if the directory, or any name in it, changes.

        Raises FilesLostError if the directory is inaccessible. If the system is only short of
        descriptors or memory, the previous stamp is returned.
        """
        try:
            stats = os.stat(self._directory)
        except OSError as error:
            if error.errno in _NO_RESOURCES:
                return self._stamp
            raise FilesLostError(
                f"{self._directory}: the data directory is no longer accessible "
                f"({error.strerror}): {_DIRECTORY_ADVICE}"
            ) from error
        return stats.st_dev, stats.st_ino, stats.st_mtime_ns

    def _is_replaced(self) -> bool:
        """Return whether neither the lock file nor `meta` in the directory is the file that this
        node has open."""
        disk = self._store.disk
        meta, _, _ = self._store.files
        return not (
            disk.is_named(disk.lock_handle, LOCK_NAME) or disk.is_named(meta.handle, META_NAME)
        )

    def _missing(self) -> list[str]:
        """Return the names that no longer refer to this node's files."""
        disk = self._store.disk
        meta, log, snapshot = self._store.files
        handles = {LOCK_NAME: disk.lock_handle, META_NAME: meta.handle, LOG_NAME: log.handle}
        if snapshot is not None:
            handles[SNAPSHOT_NAME] = snapshot.handle
        missing = [name for name, handle in handles.items() if not disk.is_named(handle, name)]
        if self._pages is not None:
            missing += self._pages.missing()
        if self._store.cluster_id is not None and not disk.exists(IDENTITY_NAME):
            missing.append(IDENTITY_NAME)  # the only file that is not kept open
        return missing

    def _raise_lost(self, names: list[str]) -> None:
        """Raise FilesLostError for these missing or replaced files, if there are any."""
        # If both of these are gone, assume that the whole directory is affected.
        if LOCK_NAME in names and META_NAME in names:
            raise FilesLostError(
                f"{self._directory}: the data directory was emptied or replaced: "
                f"{_DIRECTORY_ADVICE}"
            )
        if names:
            disk = self._store.disk
            paths = ", ".join(disk.path(name) for name in names)
            how = "deleted"
            if any(map(disk.exists, names)):
                how = "replaced or overwritten"
            raise FilesLostError(f"{paths}: {how} while this node was running: {_FILE_ADVICE}")
