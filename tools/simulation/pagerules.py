"""The invariants of a node's page files.

Every page that a snapshot refers to reads back, after any crash and for as long as the snapshot is
open. The only exception is a page in `node.damaged_pages`, which a fault has damaged and the node
has not replaced yet. In the end, no other page takes any space.

A cluster must recover from damaged pages, unless `what_is_lost` finds a body without a good copy.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any
from zlib import crc32

from raftnet.errors import StorageError
from raftnet.machine.contents.walk import walk
from raftnet.machine.paging.page import PagedBody
from raftnet.machine.snapshot.state import PAGES_SINCE, encode_state
from raftnet.raft.types import SnapshotId, SnapshotMeta
from raftnet.storage.pagetable import Place, file_name, file_number
from raftnet.storage.snapshot import (
    BLOCK_HEAD,
    END_BYTES,
    MADE_PREFIX,
    SNAPSHOT_NAME,
    SnapshotFile,
)
from raftnet.storage.store import Store
from tools.simulation.disk import SimulatedDisk
from tools.simulation.promises import InvariantError

if TYPE_CHECKING:
    from tools.simulation.node import SimulatedNode

SNAPSHOTS, STARTS, INSTALLS = "snapshots with pages", "starts with pages", "installs with pages"
LOST = "runs that lost every copy of a message"
_BLOCK_OVERHEAD = BLOCK_HEAD.size + 1  # between two pages of a received file


class PageRules:
    """Watches the nodes of one cluster, and adds what they did to `counts`."""

    def __init__(self, counts: dict[str, int]) -> None:
        self._counts = counts
        self._with_pages: set[SnapshotId] = set()
        self._checked: dict[SimulatedNode, object] = {}  # the state of the files at that time

    def check(self, node: SimulatedNode) -> None:
        """Check a running node, if it has freed pages or has another snapshot."""
        files = _open_snapshots(node)
        state = (files, node.disk.discards)
        if self._checked.get(node) == state:
            return
        self._checked[node] = state
        for file in files:
            if file.pages and file.meta.identity not in self._with_pages:
                self._with_pages.add(file.meta.identity)
                self._counts[SNAPSHOTS] += 1
            _check_readable(node, node.disk, file, "an open snapshot keeps its pages")

    def ended(self, node: SimulatedNode) -> None:
        """Check what a process has left on the disk."""
        self._checked.pop(node, None)
        if not node.damaged and (file := _copy_of(node.disk, SNAPSHOT_NAME)) is not None:
            _check_readable(node, node.disk, file, "a snapshot's pages survive any crash")

    def switching(self, node: SimulatedNode, name: str) -> None:
        """Check the snapshot that is about to be renamed against the worst power loss."""
        if (file := _copy_of(node.disk, name)) is not None and file.pages:
            _check_readable(
                node, node.disk.crash(min), file, "pages are durable before their snapshot"
            )

    def opened(self, node: SimulatedNode, store: Store) -> None:
        """Find out which damage remains after a start, which frees all pages but the snapshot's."""
        places = [] if store.snapshot is None else store.snapshot.pages
        self._counts[STARTS] += bool(places)
        if node.damaged or node.damaged_pages or node.old_copy:
            node.damaged_pages = unreadable(node.disk, places)

    def installed(self, node: SimulatedNode, meta: SnapshotMeta) -> None:
        """Count a snapshot that a follower has installed, and check it like one of its own."""
        self.switching(node, SNAPSHOT_NAME)
        self._counts[INSTALLS] += meta.identity in self._with_pages


def page_file_names(disk: SimulatedDisk) -> dict[int, str]:
    """Return the lasting or provisional name of each page file, by its number. The lasting name
    wins, because a failed creation can leave an empty provisional file until the next start."""
    return {
        number: name
        for name in sorted(disk.list(), key=file_number)
        if (number := file_number(name.removeprefix(MADE_PREFIX)))
    }


def unreadable(disk: SimulatedDisk, places: Iterable[Place]) -> set[Place]:
    """Return the places that do not hold their page."""
    files = {number: disk.get(name) for number, name in page_file_names(disk).items()}
    return {
        place
        for place in places
        if place.checksum
        != crc32(files.get(place.file, b"")[place.offset : place.offset + place.size])
    }


