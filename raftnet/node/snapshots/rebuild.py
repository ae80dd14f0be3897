"""Rebuilding the replicated state from files, at an index of one's choice.

Rules: files are only read; nothing of a running node is touched. The last snapshot at or below the
index is loaded, and the log's current entries above it are applied, as the node itself did: so the
digest must be the same, and whoever knows the node's digest compares. A machine that is rebuilt
knows nothing of what is not committed: the caller chooses an index that is.

Elsewhere: who asks for a snapshot and when (snapshots.py), the process that makes one
(snapshotprocess.py), the bytes of the files (storage/), of the state (machine/snapshot/).
"""

from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain

from raftnet.config import Config
from raftnet.errors import CorruptFileError, MalformedError, StorageError
from raftnet.machine.losses import Losses
from raftnet.machine.machine import Applied, Machine
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.state import StateLoader, encode_state
from raftnet.raft.entry import Entry, EntryKind
from raftnet.raft.membership import NO_MEMBERSHIP, Membership, decode_membership
from raftnet.raft.types import SnapshotMeta
from raftnet.storage.logfile import LOG_NAME, LogFile
from raftnet.storage.pagefiles import Extent, PageFiles
from raftnet.storage.pagetable import Place
from raftnet.storage.records import HEADER_BYTES, decode_header
from raftnet.storage.snapshot import SNAPSHOT_NAME, SnapshotFile, write_snapshot

_READ_BYTES = 1024 * 1024           # of the log at a time
Report = Callable[[str], None]
Watch = Callable[["Rebuilt", Entry | None, Applied | None], None]


@dataclass(slots=True)
class Rebuilt:
    """The state after the entry at `index`."""

    machine: Machine
    index: int
    term: int
    membership_index: int
    membership: Membership
    log_last_index: int = 0     # the last entry of the log beside it
    log_rest_bytes: int = 0     # behind that: no whole record, torn or just being written
    snapshot_index: int = 0     # where the snapshot beside it ends, which is committed; 0: none


@dataclass(frozen=True, slots=True)
class SnapshotOrder:
    """A snapshot that is to be made."""

    name: str           # of the new file in the data directory; "": only check the files
    index: int          # the last entry that it is to contain, committed
    term: int           # of that entry
    digest: int         # Machine.digest of the running node there
    cluster_id: bytes   # 16 bytes


def load_machine(snapshot: SnapshotFile, config: Config, pager: Pager | None = None,
                 extents: Sequence[Extent | None] | None = None,
                 lost: Container[Place] = ()) -> Machine:
    """The machine in a snapshot. Without the `extents` of its pages, these are read and copied.
    Raises DamagedError where bytes are damaged, StorageError where a program of another version
    wrote them."""
    loader = StateLoader(config.machine, config.wire, pager)
    try:
        for piece in chain(snapshot.pieces(trusts_verify=True),
                           () if extents else snapshot.page_pieces(lost)):
            loader.feed(piece)
        if extents:
            loader.adopt(extents)
        machine = loader.finish()
    except MalformedError as error:
        raise StorageError(f"{snapshot.path}: {error}") from error     # its checksums match
    check_machine(machine, snapshot)
    return machine


def check_machine(machine: Machine, snapshot: SnapshotFile) -> None:
    """Whether the state is the one that the file's header promises. Raises CorruptFileError."""
    meta = snapshot.meta
    if (machine.applied_index, machine.digest) != (meta.index, meta.digest):
        raise CorruptFileError(snapshot.path, 0, f"the state (at entry {machine.applied_index}) "
                               f"does not match the index ({meta.index}) or the digest in the "
                               "header")


def rebuild(disk, config: Config, index: int | None = None, report: Report = lambda text: None,
            watch: Watch | None = None, whole: bool = False, term: int = 0,
            pager: Pager | None = None, pages: PageFiles | None = None,
            lost: Container[Place] = ()) -> Rebuilt:
    """The state of a data directory after the entry at `index` (None: the last in the log).

    It begins with the snapshot; with the log's first entry instead, where that is entry 1 and
    `index` lies below the snapshot or `whole` is wanted. `watch(rebuilt, entry, applied)` sees the
    state that it begins with (None, None), then each entry that is applied and what came of it.
    Where the `term` of that entry is given, what follows its record in the log is not read.
    Without a `pager`, all message bodies are held in memory. With the pager's `pages` on the same
    disk, the snapshot's pages are not copied. `lost` pages are left to the pager's `losses`.
    Raises CorruptFileError, and StorageError where the files do not hold that index.
    """
    log = _open_log(disk, report, (index, term) if term else None)
    try:
        rebuilt = _begin(disk, config, log, index, whole, pager, pages, lost)
        last = log.last_index if index is None else index
        if not rebuilt.index <= last <= max(rebuilt.index, log.last_index):
            first = rebuilt.index if log.base_index else 1
            held = "the log is empty" if not log.last_index else (
                f"the files cover entries {first} to {log.last_index}")
            raise StorageError(f"{disk.directory}: entry {last} is not available: {held}")
        if watch is not None:
            watch(rebuilt, None, None)
        apply_log(rebuilt, log, last, pager.losses if lost else None, watch)
    finally:
        log.close()
    return rebuilt


