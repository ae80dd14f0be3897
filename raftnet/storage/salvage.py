"""Finds out how much of a stopped node's data can be restored (files.md, Restoring a directory).

The state starts from the snapshot, or from nothing if the log begins with entry 1. The log adds all
entries before the first one that is damaged or missing. Nothing is changed, and the caller closes
the disk's files.

The *base* is the snapshot's last entry, or entry 0. The *chain* is the entries of the log that
follow the base without a gap. The file `meta` records the *floor*, an entry that is known to have
been synced, so a log that ends before the floor has lost entries.
"""

from array import array
from dataclasses import dataclass

from raftnet.errors import CorruptFileError, DamagedError
from raftnet.storage.disk import BAD_FILE_ERRORS, Disk
from raftnet.storage.logfile import LOG_NAME, NEW_LOG_NAME, LogFile
from raftnet.storage.logscan import Gap, LogScan, Record
from raftnet.storage.metafile import readable_identity, readable_slot
from raftnet.storage.records import PREFIX_BYTES, LogHeader
from raftnet.storage.snapshot import SNAPSHOT_NAME, SnapshotFile

BACKUP_ADVICE = (
    "start with a new data directory and --restore BACKUP. To save the writes since that backup "
    "too, copy this directory, put the backup in place of the copy's snapshot file, and restore "
    "from the copy"
)


@dataclass(frozen=True, slots=True)
class Salvage:
    """The usable part of a data directory."""

    snapshot: SnapshotFile | None
    log: LogFile  # the usable entries after the snapshot, only for reading
    error: str  # why later entries are lost; "" if none are
    known_index: int  # the log is known to have reached this entry

    @property
    def loss(self) -> str:
        """A description of the lost entries, or "" if none are lost."""
        first_lost = self.log.last_index + 1
        if not self.error:
            return ""
        if self.known_index < first_lost:
            return f"any writes from entry {first_lost} on"
        return (
            f"all writes from entry {first_lost} on (the log had reached entry {self.known_index})"
        )


def salvage(disk: Disk) -> Salvage:
    """Return as much as can be restored from the files. Raises DamagedError if damage has left
    nothing."""
    snapshot = None
    snapshot_error = ""
    try:
        snapshot = _verified_snapshot(disk)
    except BAD_FILE_ERRORS as error:
        snapshot_error = str(error)
    saved = salvage_after(disk, snapshot)
    # A last index of 0 means that neither a snapshot nor any entry is usable.
    if not saved.log.last_index and (snapshot_error or saved.error):
        raise DamagedError(snapshot_error or saved.error)
    return saved


def _verified_snapshot(disk: Disk) -> SnapshotFile | None:
    """Open and verify the snapshot, or return None if there is none. Raises an error if it is
    damaged or belongs to another cluster."""
    if not disk.exists(SNAPSHOT_NAME):
        return None
    snapshot = SnapshotFile.open(disk, SNAPSHOT_NAME)
    snapshot.verify_checksum()
    identity = readable_identity(disk)
    meta = readable_slot(disk)
    if identity is None or meta is None or identity.node_id != meta.node_id:
        return snapshot  # without a trustworthy identity, the cluster cannot be checked
    if snapshot.cluster_id != identity.cluster_id:
        raise CorruptFileError(snapshot.path, 0, "the snapshot belongs to a different cluster")
    return snapshot


def salvage_after(disk: Disk, snapshot: SnapshotFile | None) -> Salvage:
    """Return the entries that follow this snapshot, or without one, those from entry 1 on."""
    base = LogHeader(0, 0, node_id=0)
    if snapshot is not None:
        base = LogHeader(snapshot.meta.index, snapshot.meta.term, node_id=0)
    chain = _Chain(disk, LOG_NAME, base)
    # Installing a snapshot renames first the snapshot and then a new log. If the node stopped
    # between the two, the log that belongs to this snapshot still has its temporary name.
    if not chain.has_base:
        installed = _Chain(disk, NEW_LOG_NAME, base)
        if installed.begins_at_base:
            chain = installed

    meta = readable_slot(disk)
    floor_term = floor_index = 0
    if meta:
        floor_term, floor_index = meta.floor_term, meta.floor_index
    error = chain.error or _why_too_short(chain, (floor_term, floor_index))
    return Salvage(snapshot, chain.log, error, max(chain.seen_index, floor_index))