def what_is_lost(members: list[SimulatedNode]) -> str:
    """Name a message that the most advanced member holds, and of which no member has a good copy in
    its queues or its log. Returns "" if there is none."""
    if len(members) == 1 and members[0].damaged_pages:
        return f"the pages of the only member, {members[0].address}"
    # A member that still waits to join has no data, and so no copy.
    running = [node for node in members if node.running and node.state.raft is not None]
    if not running or not all(node.running for node in members):
        return ""
    first = max(running, key=lambda node: node.state.machine.applied_index)
    needed = {key for key, is_intact in _copies(first).items() if not is_intact}
    for node in running:
        machine, copies = node.state.machine, _copies(node)
        needed = {key for key in needed if not copies.get(key)}
        if node.state.store.last_index >= first.state.machine.applied_index:
            # Its log has the newer messages, and shows where the older ones have moved.
            ids = {message_id for (_, message_id), is_intact in copies.items() if is_intact}
            needed = {
                key
                for key in needed
                if key[1] < machine.executor.next_message_id and key[1] not in ids
            }
    return f"message {min(needed)}" if needed else ""


def _copies(node: SimulatedNode) -> dict[tuple[bytes, int], bool]:
    """Return whether each message of the node is intact, by its queue and id."""
    damaged = unreadable(node.disk, node.damaged_pages)
    return {
        (name, message_id): not (
            isinstance(body, PagedBody)
            and body.page.extent is not None
            and body.page.extent.place in damaged
        )
        for name, ids, bodies in walk(node.state.machine.executor.queues.by_name)
        for message_id, body in zip(ids, bodies, strict=True)
    }


def what_leaks(node: SimulatedNode) -> str:
    """Return "" if the files hold only the pages of the machine and of the open snapshots."""
    machine, pages, names = node.state.machine, node.pages, page_file_names(node.disk)
    if pages is None or machine.state_version < PAGES_SINCE:
        return ""  # `encode_state` would not list the pages
    if machine.is_lent:
        return f"{node.address} is still applying an entry"
    extents: list[Any] = []
    list(encode_state(machine, extents=extents))
    places = {extent.place for extent in extents}
    if pages.live_bytes != (live := sum(place.size for place in places)):
        return f"{node.address} counts {pages.live_bytes} bytes of live pages, but has {live}"
    places.update(*(file.pages for file in _open_snapshots(node)))
    for number, name in names.items():
        needed = sum(
            place.size + -place.size % pages.BLOCK_BYTES for place in places if place.file == number
        )
        if received := [place for place in places & pages.received if place.file == number]:
            needed += len(received) * _BLOCK_OVERHEAD + END_BYTES + 1
        if not needed or node.disk.used_bytes(name) > needed:
            return (
                f"{node.address} leaks pages: {name} takes {node.disk.used_bytes(name)} bytes, "
                f"but needs {needed}"
            )
    return ""


def _open_snapshots(node: SimulatedNode) -> list[SnapshotFile]:
    assert node.replica is not None
    current = node.state.store.snapshot
    return [*([] if current is None else [current]), *node.replica.snapshots._kept]


def _copy_of(disk: SimulatedDisk, name: str) -> SnapshotFile | None:
    """Open a snapshot without using the disk's operations. Returns None if it is missing or
    invalid, which is for the node to report."""
    copy = SimulatedDisk()
    if disk.exists(name):
        copy.put(name, disk.get(name))
    try:
        return SnapshotFile.open(copy, name)
    except StorageError:
        return None


def _check_readable(
    node: SimulatedNode, disk: SimulatedDisk, file: SnapshotFile, invariant: str
) -> None:
    if not file.pages or node.old_copy:
        return
    unnamed = {place for place in file.pages if not disk.exists(file_name(place.file))}
    if lost := (unreadable(disk, file.pages) | unnamed) - node.damaged_pages:
        place = min(lost)
        raise InvariantError(
            f"{invariant}: {node.address} has lost the page at byte "
            f"{place.offset} of {file_name(place.file)}, which its snapshot up to "
            f"entry {file.meta.index} needs"
        )