def apply_log(rebuilt: Rebuilt, log: LogFile, last: int, losses: Losses | None = None,
              watch: Watch | None = None) -> None:
    """Apply the entries after `rebuilt.index`, up to `last`."""
    for entry in _entries(log, rebuilt.index + 1, last):
        if losses is not None:
            losses.before_apply(rebuilt.machine, entry)
        applied = rebuilt.machine.apply(entry)
        rebuilt.index, rebuilt.term = entry.index, entry.term
        if entry.kind == EntryKind.MEMBERSHIP:
            rebuilt.membership_index = entry.index
            rebuilt.membership = decode_membership(entry.payload)
        if watch is not None:
            watch(rebuilt, entry, applied)


def make_snapshot(disk, config: Config, order: SnapshotOrder,
                  report: Report = lambda text: None,
                  pages: PageFiles | None = None) -> SnapshotMeta | None:
    """Replay the files, and write a snapshot with every body, verified and synced, if the order has
    a name. Raises StorageError (a part of the file may be there), DiskFullError, and
    CorruptFileError where the files do not give the state that the running node has."""
    rebuilt = _rebuild_what_stays(disk, config, order, report, pages)
    if not order.name:
        return None
    write_snapshot(disk, order.name, rebuilt.index, rebuilt.term, rebuilt.membership_index,
                   rebuilt.membership, order.digest, order.cluster_id,
                   encode_state(rebuilt.machine))
    made = SnapshotFile.open(disk, order.name)
    try:
        made.verify()
        return made.meta
    finally:
        made.close()


def _rebuild_what_stays(disk, config: Config, order: SnapshotOrder, report: Report,
                        pages: PageFiles | None) -> Rebuilt:
    """As `rebuild`, beside a node that runs: what looks like damage is none where the node put
    other files in the place of those that were read."""
    names = (LOG_NAME, SNAPSHOT_NAME)
    # Opened first and closed last: no other file has their inodes meanwhile.
    held = {name: disk.open(name, make=False) for name in names if disk.exists(name)}
    try:
        try:
            rebuilt = rebuild(disk, config, order.index, report, term=order.term,
                              pager=Pager(config.paging, pages, must_write=True), pages=pages)
            if (rebuilt.term, rebuilt.machine.digest) != (order.term, order.digest):
                raise CorruptFileError(disk.path(LOG_NAME), 0, "replaying the log up to entry "
                                       f"{order.index} does not produce the running node's state")
            return rebuilt
        except CorruptFileError as error:
            for name in names:
                if disk.exists(name) != (name in held) or (
                        name in held and not disk.is_named(held[name], name)):
                    raise StorageError(f"{disk.path(name)}: the file was replaced while it was "
                                       "being read") from error
            raise
    finally:
        for handle in held.values():
            disk.close(handle)


def _begin(disk, config: Config, log: LogFile, index: int | None, whole: bool,
           pager: Pager | None, pages: PageFiles | None, lost: Container[Place]) -> Rebuilt:
    """The state that entries are to be applied to, and what is known of the files."""
    known = log.last_index, log.torn_bytes
    nothing = Rebuilt(Machine(config.machine, config.wire, pager), 0, 0, 0, NO_MEMBERSHIP, *known)
    if not disk.exists(SNAPSHOT_NAME):
        if log.base_index:
            raise StorageError(f"{disk.path(SNAPSHOT_NAME)}: the file is missing, but the log "
                               f"starts after entry {log.base_index}")
        return nothing
    snapshot = SnapshotFile.open(disk, SNAPSHOT_NAME)
    try:
        meta = snapshot.meta
        # Between the two renames of an install the old log stands beside the new snapshot.
        fits = log.term_at(meta.index) == meta.term
        if not fits and index != meta.index:
            raise StorageError(
                f"{log.path}: the log does not contain the snapshot's last entry ({meta.index}, "
                f"term {meta.term}), so only the state at entry {meta.index} is available. Either "
                "a snapshot installation is unfinished (the node finishes it at its next start), "
                "or one of the two files was replaced")
        below = index is not None and index < meta.index
        if fits and not log.base_index and (whole or below):
            nothing.snapshot_index = meta.index
            return nothing
        extents = None
        if pages is not None:
            intact = iter(pages.adopt(meta.index, [p for p in snapshot.pages if p not in lost]))
            extents = [None if place in lost else next(intact) for place in snapshot.pages]
        return Rebuilt(load_machine(snapshot, config, pager, extents, lost), meta.index, meta.term,
                       meta.membership_index, meta.membership, *known, meta.index)
    finally:
        snapshot.close()


def _open_log(disk, report: Report, stop_at: tuple[int, int] | None) -> LogFile:
    if not disk.exists(LOG_NAME):       # opening would make it
        raise StorageError(f"{disk.path(LOG_NAME)}: the file is missing")
    handle = disk.open(LOG_NAME, make=False)
    try:
        header = decode_header(disk.read_at(handle, 0, HEADER_BYTES), disk.path(LOG_NAME))
    finally:
        disk.close(handle)
    return LogFile.open(disk, header.node_id, report, 0, stop_at=stop_at)[0]


def _entries(log: LogFile, first: int, last: int) -> Iterator[Entry]:
    while first <= last:
        entries = log.read(first, last, _READ_BYTES)
        assert entries, "the log's map holds all indexes up to its last"
        yield from entries
        first = entries[-1].index + 1
