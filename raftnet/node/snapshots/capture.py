"""Capture: a snapshot of the running machine, which a forked copy of the node writes.

*Pages* are blocks in separate files that hold message bodies. A snapshot refers to them instead of
copying them, so they must be durable too.
"""

from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass

from raftnet.errors import DamagedError, StorageError
from raftnet.node.snapshots.rebuild import SnapshotOrder
from raftnet.raft.membership import Membership
from raftnet.storage.disk import Disk
from raftnet.storage.pagetable import Place, file_name
from raftnet.storage.snapshot import SnapshotFile, write_snapshot


@dataclass(slots=True)
class Capture:
    """The contents of a snapshot that is about to be written.

    `pieces` reads the machine lazily, so the machine must not change until `pieces` is exhausted.
    `pages` is complete only after that.
    """

    order: SnapshotOrder
    membership_index: int
    membership: Membership
    pieces: Iterable[bytes]
    pages: Iterable[Place]

    def write(self, disk: Disk) -> None:
        """Write and verify the snapshot's file, and make it and its pages durable.

        Raises StorageError if the node may try again, and DamagedError if it must stop.
        """
        order = self.order  # the request for this snapshot: its file name and its last entry
        write_snapshot(
            disk,
            order.name,
            order.index,
            order.term,
            self.membership_index,
            self.membership,
            order.digest,
            order.cluster_id,
            self.pieces,
            self.pages,
        )
        try:
            with closing(SnapshotFile.open(disk, order.name)) as made:
                made.verify_checksum()
        except DamagedError as error:  # only the new file is bad, so the node can try again
            raise StorageError(str(error)) from error
        if made.pages:
            sync_pages(disk, {place.file for place in made.pages})


def sync_pages(disk: Disk, numbers: set[int]) -> None:
    """Sync the page files with these numbers, and their directory.

    After a failed sync, the system may have dropped the data, and yet report success for a second
    sync. So a failure raises DamagedError: the node stops, and writes the pages again from its log
    when it restarts.
    """
    handles = []
    try:
        for number in sorted(numbers):
            handles.append(disk.open(file_name(number), make=False))  # the file must exist
        try:
            for handle in handles:
                disk.sync(handle)
            disk.sync_directory()
        except StorageError as error:
            raise DamagedError(
                f"{error}; this node is stopping: fix the disk, then restart the node"
            ) from error
    finally:
        for handle in handles:
            disk.close(handle)
