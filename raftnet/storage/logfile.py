"""The log file: opened at start, appended to and synced, read back in pieces.

Rules: strictly appended. A record at index i annuls all earlier records at i or above. So a
conflicting tail is replaced by appending too, and no crash can leave half of a truncation. One
thread appends; another may read what is durable meanwhile. Nothing damaged is ever skipped or
deleted: only a torn tail, which nobody was promised, is cut. Zeros behind the last record are room
for the next ones, written ahead: a sync takes nearly twice as long where the file grows.
"""

import gc
import threading
from array import array
from bisect import bisect_left
from collections.abc import Iterator, Set
from zlib import crc32

from raftnet.errors import CorruptFileError, DiskFullError, MalformedError
from raftnet.raft.entry import HEADER as ENTRY_HEADER
from raftnet.raft.entry import HEADER_BYTES as ENTRY_HEADER_BYTES
from raftnet.raft.entry import Entry, EntryKind, decode_entry
from raftnet.storage.metafile import NEW_SUFFIX, write_renamed
from raftnet.storage.records import (CHUNK_BYTES, ENTRY_LEAD_BYTES, HEADER_BYTES, KINDS, LOW_32,
                                     MARKER, PREFIX, PREFIX_BYTES, SYNCED, LogHeader, Replay,
                                     Replayed, Report, decode_header, encode_header, end_of_rest,
                                     find_voucher, scan_records)

_pack_synced, _pack_prefix = SYNCED.pack, PREFIX.pack
LOG_NAME = "log"
NEW_LOG_NAME = LOG_NAME + NEW_SUFFIX
READ_ENTRIES_MAX = 2_000        # of one `read`: bounds how long the loop decodes
_TAIL_BYTES = 64                # by which the file is known again: they hold a checksum at least
_ROOM_BYTES = 128 * 1024        # of zeros that are written ahead, at most