def _why_too_short(chain: "_Chain", floor: tuple[int, int]) -> str:
    """Return why the chain must be missing entries, or "" if nothing shows that. `floor` is (term,
    index), as is `log.last`."""
    log = chain.log
    if log.last < floor:
        return f"{log.path}: entry {log.last_index + 1} had been synced, but is damaged or missing"
    if not chain.has_base and log.last != floor:
        return (
            f"{log.path}: the log does not contain the snapshot's last entry "
            f"({log.base_index}, term {log.base_term})"
        )
    return ""


class _Chain:
    """The entries of one log file that follow a base entry without a gap.

    A record in the file replaces all earlier records with the same or a higher index. A *gap* is a
    damaged part of the file, which may have held such a record. `log` reads the chain's entries,
    and `error` says why later ones are missing, or is "".
    """

    def __init__(self, disk: Disk, name: str, base: LogHeader) -> None:
        self._base = base
        self._offsets = array("Q")
        self._sizes = array("Q")
        self._terms = array("Q")
        self._gap: Gap | None = None  # the first gap after the chain's last record
        self._is_confirmed = True  # no lost record can have replaced an entry of the chain
        self._has_other_base = False  # the file has an entry of another term at the base's index
        self.begins_at_base = False  # the file's header names the base entry
        self.has_base = False  # the file reaches the base entry
        self.seen_index = 0  # the index of the file's last valid record
        if not disk.exists(name):
            self.log = LogFile(disk, -1, base, name)  # an empty log, without a file handle
            self.error = f"{self.log.path}: the file is missing"
            return
        self.log = LogFile(disk, disk.open(name, make=False), base, name)
        self.error = self._follow(LogScan(disk, self.log.handle, self.log.path))
        # Tell the log where the chain's records are in the file.
        self.log.take_map(disk.size(self.log.handle), self._offsets, self._sizes, self._terms)

    @property
    def _last_index(self) -> int:
        return self._base.base_index + len(self._terms)

    @property
    def _last_term(self) -> int:
        if self._terms:
            return self._terms[-1]
        return self._base.base_term

    def _follow(self, scan: LogScan) -> str:
        """Build the chain from the file's records. Returns the error that keeps later entries out
        of the chain, or ""."""
        header = scan.header()
        if header is not None:
            self.seen_index = header.base_index
            self._restart(header.base_index, header.base_term)
            self.begins_at_base = self.has_base
        for record_or_gap in scan:
            if isinstance(record_or_gap, Gap):
                self._gap = self._gap or record_or_gap
                self._is_confirmed = False  # a record in the gap may have replaced entries
            else:
                self._add(record_or_gap)
        if header is None and not self.seen_index:
            return f"{self.log.path}: the file has no valid header and no valid record"
        if self._gap is not None:
            return scan.damage_at(self._gap)
        if self.seen_index > self._last_index:
            return (
                f"{self.log.path}: the log does not continue with entry "
                f"{self._last_index + 1}: the snapshot is missing, or a file was replaced"
            )
        return ""

    def _restart(self, index: int, term: int) -> None:
        """Empty the chain, because the file's header or a record names the entry (`index`, `term`),
        which replaces all entries after it. Earlier gaps then no longer matter. Also record whether
        that entry is the base, or conflicts with it."""
        self._truncate(0)
        self._gap = None
        self.has_base = (index, term) == (self._base.base_index, self._base.base_term)
        self._has_other_base = index == self._base.base_index and not self.has_base

    def _add(self, record: Record) -> None:
        """Drop the entries that a record replaces, and append its entry if it continues the
        chain."""
        entry = record.entry
        self.seen_index = entry.index
        if entry.index <= self._base.base_index:
            self._restart(entry.index, entry.term)
            return
        self._truncate(entry.index - self._base.base_index - 1)  # keep the entries before it
        # After a gap, the chain's entries may have been replaced by lost records. But one leader
        # wrote all entries of a term, so another entry of the last term confirms the chain.
        if entry.term == self._last_term or not self._terms:
            self._is_confirmed = True
        is_next = entry.index == self._last_index + 1 and entry.term >= self._last_term
        if is_next and self._is_confirmed and not self._has_other_base:
            self._offsets.append(record.offset)
            self._sizes.append(PREFIX_BYTES + len(entry.data))
            self._terms.append(entry.term)
            self._gap = None
            self.has_base = True

    def _truncate(self, count: int) -> None:
        """Keep only the first `count` entries of the chain."""
        for column in (self._offsets, self._sizes, self._terms):
            del column[count:]
