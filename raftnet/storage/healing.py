"""Opens a data directory whose files may be damaged (files.md, Damage).

Nothing damaged is ever served, skipped or deleted. Where other members hold what this node held,
its files are set aside, and the node comes back as a new one, a learner. Under its old identity it
neither votes nor acknowledges any more: nobody can know what it had promised. The cluster replaces
that identity by an entry. Where nobody else holds the data, or the others are too few to decide on
that entry, the node refuses to start and says what to do.

Damaged pages cost no promise, so nothing is set aside for them (node/repair/). Nor is anything set
aside for a read error, which may pass.
"""

import shlex
from collections.abc import Callable

from raftnet.errors import CorruptFileError, DamagedError, StorageError
from raftnet.raft.membership import Membership
from raftnet.storage.damage import HEALING_NAME
from raftnet.storage.disk import ReadError
from raftnet.storage.metafile import readable_identity, readable_slot
from raftnet.storage.salvage import BACKUP_ADVICE, salvage
from raftnet.storage.store import Report, Store


def open_store(disk, contacts: list[str], own_address: str, make_node_id: Callable[[], int],
               report: Report, memory_bytes: int, refuse: bool = False,
               warn: Report | None = None) -> Store:
    """Store.open; where files are damaged, they are set aside and the node heals from the others.

    `contacts`: where else members may be, as the command line says. `refuse`: do not start where
    files are damaged, instead of setting them aside and rejoining as a new node.
    Damage is reported to `warn`, or else to `report`.
    Raises as Store.open: StorageError with what to do, where nobody else is known or `refuse`.
    """
    try:
        store = Store.open(disk, make_node_id, report, memory_bytes)
    except DamagedError as error:
        if isinstance(error, CorruptFileError) and error.path == disk.path(HEALING_NAME):
            raise               # where it belongs is what cannot be read
        _set_aside(disk, error, contacts, own_address, warn or report, refuse)
        return Store.open(disk, make_node_id, report, memory_bytes)
    except ReadError as error:
        problem = (f"{error}; check the disk and start the node again, because a read error may "
                   "pass. If it persists, the file is damaged;")
        contacts = _contacts(disk, contacts, own_address, problem)
        raise StorageError(f"{problem} if the other members have a quorum, start with a new data "
                           f"directory and --join {contacts[0]}. {_last_resort(disk)}") from error
    if refuse and store.damaged_pages:
        store.close()
        raise StorageError(f"{next(iter(store.damaged_pages.values()))}; to repair the damaged "
                           "pages, start without --no-healing")
    return store


def _set_aside(disk, error: DamagedError, contacts: list[str], own_address: str, report: Report,
               refuse: bool) -> None:
    contacts = _contacts(disk, contacts, own_address, f"{error};")
    if refuse:
        raise StorageError(f"{error}; to recover the data from {', '.join(contacts)}, start "
                           "without --no-healing") from error
    report(f"{error}")
    last_resort = _last_resort(disk)
    Store.set_aside(disk, contacts, Store.readable_cluster_id(disk) or bytes(16))
    report("renamed the damaged files to damaged-*; this node rejoins as a new node and recovers "
           f"the data from {', '.join(contacts)}. {last_resort}")


def _contacts(disk, contacts: list[str], own_address: str, problem: str) -> list[str]:
    """Return the addresses through which this node can rejoin. If there are none, raises
    StorageError with the `problem` and what to do."""
    membership = Store.readable_membership(disk)
    if membership is not None:
        contacts = _others(disk, membership, own_address, problem)
    contacts = list(dict.fromkeys(a for a in contacts if a and a != own_address))
    if not contacts:
        raise StorageError(f"{problem} the list of members is unreadable: start with --join and a "
                           "member's address to rejoin. If there is no other member: "
                           f"{_restore_advice(disk)}")
    return contacts


def _last_resort(disk) -> str:
    return f"Only if the quorum is lost and no member has more data: {_restore_advice(disk)}"


def _restore_advice(disk) -> str:
    """Return the command that saves the most of this directory, and what it saves."""
    try:
        saved = salvage(disk)
    except DamagedError:
        return BACKUP_ADVICE
    finally:
        disk.close_all()
    command = f"start with a new data directory and --restore {shlex.quote(disk.directory)}"
    if saved.loss:
        return f"to give up {saved.loss} and save the rest, {command} --accept-loss"
    return f"to save all of this node's data (up to entry {saved.log.last_index}), {command}"


def _others(disk, membership: Membership, own_address: str, problem: str) -> list[str]:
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
        raise StorageError(f"{problem} no other node has this data: {_restore_advice(disk)}")
    raise StorageError(
        f"{problem} this node cannot rejoin, because that needs a quorum of {membership.quorum} of "
        f"{len(membership.voters)} voters and the other nodes have only {voters}. No files were "
        "moved. Create a new cluster in a new data directory with --restore, from the data "
        "directory of another member after stopping it "
        f"({', '.join(m.address for m in others)}). Then start this node with a new data directory "
        f"and --join. If no member has more data: {_restore_advice(disk)}")


def _readable_node_id(disk) -> int:
    """The node id that a damaged directory belongs to, as far as it can be verified; else 0."""
    node_ids = {found.node_id for found in (readable_identity(disk), readable_slot(disk)) if found}
    return node_ids.pop() if len(node_ids) == 1 else 0
