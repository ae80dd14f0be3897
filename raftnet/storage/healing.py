"""Opens a data directory whose files may be damaged (files.md, Damage).

Nothing damaged is ever served, skipped or deleted. Where other members hold what this node held,
its files are set aside, and the node comes back as a new one, a learner. Under its old identity it
neither votes nor acknowledges any more: nobody can know what it had promised. The cluster replaces
that identity by an entry. Where nobody else holds the data, or the others are too few to decide on
that entry, the node refuses to start and says what to do.

Damaged pages cost no promise, so nothing is set aside for them (node/repair/).
"""

from collections.abc import Callable

from raftnet.errors import CorruptFileError, DamagedError, StorageError
from raftnet.raft.membership import Membership
from raftnet.storage.damage import HEALING_NAME
from raftnet.storage.metafile import META_NAME, SLOT_BYTES, SLOT_OFFSETS, decode_slot, read_identity
from raftnet.storage.store import Report, Store


def open_store(disk, contacts: list[str], own_address: str, make_node_id: Callable[[], int],
               report: Report, memory_bytes: int, refuse: bool = False) -> Store:
    """Store.open; where files are damaged, they are set aside and the node heals from the others.

    `contacts`: where else members may be, as the command line says. `refuse`: do not start where
    files are damaged, instead of setting them aside and rejoining as a new node.
    Raises as Store.open: StorageError with what to do, where nobody else is known or `refuse`.
    """
    try:
        store = Store.open(disk, make_node_id, report, memory_bytes)
    except DamagedError as error:
        if isinstance(error, CorruptFileError) and error.path == disk.path(HEALING_NAME):
            raise               # where it belongs is what cannot be read
        _set_aside(disk, error, contacts, own_address, report, refuse)
        return Store.open(disk, make_node_id, report, memory_bytes)
    if refuse and store.damaged_pages:
        store.close()
        raise StorageError(f"{next(iter(store.damaged_pages.values()))}; to repair the damaged "
                           "pages, start without --no-healing")
    return store


def _set_aside(disk, error: DamagedError, contacts: list[str], own_address: str, report: Report,
               refuse: bool) -> None:
    membership = Store.readable_membership(disk)
    if membership is not None:
        contacts = _others(disk, membership, own_address, error)
    contacts = list(dict.fromkeys(a for a in contacts if a and a != own_address))
    if refuse:
        raise StorageError(f"{error}; to recover the data from "
                           f"{', '.join(contacts) or 'the other members'}, start without "
                           "--no-healing") from error
    if not contacts:
        raise StorageError(f"{error}; the list of members is unreadable: start with --join and a "
                           "member's address to rejoin, or restore a backup into a new data "
                           "directory with --restore") from error
    report(f"{error}")
    Store.set_aside(disk, contacts, Store.readable_cluster_id(disk) or bytes(16))
    report("renamed the damaged files to damaged-*; this node rejoins as a new node and recovers "
           f"the data from {', '.join(contacts)}")


def _others(disk, membership: Membership, own_address: str, error: DamagedError) -> list[str]:
    """The addresses of the other members. Raises StorageError where they are too few to take this
    node in anew: that is an entry, and the vote of who it was is needed for it."""
    node_id = _readable_node_id(disk)
    own = membership.member(node_id) or membership.member_at(own_address)   # it may have moved
    # At this node's address, whatever its node id, nobody else is.
    addresses = {own_address} if own is None else {own_address, own.address}
    others = [m for m in membership.members if m is not own and m.address not in addresses]
    voters = sum(m.voter for m in others)
    if own is None and not node_id:
        voters -= 1         # one of them is this node, at an address that it had before
    if voters >= membership.quorum:
        return [m.address for m in others]
    if not others or own is None and voters <= 0:
        raise StorageError(f"{error}; no other node has this data: restore a backup into a new "
                           "data directory with --restore, or repair the file") from error
    raise StorageError(
        f"{error}; this node cannot rejoin, because that needs a quorum of {membership.quorum} of "
        f"{len(membership.voters)} voters and the other nodes have only {voters}. No files were "
        "moved. Repair the file, or create a new cluster in a new data directory with --restore, "
        "from a backup or from the data directory of another member after stopping it "
        f"({', '.join(m.address for m in others)}). Then start this node with a new data directory "
        "and --join") from error


def _readable_node_id(disk) -> int:
    """The node id that a damaged directory belongs to, as far as it can be verified; else 0."""
    try:
        identity = read_identity(disk)
    except StorageError:
        identity = None         # damaged
    if not disk.exists(META_NAME):
        return identity.node_id if identity is not None else 0
    handle = disk.open(META_NAME)
    try:
        for offset in SLOT_OFFSETS:
            slot = decode_slot(disk.read_at(handle, offset, SLOT_BYTES), disk.path(META_NAME))
            if slot is not None and (identity is None or identity.node_id == slot.node_id):
                return slot.node_id
            if slot is not None:
                return 0        # one of the two is another node's
    finally:
        disk.close(handle)
    return identity.node_id if identity is not None else 0
