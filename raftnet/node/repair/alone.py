"""The start of a node with damaged pages that is the only member of its cluster.

A *page* is a block on disk that holds message bodies. No other node can supply the damaged ones,
but the log may show that their messages are gone. So the node replays the log with *placeholders*
for the damaged bodies. If no placeholder is left in the state, the result becomes the snapshot.

The placeholders change the *digest*, the checksum by which members compare their states. A member
that replayed the same entries later would get another one, so the log is cut at the snapshot.
"""

from collections import deque

from raftnet.config import Config
from raftnet.errors import StorageError
from raftnet.machine.dismantle import dismantle
from raftnet.machine.losses import Losses
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.state import encode_state
from raftnet.node.snapshots.capture import Capture
from raftnet.node.snapshots.rebuild import SnapshotOrder, rebuild
from raftnet.raft.types import Job
from raftnet.storage.pagefiles import Extent, PageFiles
from raftnet.storage.records import Report
from raftnet.storage.snapshot import RECEIVED_NAME, SnapshotFile
from raftnet.storage.store import Store


def is_alone(store: Store) -> bool:
    """Return whether this node is the only member, so that its whole log will be committed."""
    if store.membership is None:
        return False
    return [member.node_id for member in store.membership.members] == [store.node_id]


def repair_alone(
    store: Store, config: Config, pages: PageFiles, mark: bytes, report: Report
) -> None:
    """Replace the snapshot with one that needs no damaged page, and close the store.

    `mark` is a random string by which placeholders are recognized. Raises StorageError if messages
    are lost; the data is then unchanged.
    """
    disk = store.disk
    error = next(iter(store.damaged_pages.values()))  # that of the first damaged page
    assert store.cluster_id is not None

    # Replay the whole log. New pages go to new files, so that the old ones stay untouched.
    pages.skip_existing()
    pager = Pager(config.paging, pages, must_write=True)
    losses = Losses(mark)
    pager.losses = losses
    try:
        rebuilt = rebuild(
            disk, config, whole=True, pager=pager, pages=pages, lost=store.damaged_pages
        )
        machine = rebuilt.machine
        # Take the messages and replies that still have placeholders out of the machine.
        lost_items = losses.remove(machine)
        if lost_items:
            raise StorageError(
                f"{error}; no other node has this data. To give up {lost_items} and save the rest, "
                f"start with a new data directory and --restore {disk.directory} --accept-loss"
            )
        # Wait until the new pages are written, and then until their files have permanent names.
        pages.wait()
        pages.keep()
        pages.wait()
        # Write the new snapshot under the name of a received one, so that the store can install it.
        extents: list[Extent] = []  # `encode_state` adds the pages that the snapshot refers to
        description = SnapshotOrder(
            RECEIVED_NAME, rebuilt.index, rebuilt.term, machine.digest, store.cluster_id
        )
        Capture(
            description,
            rebuilt.membership_index,
            rebuilt.membership,
            encode_state(machine, extents=extents),
            (extent.place for extent in extents),
        ).write(disk)
    finally:
        pages.stop()  # do this first: freeing the machine would otherwise free its pages on disk

    # Install the new snapshot, with a disk job that does nothing else.
    new_meta = SnapshotFile.open(disk, RECEIVED_NAME).meta
    store.perform([Job(number=0, hard_state=None, entries=[], install=new_meta)])
    pages.clear_suspicion()  # the next start need not verify all pages
    store.close()
    # Free the machine, which has reference cycles. `deque` runs the generator to its end.
    deque(dismantle(machine, config.snapshot.slice_messages), maxlen=0)
    report(
        f"{error}; repaired {len(store.damaged_pages)} damaged page(s), and nothing was lost; "
        "check the disk"
    )
