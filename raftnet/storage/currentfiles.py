"""CurrentFiles: which snapshot and which log are the current ones, and how new ones replace them.

- A snapshot from the leader: `snapshot.received` is synced; `log.new`, which begins at it, is
  written and synced; then the first is renamed to `snapshot` and the second to `log`, with a sync
  of the directory after each step. A crash between the two renames leaves a snapshot that the log
  does not fit; the next start finishes the install (opening.py). If the received file has become a
  page file, a new `snapshot.received` that refers to it is written first.
- A snapshot made here: `snapshot.made-<n>` is renamed to `snapshot`. Then `log.new` grows in steps
  beside the log, and is renamed to `log` when it is whole. The log fits the snapshot all the time.

The floor in `meta` is lowered before the log may end lower, and raised when a new log is in place.
A full disk ends a compaction, never the node; an install is tried again like any job. Replaced
files stay readable, also for another process that has them open: nothing is cut off them. An old
log is closed here once the read under way is over, an old snapshot by the caller of
`take_replaced`.

Damage in the log ends a compaction too, unless the job has brought the damaged entries from memory.
The file is marked, and the node replaces it (node/repair/files.py).
"""

import threading
from array import array
from collections import deque
from collections.abc import Callable, Iterable

from raftnet.errors import DamagedError, DiskFullError, StorageError
from raftnet.raft.entry import Entry
from raftnet.raft.types import Compaction, SnapshotMeta
from raftnet.storage.disk import BAD_FILE_ERRORS, ReadError
from raftnet.storage.logfile import NEW_LOG_NAME, LogFile
from raftnet.storage.metafile import MetaFile
from raftnet.storage.pagetable import Place
from raftnet.storage.records import (HEADER_BYTES, PREFIX_BYTES, LogHeader, encode_header,
                                     encode_prefix)
from raftnet.storage.snapshot import (RECEIVED_NAME, SNAPSHOT_NAME, SYNC_BYTES, SnapshotFile,
                                      write_referring)

STEP_BYTES = 512 * 1024         # copied at a time: some 5 ms, and a sync
STEP_RECORDS = 3_000
STEP_BYTES_MAX = 16 * 1024 * 1024   # where much is appended meanwhile
STEP_RECORDS_MAX = 100_000