class LogFile:
    """The open log file.

    Invariant: the map holds exactly the durable current records; indexes from base_index + 1 on
    without a gap; offsets ascend with them, terms never descend.
    """

    def __init__(self, disk, handle: int, header: LogHeader, name: str = LOG_NAME):
        self._disk = disk
        self._handle = handle
        self._name = name
        self.base_index = header.base_index     # the entry before the file's first
        self.base_term = header.base_term
        self.node_id = header.node_id           # whose log it is
        self._end = HEADER_BYTES        # where the next record goes; below it all is durable
        self._room_end = HEADER_BYTES       # up to there zeros follow, or the file ends before
        self._known_synced = HEADER_BYTES   # at start: the highest synced_offset of a record
        self._offsets = array("Q")      # by index - base_index - 1: where its record begins
        self._sizes = array("Q")        # bytes of its record
        self._terms = array("Q")
        self.last = header.base_term, header.base_index     # (term, index) of the last entry
        # Held while the map is used or changed, never during I/O: no thread sees a part of an
        # append. `last` is put there whole.
        self._lock = threading.Lock()
        self._reading = threading.Lock()    # held while another thread reads: no close meanwhile
        self._closed = False
        self.damage = ""            # the first error that the running node found in the file
        self.kept_index = 0         # what the last append left in place ends there
        self._tail = 0, b""         # the last bytes at the last look, and where they stand

    @classmethod
    def create(cls, disk, node_id: int, base_index: int = 0, base_term: int = 0) -> "LogFile":
        """Put an empty log in place of whatever is there; durable on return."""
        header = LogHeader(base_index, base_term, node_id)
        return cls(disk, write_renamed(disk, LOG_NAME, encode_header(*header)), header)

    @classmethod
    def open(cls, disk, node_id: int, report: Report, memory_bytes: int,
             name: str = LOG_NAME, stop_at: tuple[int, int] | None = None,
             ) -> tuple["LogFile", Replayed]:
        """Replay the file of that node and change nothing: the log, and what was found in it. Of
        its entries the newest `memory_bytes` are kept, the last BATCH among them at least.

        Before anything else is done with it, `settle`. A long replay tells `report` how far it
        is. With `stop_at`, (index, term) of an entry, the first record of that is the last one:
        all up to it is right then (log matching), and the log is only for reading.
        Raises CorruptFileError with the offset where synced bytes are damaged.
        """
        handle = disk.open(name, make=False)
        path = disk.path(name)
        collecting = gc.isenabled()
        gc.disable()            # it would walk all entries so far, over and over
        try:
            header = decode_header(disk.read_at(handle, 0, HEADER_BYTES), path)
            if header.node_id != node_id:
                raise CorruptFileError(path, 0, f"the log belongs to node {header.node_id:016x}, "
                                       f"but this is node {node_id:016x}")
            log = cls(disk, handle, header, name)
            return log, log._replay(report, memory_bytes, stop_at)
        except BaseException:
            disk.close(handle)
            raise
        finally:
            if collecting:
                gc.enable()

    def settle(self, report: Report) -> None:
        """Make what was replayed durable; a torn tail is cut, and `report` hears of it.

        What lies above the highest offset known as synced is written anew, the same: after a
        failed sync the page cache may show, as clean, what is not on the disk, and another sync
        alone would do nothing. Raises DiskFullError, StorageError.
        """
        torn = self.torn_bytes
        self._room_end = self._end if torn else self._disk.size(self._handle)
        if torn:
            report(f"{self._disk.path(self._name)}: discarded an incomplete write at the end of "
                   f"the log ({torn} bytes at byte {self._end})")
            self._disk.truncate(self._handle, self._end)
        offset = self._known_synced
        while offset < self._end:
            data = self._read(offset, min(CHUNK_BYTES, self._end - offset))
            self._disk.write_at(self._handle, offset, data)
            offset += len(data)
        self._disk.sync(self._handle)

    def take_map(self, end: int, offsets: array, sizes: array, terms: array) -> None:
        """Of a file that was written by somebody else: where its records are and where it ends."""
        self._end = self._known_synced = self._room_end = end
        self._offsets, self._sizes, self._terms = offsets, sizes, terms
        self._find_last()

    def _find_last(self) -> None:
        count = len(self._terms)
        self.last = self._terms[-1] if count else self.base_term, self.base_index + count

    def take_name(self) -> None:
        """A log that was made beside the current one is renamed over it (not yet durable)."""
        if self._name != LOG_NAME:
            self._disk.rename(self._name, LOG_NAME)
            self._name = LOG_NAME

    def close(self) -> None:
        """Close the file; everything in it is synced already. Waits for a read to end."""
        with self._reading:
            self._closed = True
        self._disk.close(self._handle)

    @property
    def last_index(self) -> int:
        """Index of the last durable entry, base_index where there is none."""
        return self.last[1]

    @property
    def last_term(self) -> int:
        """Its term."""
        return self.last[0]

    @property
    def path(self) -> str:
        """For messages."""
        return self._disk.path(self._name)

    @property
    def handle(self) -> int:
        """Of the open file, for whoever copies it."""
        return self._handle

    def is_unchanged(self) -> bool:
        """Whether the end of the file is still there as it was at the last call: nobody else cut
        it, or wrote into it. Called between two appends. Raises as `read`."""
        offset, tail = self._tail
        if self._read(offset, len(tail)) != tail:
            return False
        if offset + len(tail) != self._end:
            offset = max(0, self._end - _TAIL_BYTES)
            self._tail = offset, self._read(offset, self._end - offset)
            decode_header(self._read(0, HEADER_BYTES), self.path)
            self.read(self.last_index, self.last_index, 1)      # the new tail may be bad already
        return True

    def verify(self) -> Iterator[int]:
        """Read the file as a start would, and yield the size of each record. Another thread may
        append meanwhile; if it closes the file, the file looks empty. Raises as `read`."""
        def read(offset: int, count: int) -> bytes:
            with self._reading:
                return b"" if self._closed else self._read(offset, count)

        end = self._end
        decode_header(read(0, HEADER_BYTES), self.path)
        offset = HEADER_BYTES
        for _, _, entry in scan_records(read, end):
            if entry is not None:
                size = PREFIX_BYTES + len(entry.data)
                offset += size
                yield size
        if offset != end:
            raise CorruptFileError(self.path, offset, "the data changed after it was written")

    def bytes_from(self, index: int) -> int:
        """Bytes of the file from that entry's record on, or from its first one; 0 where there is
        none."""
        with self._lock:
            place = max(index - self.base_index - 1, 0)
            return self._end - self._offsets[place] if place < len(self._offsets) else 0

    def index_before(self, index: int, count: int) -> int:
        """The lowest index from which on the records up to that of `index` have `count` bytes at
        most; base_index at least."""
        with self._lock:
            place = min(index - self.base_index, len(self._offsets))
            if place <= 0:
                return index
            end = self._offsets[place - 1] + self._sizes[place - 1]
            return self.base_index + bisect_left(self._offsets, end - count, 0, place)

    @property
    def torn_bytes(self) -> int:
        """How many bytes follow the last record, after `open`, and are no room."""
        return end_of_rest(self._read, self._disk.size(self._handle), self._end) - self._end

    @property
    def size(self) -> int:
        """Bytes of the file, annulled records included."""
        return self._end

    def term_at(self, index: int) -> int | None:
        """The term of the durable entry at `index`, the base included; None where it has none."""
        if index == self.base_index:
            return self.base_term
        with self._lock:
            if not self.base_index < index <= self.base_index + len(self._terms):
                return None
            return self._terms[index - self.base_index - 1]

    # --- replay

    def _replay(self, report: Report, memory_bytes: int,
                stop_at: tuple[int, int] | None) -> Replayed:
        """Fill the map."""
        size = self._disk.size(self._handle)
        replay = Replay(self._read, size, self.base_index, self.base_term,
                        self._disk.path(self._name))
        replay.run(memory_bytes, report, stop_at)
        if replay.bad:
            self._refuse_damage(size, replay.end, replay.bad)
        self._end, self._known_synced = replay.end, replay.known_synced
        self._offsets, self._sizes, self._terms = replay.offsets, replay.sizes, replay.terms
        self._find_last()
        found = replay.replayed()
        entries = found.entries
        first, count = entries[0].index if entries else self.last_index + 1, 1
        while (not any(entry.kind == EntryKind.BATCH for entry in entries)
               and first > self.base_index + 1):
            last, first = first - 1, max(self.base_index + 1, first - count)
            entries[:0] = self.read(first, last, size)
            count = min(2 * count, READ_ENTRIES_MAX)
        return found

    def _refuse_damage(self, size: int, offset: int, reason: str) -> None:
        """Return where the bytes at `offset` are a torn tail, raise where they are damage."""
        voucher = find_voucher(self._read, size, offset)
        if voucher is not None:
            raise CorruptFileError(self._disk.path(self._name), offset,
                                   f"{reason}, but the record at byte {voucher} shows that these "
                                   "bytes had been synced to disk")

    def _read(self, offset: int, count: int) -> bytes:
        return self._disk.read_at(self._handle, offset, count)

    # --- append

    def append(self, entries: list[Entry], rewinding: Set[int] = frozenset()) -> None:
        """Write the entries in one write and sync them.

        Each must be last + 1, or replace an entry of another term and all above it; those whose
        `id()` is in `rewinding` may also stand there already: only what follows is annulled. Raises
        DiskFullError (nothing is changed, try again) or StorageError (the process must end).
        """
        last_term, last_index = self.last
        kept = last_index - self.base_index     # so much of the map remains
        synced_offset = end = self._end
        synced = _pack_synced(end)
        parts: list[bytes] = []
        offsets: list[int] = []
        sizes: list[int] = []
        terms: list[int] = []
        for entry in entries:
            data, term = entry.data, entry.term
            last_index += 1
            if entry.index != last_index:
                last_index = entry.index
                kept, last_term = self._annul(entry, id(entry) in rewinding, kept,
                                              (offsets, sizes, terms))
            assert term >= last_term, "terms never descend along a log"
            last_term = term
            # As encode_prefix does it.
            check = crc32(synced + data[:ENTRY_HEADER_BYTES], end & LOW_32)
            parts += _pack_prefix(MARKER, check, synced_offset), data
            offsets.append(end)
            sizes.append(size := PREFIX_BYTES + len(data))
            terms.append(term)
            end += size
        self._write(synced_offset, b"".join(parts))
        with self._lock:
            if kept < len(self._terms):
                del self._offsets[kept:], self._sizes[kept:], self._terms[kept:]
            self._offsets.extend(offsets)
            self._sizes.extend(sizes)
            self._terms.extend(terms)
            self._end = end
            self.last = last_term, last_index
        self.kept_index = self.base_index + kept

    def _write(self, offset: int, data: bytes) -> None:
        """Write at the end and sync; a small write makes room for others."""
        end = offset + len(data)
        if end > self._room_end and len(data) < _ROOM_BYTES // 4:
            room = min(end, _ROOM_BYTES)
            try:
                self._write_or_cut(offset, data + bytes(room))
            except DiskFullError:
                pass                # it may do for the data alone
            else:
                self._room_end = end + room
                return
        self._write_or_cut(offset, data)

    def _write_or_cut(self, offset: int, data: bytes) -> None:
        try:
            self._disk.write_synced(self._handle, offset, data)
        except DiskFullError:
            # Synced, so that no remains of this write can show up behind a later one.
            self._disk.truncate(self._handle, offset)
            self._disk.sync(self._handle)
            self._room_end = offset
            raise

    def _annul(self, entry: Entry, rewinds: bool, kept: int,
               added: tuple[list[int], list[int], list[int]]) -> tuple[int, int]:
        """Drop what stands in the place of that entry and above it, in the map, of which `kept`
        remains, and in what this append has `added` to it. (What remains, the term before it.)"""
        terms = added[2]
        place = entry.index - self.base_index - 1
        assert 0 <= place < kept + len(terms), "an entry follows the last one or replaces one"
        own = place - kept
        old = terms[own] if own >= 0 else self._terms[place]
        assert rewinds or old != entry.term, "it is there already, and would annul what follows it"
        for column in added:
            del column[max(own, 0):]
        kept = min(kept, place)
        if terms:
            return kept, terms[-1]
        return kept, self._terms[kept - 1] if kept else self.base_term

    # --- read back

    def read(self, first: int, last_max: int, bytes_max: int,
             records_max: int = READ_ENTRIES_MAX) -> list[Entry] | None:
        """Durable entries from `first` to `last_max` at most: one at least, and no more once they
        reach `bytes_max` bytes; an empty list where the file does not hold `first`; None where the
        file was closed.

        Another thread may append or close meanwhile. Raises CorruptFileError, ReadError.
        """
        with self._reading:
            if self._closed:
                return None
            return self._read_runs(self.runs(first, last_max, bytes_max, records_max))

    def _read_runs(self, runs: list[tuple]) -> list[Entry]:
        """One loop, inline, since a start reads each record so that it applies; `_changed` says
        the same of one in fewer words."""
        entries: list[Entry] = []
        add, unpack = entries.append, ENTRY_HEADER.unpack_from
        for index, offset, sizes, terms in runs:
            data = self._read(offset, sum(sizes))
            view, end = memoryview(data), 0
            for size, term in zip(sizes, terms):
                start, end = end + PREFIX_BYTES, end + size
                if end > len(data):
                    raise self._changed(data, start, offset)
                length, checksum, found_term, found, kind = unpack(data, start)
                checked = start + ENTRY_LEAD_BYTES
                if (found != index or found_term != term or checked + length != end
                        or kind not in KINDS or crc32(view[checked:end]) != checksum):
                    raise self._changed(data, start, offset)
                add(Entry(index, term, kind, data[start:end]))
                index += 1
        return entries

    def _changed(self, data: bytes, position: int, offset: int) -> CorruptFileError:
        """What is wrong with the entry there, of what was read from `offset` on."""
        reason = "found a different entry"
        try:
            decode_entry(data, position)
        except MalformedError as error:
            reason = str(error)
        return CorruptFileError(self._disk.path(self._name), offset + position - PREFIX_BYTES,
                                f"the data changed after it was written: {reason}")

    def runs(self, first: int, last_max: int, bytes_max: int,
             records_max: int = READ_ENTRIES_MAX) -> list[tuple]:
        """What `read` returns as (index, offset, sizes, terms) of records that lie together:
        annulled records may lie between two runs."""
        runs = []
        with self._lock:
            place = start = first - self.base_index - 1
            stop = min(last_max - self.base_index, len(self._offsets), place + records_max)
            if place < 0:
                return runs
            while place < stop and bytes_max > 0:
                bytes_max -= self._sizes[place] - PREFIX_BYTES
                end = self._offsets[place] + self._sizes[place]
                place += 1
                if place == stop or bytes_max <= 0 or self._offsets[place] != end:
                    runs.append((self.base_index + 1 + start, self._offsets[start],
                                 self._sizes[start:place], self._terms[start:place]))
                    start = place
        return runs
