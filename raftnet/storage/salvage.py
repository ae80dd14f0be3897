"""Finds out how much of a stopped node's data can be restored (files.md, Restoring a directory).

The state starts from the snapshot, or from nothing if the log begins with entry 1. The log adds all
entries before the first one that is damaged or missing. Nothing is changed, and the caller closes
the disk's files.

The *base* is the snapshot's last entry, or entry 0. The *chain* is the entries of the log that
follow the base with consecutive indexes. The file `meta` records the *floor*, an entry that is
known to have been synced, so a log that ends before the floor has lost entries.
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
    # The identity file has the ids of the node and its cluster, and `meta` has the node's id too.
    # If the two files disagree, the identity file may be from another node.
    identity = readable_identity(disk)
    meta = readable_slot(disk)  # the contents of the file `meta`; None if it is unreadable
    if identity is None or meta is None or identity.node_id != meta.node_id:
        return snapshot  # without a trustworthy identity, the cluster cannot be checked
    if snapshot.cluster_id != identity.cluster_id:
        raise CorruptFileError(snapshot.path, 0, "the snapshot belongs to a different cluster")
    return snapshot


def salvage_after(disk: Disk, snapshot: SnapshotFile | None) -> Salvage:
    """Return the snapshot with the usable entries that follow it, and the reason why later ones are
    lost. Without a snapshot, the entries start at entry 1."""
    base = LogHeader(0, 0, node_id=0)
    if snapshot is not None:
        base = LogHeader(snapshot.meta.index, snapshot.meta.term, node_id=0)
    chain = _Chain(disk, LOG_NAME, base)
    # Installing a snapshot renames first the snapshot and then a new log. If the node stopped
    # between the two, the log that belongs to this snapshot still has its temporary name.
    if not chain.has_base:  # the log has no connection to the snapshot
        installed = _Chain(disk, NEW_LOG_NAME, base)
        if installed.begins_at_base:  # its header names the base, so it was made for this snapshot
            chain = installed

    meta_file = readable_slot(disk)  # the contents of the file `meta`; None if it is unreadable
    floor_term = floor_index = 0
    if meta_file:
        floor_term, floor_index = meta_file.floor_term, meta_file.floor_index
    error = chain.error or _why_too_short(chain, (floor_term, floor_index))
    known_index = max(chain.last_record_index, floor_index)  # the log had reached this entry
    return Salvage(snapshot, chain.log, error, known_index)


def _why_too_short(chain: _Chain, floor: tuple[int, int]) -> str:
    """Return why the chain must be missing entries, or "" if nothing shows that. `floor` is (term,
    index)."""
    log = chain.log
    if log.last < floor:  # `last` is (term, index) of the last entry, or else of the base
        return f"{log.path}: entry {log.last_index + 1} had been synced, but is damaged or missing"
    # If the file neither contains nor continues the base, the chain is empty. That is accepted only
    # if the base is the floor: the snapshot then has all entries that are known to be synced.
    if not chain.has_base and log.last != floor:
        return (
            f"{log.path}: the log does not contain the snapshot's last entry "
            f"({log.base_index}, term {log.base_term})"
        )
    return ""


class _Chain:
    """The entries of one log file that follow a base entry with consecutive indexes.

    A record in the file replaces all earlier records with the same or a higher index. A *gap* is a
    damaged part of the file, which may have held such a record. `log` reads the chain's entries,
    and `error` says why later ones are missing, or is "". `base` is a log header that has the index
    and the term of the base entry.
    """

    def __init__(self, disk: Disk, name: str, base: LogHeader) -> None:
        self._base_header = base
        self._offsets = array("Q")
        self._sizes = array("Q")
        self._terms = array("Q")
        self._gap: Gap | None = None  # the first gap after the chain's last record
        self._is_safe_from_gaps = True  # False if a gap may have replaced entries of the chain
        self._conflicts_with_base = False  # whether the entry at the base's index has another term
        self.begins_at_base = False  # whether the file's header names the base entry
        self.has_base = False  # whether the file names, contains or continues the base entry
        self.last_record_index = 0  # of the file's last valid record, or else of its header
        if not disk.exists(name):
            self.log = LogFile(disk, -1, base, name)  # an empty log, without a file handle
            self.error = f"{self.log.path}: the file is missing"
            return
        self.log = LogFile(disk, disk.open(name, make=False), base, name)
        self.error = self._follow(LogScan(disk, self.log.handle, self.log.path))
        # Give the log its index: the offset, size and term of each record of the chain.
        self.log.take_map(disk.size(self.log.handle), self._offsets, self._sizes, self._terms)

    @property
    def _last_index(self) -> int:
        return self._base_header.base_index + len(self._terms)

    @property
    def _last_term(self) -> int:
        if self._terms:
            return self._terms[-1]
        return self._base_header.base_term

    def _follow(self, scan: LogScan) -> str:
        """Build the chain from the file's records. Returns the error that keeps later entries out
        of the chain, or ""."""
        header = scan.header()
        if header is not None:
            # The header names the entry that precedes the file's first record.
            self.last_record_index = header.base_index
            self._empty_chain_at(header.base_index, header.base_term)
            self.begins_at_base = self.has_base  # so far, only the header can have named the base
        for record_or_gap in scan:
            if isinstance(record_or_gap, Gap):
                self._gap = self._gap or record_or_gap
                self._is_safe_from_gaps = False  # a record in the gap may have replaced entries
            else:
                self._add(record_or_gap)
        if header is None and not self.last_record_index:
            return f"{self.log.path}: the file has no valid header and no valid record"
        if self._gap is not None:
            return scan.damage_at(self._gap)
        # The file has valid entries beyond the end of the chain, so some between are missing.
        if self.last_record_index > self._last_index:
            return (
                f"{self.log.path}: the log does not continue with entry "
                f"{self._last_index + 1}: the snapshot is missing, or a file was replaced"
            )
        return ""

    def _empty_chain_at(self, index: int, term: int) -> None:
        """Empty the chain, because the file continues from the entry (`index`, `term`). That entry
        is named by the file's header, or is in a record at or before the base.

        Such a record replaces all entries that are in the chain, so earlier gaps no longer matter.
        Also record whether the entry is the base, or conflicts with it.
        """
        self._truncate(0)
        self._gap = None
        self.has_base = (index, term) == (self._base_header.base_index, self._base_header.base_term)
        self._conflicts_with_base = index == self._base_header.base_index and not self.has_base

    def _add(self, record: Record) -> None:
        """Drop the entries that a record replaces, and append its entry if it continues the
        chain."""
        entry = record.entry
        self.last_record_index = entry.index
        # A record at or before the base replaces all entries of the chain.
        if entry.index <= self._base_header.base_index:
            self._empty_chain_at(entry.index, entry.term)
            return
        self._truncate(entry.index - self._base_header.base_index - 1)  # keep the entries before it
        # A gap may have held records that replaced entries of the chain. That cannot have happened
        # if the chain is empty. Nor can it if this entry has the chain's last term: one leader
        # wrote all entries of that term, and a leader never replaces its own entries.
        if entry.term == self._last_term or not self._terms:
            self._is_safe_from_gaps = True
        is_next = entry.index == self._last_index + 1 and entry.term >= self._last_term
        if is_next and self._is_safe_from_gaps and not self._conflicts_with_base:
            self._offsets.append(record.offset)
            self._sizes.append(PREFIX_BYTES + len(entry.data))
            self._terms.append(entry.term)
            self._gap = None
            self.has_base = True  # the file continues the base, even if it does not contain it

    def _truncate(self, count: int) -> None:
        """Keep only the first `count` entries of the chain."""
        for column in (self._offsets, self._sizes, self._terms):
            del column[count:]