class NewLog:
    """`log.new`: a log that begins later, made beside the current one, which goes on being appended
    to.

    Rules: the current records above the new base are copied in the order of their indexes, a
    bounded number of bytes at a time. `rewind` drops the copies of what was replaced in the current
    log meanwhile. Each record's checksum is verified before it is copied, so that damage is never
    copied as something good. Each prefix is made anew, as its check depends on the offset; it says
    that all before it was durable. That is true once the file has its header, which is written
    last.
    """

    def __init__(self, disk, old: LogFile | None, header: LogHeader,
                 mark_damaged: Callable[[LogFile, str], None]):
        """`header`: of the new log; `old`: the current one, None where nothing of it stays."""
        self._disk = disk
        self._old = old
        self._mark_damaged = mark_damaged
        self.header = header
        self._handle = disk.open(NEW_LOG_NAME)
        try:
            disk.truncate(self._handle, 0)
        except StorageError:
            disk.close(self._handle)
            raise
        self._end = HEADER_BYTES
        self._offsets, self._sizes, self._terms = array("Q"), array("Q"), array("Q")
        self._spares: dict[tuple[int, int], Entry] = {}     # by index and term

    @property
    def _next_index(self) -> int:
        """The first index that is not copied yet."""
        return self.header.base_index + 1 + len(self._terms)

    @property
    def left_bytes(self) -> int:
        """About so much is still to be copied."""
        return self._old.bytes_from(self._next_index) if self._old else 0

    def rewind(self, last_kept: int) -> None:
        """The current log replaced everything above that index."""
        assert last_kept >= self.header.base_index, "what a snapshot contains is never replaced"
        for column in (self._offsets, self._sizes, self._terms):
            del column[last_kept - self.header.base_index:]

    def copy(self, bytes_max: int = STEP_BYTES, records_max: int = STEP_RECORDS) -> bool:
        """Copy a piece and sync it; whether there was something to copy.

        Raises DiskFullError (`abandon`), CorruptFileError, StorageError.
        """
        if self._old is None:
            return False
        parts: list[bytes] = []
        offset = self._end
        for entry in self._next_entries(bytes_max, records_max):
            size = PREFIX_BYTES + len(entry.data)
            parts += (encode_prefix(offset, offset, entry.data), entry.data)
            self._offsets.append(offset)
            self._sizes.append(size)
            self._terms.append(entry.term)
            offset += size
        if not parts:
            return False
        self._disk.write_at(self._handle, self._end, b"".join(parts))
        self._disk.sync(self._handle)
        self._end = offset
        return True

    def add_spares(self, entries: Iterable[Entry]) -> None:
        """Offer entries from memory, in case their records in the current log are damaged."""
        for entry in entries:
            self._spares[entry.index, entry.term] = entry

    def _next_entries(self, bytes_max: int, records_max: int) -> list[Entry]:
        old = self._old
        try:
            return old.read(self._next_index, old.last_index, bytes_max, records_max)
        except BAD_FILE_ERRORS as error:
            self._mark_damaged(old, str(error))
        entries = []
        for first, _, _, terms in old.runs(self._next_index, old.last_index, bytes_max,
                                           records_max):
            for index, term in enumerate(terms, first):
                if (index, term) in self._spares:
                    entries.append(self._spares[index, term])
                else:
                    entries += old.read(index, index, 1)
        return entries

    def finish(self, bytes_max: int = STEP_BYTES, records_max: int = STEP_RECORDS) -> LogFile:
        """Copy the rest, so much at a time, and write the header: the log to come, whole and
        synced, under its provisional name. Raises as `copy`."""
        while self.copy(bytes_max, records_max):
            pass
        self._disk.write_at(self._handle, 0, encode_header(*self.header))
        self._disk.sync(self._handle)
        self._disk.sync_directory()
        log = LogFile(self._disk, self._handle, self.header, NEW_LOG_NAME)
        log.take_map(self._end, self._offsets, self._sizes, self._terms)
        return log

    def abandon(self) -> None:
        """Empty the file and take it away, so that no start can take it for something."""
        self._disk.truncate(self._handle, 0)
        self._disk.sync(self._handle)
        self._disk.close(self._handle)
        self._disk.remove(NEW_LOG_NAME)


