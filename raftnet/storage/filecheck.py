"""A check that the open files are still those that the next start will find.

A cleaner of /tmp, `git clean` or a lost mount takes the data directory away under a running node,
or a hand deletes or exchanges a file in it. Writes and syncs go on to succeed, on files that have
no name any more. So the node looks, and ends rather than acknowledge what is kept nowhere:

- `check`, before anything is acknowledged (a look in the last 0.1 s will do) and before files take
  the places of others: one stat of the directory, whose time of change tells whether the names in
  it must be looked at;
- `check_contents`, once a second, also on an idle node: the same, and a few bytes of each file, as
  somebody may have written into it (`cp old/log data/log`).

Rules: nothing is written. Who writes calls it between two jobs, and the loop exchanges files only
while it holds `Store.exchanging`: so what the node itself does never looks like a loss.
"""

import errno
import os
import time

from raftnet.errors import FilesLostError, StorageError
from raftnet.storage.disk import LOCK_NAME
from raftnet.storage.logfile import LOG_NAME
from raftnet.storage.metafile import (
    IDENTITY_BYTES,
    IDENTITY_NAME,
    META_NAME,
    Identity,
    encode_identity,
)
from raftnet.storage.snapshot import SNAPSHOT_NAME
from raftnet.storage.store import Store

# Two changes soon after each other may leave the same time of change: names are looked at until it
# is older than that, and some file systems note none: now and then all the same.
_SETTLED_S = 2.0
_TRUSTED_S = 10.0
_RECHECK_S = 0.1              # whoever deletes a directory has deleted the rest of it by then
_NO_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)       # says nothing about a file
_DIRECTORY_ADVICE = (
    "nothing more can be kept, so this node ends. Put the directory back, or mount it again, and "
    "start the node; if it is lost, start a member of a cluster with an empty one, and a node that "
    "was alone with --restore and a backup")
_FILE_ADVICE = (
    "nothing more can be kept, so this node ends. Put back what is missing if you have it, and "
    "start the node; else it comes back with what the others hold, or says what to do")


class FileCheck:
    """That of one Store on a real disk. The checks raise FilesLostError, one line that names what
    is gone and what to do, and StorageError where the disk does not say."""

    def __init__(self, store: Store):
        self._store = store
        self._directory: str = store.disk.directory
        self._stamp: tuple[int, int, int] | None = None     # of the directory, at the last look
        self._changed_s = 0.0       # when that stamp was first seen
        self._verified_s = 0.0         # when all names were found right last

    def check(self) -> None:
        """Whether all files still have their names."""
        stamp, now_s = self._stat_directory(), time.monotonic()
        if stamp != self._stamp:
            self._stamp, self._changed_s = stamp, now_s
        elif (self._verified_s - self._changed_s > _SETTLED_S
              and now_s - self._verified_s < _TRUSTED_S):
            return
        with self._store.exchanging:
            if self._missing():
                time.sleep(_RECHECK_S)
                self._stat_directory()
                self._raise_lost(self._missing())
        self._verified_s = now_s

    def check_contents(self) -> None:
        """The same, and whether somebody else wrote into them."""
        self.check()
        with self._store.exchanging:
            meta, log, snapshot = self._store.files
            for name, file in ((META_NAME, meta), (LOG_NAME, log), (SNAPSHOT_NAME, snapshot)):
                if file is not None and not file.is_unchanged():
                    self._raise_lost([name])
            if not self._has_identity():
                self._raise_lost([IDENTITY_NAME])

    def free_bytes(self) -> int | None:
        """How much room the disk has for this node; None: it does not say."""
        try:
            found = os.statvfs(self._directory)
        except OSError:
            return None
        return found.f_bavail * found.f_frsize

    def explain(self, error: StorageError) -> StorageError:
        """Why the files could not be used: `error`, unless the whole directory is gone. Any thread
        may ask."""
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
        """What changes with the directory, and with every name in it."""
        try:
            found = os.stat(self._directory)
        except OSError as error:
            if error.errno in _NO_RESOURCES:
                return self._stamp
            raise FilesLostError(f"{self._directory}: the data directory is gone "
                                 f"({error.strerror}): {_DIRECTORY_ADVICE}") from error
        return found.st_dev, found.st_ino, found.st_mtime_ns

    def _is_replaced(self) -> bool:
        """Whether it has neither of the two files that are made with it and never exchanged."""
        disk, (meta, _, _) = self._store.disk, self._store.files
        return not (disk.is_named(disk.lock_handle, LOCK_NAME)
                    or disk.is_named(meta.handle, META_NAME))

    def _missing(self) -> list[str]:
        """The names that do not lead to this node's files."""
        disk, (meta, log, snapshot) = self._store.disk, self._store.files
        handles = {LOCK_NAME: disk.lock_handle, META_NAME: meta.handle, LOG_NAME: log.handle}
        if snapshot is not None:
            handles[SNAPSHOT_NAME] = snapshot.handle
        missing = [name for name, handle in handles.items() if not disk.is_named(handle, name)]
        return missing if self._has_identity() else [*missing, IDENTITY_NAME]

    def _has_identity(self) -> bool:
        """The only file that is not open: it is small, and written once."""
        store = self._store
        if store.cluster_id is None:
            return True
        try:
            handle = os.open(store.disk.path(IDENTITY_NAME), os.O_RDONLY)
            try:
                data = os.read(handle, IDENTITY_BYTES + 1)
            finally:
                os.close(handle)
        except OSError as error:
            return error.errno in _NO_RESOURCES
        return data == encode_identity(Identity(store.cluster_id, store.node_id))

    def _raise_lost(self, names: list[str]) -> None:
        """These are missing, or are not what they were."""
        if LOCK_NAME in names and META_NAME in names:
            raise FilesLostError(f"{self._directory}: the data directory was emptied, or another "
                                 f"one is in its place: {_DIRECTORY_ADVICE}")
        if names:
            disk = self._store.disk
            paths = ", ".join(disk.path(name) for name in names)
            how = "exchanged or overwritten" if any(map(disk.exists, names)) else "deleted"
            raise FilesLostError(f"{paths}: {how} while this node ran: {_FILE_ADVICE}")