class CurrentFiles:
    """The open snapshot and log of a directory. The disk's thread calls the methods; meanwhile the
    loop reads `log`, `snapshot`, `compacting` and `failed`, and calls `take_replaced`.

    Rule: `_new_log` is cleared last. When the loop sees that no compaction is under way, `log` and
    `failed` are up to date and `log.new` is gone: the loop may reset the directory at once.
    """

    def __init__(self, disk, meta: MetaFile, log: LogFile, snapshot: SnapshotFile | None):
        self._disk = disk
        self._meta = meta
        self.log = log
        self.snapshot = snapshot
        self.failed = ""                                # why the last compaction was given up
        self._replaced: list[SnapshotFile] = []         # that nobody has taken yet
        self._replacing = threading.Lock()              # held while `snapshot` and that change
        self._new_log: NewLog | None = None             # of a compaction under way
        self._grown = 0                                 # bytes appended since its last step ...
        self._grown_records = 0                         # ... and records
        self._next_log: LogFile | None = None           # of an install under way
        self._next_snapshot: SnapshotFile | None = None
        self._received_handle: int | None = None        # of snapshot.received
        self._received_unsynced = 0
        self.received_pages: list[Place] = []           # see Store.expect_pages
        self.found_damage: deque[str] = deque()         # see Store.found_damage

    def mark_damaged(self, file: LogFile | SnapshotFile, error: str) -> None:
        """As Store.mark_damaged."""
        if not file.damage and file in (self.log, self.snapshot):
            file.damage = error
            self.found_damage.append(error)

    @property
    def compacting(self) -> bool:
        """Whether `step` has something to do."""
        return self._new_log is not None

    def append(self, entries: list[Entry], rewinding: set[int]) -> None:
        """As LogFile.append."""
        log, first = self.log, entries[0]
        if first.index <= log.last[1] or rewinding:     # else the log only grows
            self._lower_floor(min([(entry.term, entry.index) for entry in entries]))
        size = log.size
        log.append(entries, rewinding)
        self._meta.log_end = log.last
        if self._new_log is not None:
            self._new_log.rewind(log.kept_index)
            if log.damage:      # they may have landed in the bad sector
                self._new_log.add_spares(entries)
            self._grown += log.size - size
            self._grown_records += len(entries)

    def _lower_floor(self, end: tuple[int, int]) -> None:
        """The log may end there after a crash in what comes next."""
        # Also where the floor on the disk is low enough: until what comes is done, perhaps at the
        # second try, whatever else writes `meta` must not raise it.
        self._meta.log_end = min(self._meta.log_end, end)
        if end < self._meta.floor or self._meta.is_interrupted:
            self._meta.write_floor()

    # --- a snapshot from the leader

    def write_chunk(self, offset: int, data: bytes) -> None:
        """Bytes of snapshot.received; offset 0 begins the file anew. Not durable on return."""
        if offset == 0:
            self._close_received()      # it may have become a page file
        if self._received_handle is None:
            self._received_handle = self._disk.open(RECEIVED_NAME)
        if offset == 0:
            self._disk.truncate(self._received_handle, 0)
            self._received_unsynced = 0
        self._disk.write_at(self._received_handle, offset, data)
        self._received_unsynced += len(data)
        if self._received_unsynced >= SYNC_BYTES:   # or the last sync would take too long
            self._disk.sync(self._received_handle)
            self._received_unsynced = 0

    def _close_received(self) -> None:
        if self._received_handle is not None:
            self._disk.close(self._received_handle)
            self._received_handle = None

    def install(self, meta: SnapshotMeta, spares: Iterable[Entry]) -> None:
        """The received snapshot is the current one from now on, and the log begins at it; durable
        on return. Raises DiskFullError: call again."""
        self.abandon("the leader sent a snapshot")
        if self._next_log is None:
            self._prepare_install(meta, spares)
        assert self._next_snapshot.meta == meta
        if self._next_snapshot.name != SNAPSHOT_NAME:
            self._disk.rename(RECEIVED_NAME, SNAPSHOT_NAME)
            self._next_snapshot.name = SNAPSHOT_NAME
        self._disk.sync_directory()
        if self.snapshot is not self._next_snapshot:
            self._replace_snapshot(self._next_snapshot)
        self._next_log.take_name()
        self._disk.sync_directory()
        if self.log is not self._next_log:
            self._replace_log(self._next_log)
        self._meta.log_end = self.log.last
        self._meta.write_floor()
        self._next_log = self._next_snapshot = None

    def _prepare_install(self, meta: SnapshotMeta, spares: Iterable[Entry]) -> None:
        """Everything that needs space: both files whole and synced under provisional names."""
        self._close_received()
        if self.received_pages:
            write_referring(self._disk, RECEIVED_NAME, self.received_pages)
            self.received_pages = []
        snapshot = SnapshotFile.open(self._disk, RECEIVED_NAME)
        assert snapshot.meta == meta, "the caller verified the file"
        kept = self.log if self.log.term_at(meta.index) == meta.term else None
        new_log = None
        try:
            snapshot.sync()
            self._lower_floor(kept.last if kept else (meta.term, meta.index))
            new_log = NewLog(self._disk, kept, LogHeader(meta.index, meta.term, self.log.node_id),
                             self.mark_damaged)
            new_log.add_spares(spares)
            self._next_log = new_log.finish()
        except DiskFullError:
            snapshot.close()
            if new_log is not None:
                new_log.abandon()
            raise
        self._next_snapshot = snapshot

    # --- a snapshot made here

    def compact(self, compaction: Compaction, spares: Iterable[Entry]) -> None:
        """The made snapshot is the current one; the new log is begun, and `step` makes it.

        Never raises for a full disk or a made file that is not usable: `failed` tells.
        """
        self.abandon("another compaction started")
        self.failed = ""
        meta = compaction.meta
        assert compaction.base_index <= meta.index
        if self.log.term_at(meta.index) != meta.term or (
                self.snapshot is not None and self.snapshot.meta.index > meta.index):
            self._drop_made(compaction.name, "the leader sent a newer snapshot")
            return
        made = None
        try:
            made = SnapshotFile.open(self._disk, compaction.name)
            if made.meta != meta:
                raise DamagedError(f"{self._disk.path(compaction.name)}: this is not the snapshot "
                                   "that was just taken")
            self._disk.rename(compaction.name, SNAPSHOT_NAME)
        except (DamagedError, DiskFullError, ReadError) as error:
            if made is not None:
                made.close()
            self._drop_made(compaction.name, str(error))
            return
        self._disk.sync_directory()
        made.name = SNAPSHOT_NAME
        self._replace_snapshot(made)
        base = max(compaction.base_index, self.log.base_index)
        if base > self.log.base_index or self.log.damage:
            self._begin_new_log(LogHeader(base, self.log.term_at(base), self.log.node_id))
        if self._new_log is not None:
            self._new_log.add_spares(spares)

    def _replace_snapshot(self, snapshot: SnapshotFile) -> None:
        """`snapshot` has the name, durably."""
        with self._replacing:
            old, self.snapshot = self.snapshot, snapshot
            if old is not None:
                self._replaced.append(old)

    def take_replaced(self) -> list[SnapshotFile]:
        """As Store.take_replaced. Who has seen another `snapshot` gets the one before it."""
        with self._replacing:
            replaced, self._replaced = self._replaced, []
        return replaced

    def _begin_new_log(self, header: LogHeader) -> None:
        self._grown = self._grown_records = 0
        try:
            self._new_log = NewLog(self._disk, self.log, header, self.mark_damaged)
        except DiskFullError as error:
            self.failed = str(error)
            if self._disk.exists(NEW_LOG_NAME):
                self._disk.remove(NEW_LOG_NAME)

    def _drop_made(self, name: str, reason: str) -> None:
        self.failed = reason
        if self._disk.exists(name):
            self._disk.remove(name)

    def step(self, bytes_max: int = STEP_BYTES) -> bool:
        """A piece of the compaction under way, larger where more was appended since the last one;
        True: nothing is left to do. Raises StorageError."""
        new_log = self._new_log
        if new_log is None:
            return True
        # Twice what came meanwhile, or it would never catch up with a leader that is busy.
        bytes_max = max(bytes_max, min(2 * self._grown, STEP_BYTES_MAX))
        records_max = max(STEP_RECORDS, min(2 * self._grown_records, STEP_RECORDS_MAX))
        self._grown = self._grown_records = 0
        was_damaged = bool(self.log.damage)
        try:
            if new_log.left_bytes > bytes_max:
                new_log.copy(bytes_max, records_max)
                return False
            log = new_log.finish(bytes_max, records_max)
            self._meta.write_floor()        # both logs end there
            log.take_name()
        except DiskFullError as error:
            self.abandon(str(error))
            return True
        except BAD_FILE_ERRORS as error:
            # New damage is no failure, because that would delay its repair.
            self.abandon(str(error) if was_damaged else "")
            return True
        self._disk.sync_directory()
        self._replace_log(log)
        self._new_log = None        # last: see the class
        return True

    def _replace_log(self, log: LogFile) -> None:
        """`log` has the name, durably. The old one is not cut: the process that makes a snapshot
        may be reading it."""
        old, self.log = self.log, log
        old.close()

    def abandon(self, reason: str) -> None:
        """Give up the compaction under way, if there is one; the log goes on as it is."""
        if self._new_log is not None:
            self._new_log.abandon()
            self.failed = reason
            self._new_log = None        # last: see the class

    # --- an empty log

    def reset(self, node_id: int, base_index: int = 0, base_term: int = 0,
                   snapshot: SnapshotFile | None = None) -> None:
        """An empty log of that node behind that snapshot, whatever was there; durable on return.
        For a directory without history. Raises DiskFullError (call again), StorageError."""
        self.abandon("this node left the cluster")
        self._meta.log_end = (0, 0)
        self._meta.write_floor()
        if (self.log.last_index or self.log.node_id != node_id
                or self.log.base_index != base_index):
            old, self.log = self.log, LogFile.create(self._disk, node_id, base_index, base_term)
            old.close()
        old_snapshot, self.snapshot = self.snapshot, snapshot
        if old_snapshot is not None:
            old_snapshot.close()
            if snapshot is None:
                self._disk.remove(SNAPSHOT_NAME)
                self._disk.sync_directory()
