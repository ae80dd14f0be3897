"""The bytes of the log file, header and records, and how to read them. Nothing is opened or
changed.

Layout (big-endian; files.md, Log header):

    header    "RNLOG\\0", u16 format, u64 base_index, u64 base_term, u64 node_id, CRC-32 over the 32
              bytes before
    record    "RREC", u32 check, u64 synced_offset, then the entry verbatim (raft/entry.py)

`base_index` and `base_term` name the entry before the file's first, `node_id` the node whose log it
is. `synced_offset` is the offset up to which the file was known durable when the record was
written. `check` is the CRC-32 of the 33 bytes after it (synced_offset and the entry's header, so
that the two belong together and the length can be trusted), begun with the low 32 bits of the
record's own offset in the file in place of 0: a copy of a record, inside a message for instance, is
none elsewhere. The entry's own checksum covers the payload.

Zeros up to the end of the file are room for the next records. Other bytes that are no record are
either a torn tail, the unfinished last write, or damage. They are damage if a later record was
written when they were already known durable. The marker "RREC" makes the search for such a record
fast.

`scan_records` gives all records one by one, for tools and for damaged files. `Replay` reads the log
once when a node starts. It keeps where each current record lies, the terms as runs, the memberships
and the newest entries; older entries are read from the file when they are asked for.
"""

import struct
import time
from array import array
from collections.abc import Callable, Iterator
from typing import NamedTuple
from zlib import crc32

from raftnet.errors import CorruptFileError, MalformedError
from raftnet.raft.entry import HEADER_BYTES as ENTRY_HEADER_BYTES
from raftnet.raft.entry import PAYLOAD_BYTES_MAX, Entry, EntryKind, decode_entry
from raftnet.storage.metafile import FORMAT, check_format, refuse_older

Read = Callable[[int, int], bytes]      # (offset, count): fewer bytes only where the file ends
Report = Callable[[str], None]

HEADER = struct.Struct(">6sHQQQI")
HEADER_BYTES = HEADER.size              # 36
MAGIC = b"RNLOG\0"
MARKER = b"RREC"
PREFIX = struct.Struct(">4sIQ")
PREFIX_BYTES = PREFIX.size              # 16
CHECKED_FROM = 8
ENTRY_LEAD_BYTES = 8                   # an entry's length and checksum
ENTRY_CHECKED_BYTES = ENTRY_HEADER_BYTES - ENTRY_LEAD_BYTES
RECORD_HEAD_BYTES = PREFIX_BYTES + ENTRY_HEADER_BYTES   # 41
RECORD_BYTES_MAX = RECORD_HEAD_BYTES + PAYLOAD_BYTES_MAX
CHUNK_BYTES = 4 * 1024 * 1024           # one read of a scan
PROGRESS_S = 2.0                        # between two lines about a long replay

SYNCED = struct.Struct(">Q")
RECORD_HEAD = struct.Struct(">4sIQIIQQB")     # prefix and entry header
LOW_32 = 0xFFFFFFFF
KINDS = frozenset(int(kind) for kind in EntryKind)


class LogHeader(NamedTuple):
    """What the header says."""

    base_index: int     # the entry before the file's first
    base_term: int
    node_id: int        # of the node whose log it is


def encode_header(base_index: int, base_term: int, node_id: int) -> bytes:
    """The 36 bytes that begin the file."""
    data = HEADER.pack(MAGIC, FORMAT, base_index, base_term, node_id, 0)[:-4]
    return data + struct.pack(">I", crc32(data))


def decode_header(data: bytes, path: str) -> LogHeader:
    """The header. Raises CorruptFileError, StorageError for another format."""
    refuse_older(data, MAGIC, path)
    if len(data) < HEADER_BYTES:
        raise CorruptFileError(path, len(data), "the file is too short for its header")
    magic, file_format, *values, checksum = HEADER.unpack_from(data)
    if magic != MAGIC or crc32(data[:HEADER_BYTES - 4]) != checksum:
        raise CorruptFileError(path, 0, "the header's checksum does not match")
    check_format(file_format, path)
    return LogHeader(*values)


def encode_prefix(synced_offset: int, offset: int, entry_bytes: bytes) -> bytes:
    """What stands before an entry whose record begins at `offset`."""
    synced = SYNCED.pack(synced_offset)
    check = crc32(synced + entry_bytes[:ENTRY_HEADER_BYTES], offset & LOW_32)
    return PREFIX.pack(MARKER, check, synced_offset)


def scan_records(read: Read, size: int, offset: int = HEADER_BYTES,
                 ) -> Iterator[tuple[int, int | str, Entry | None]]:
    """Every record from `offset` to the file's `size`, annulled ones too, in file order.

    Yields (offset, synced_offset, entry). Where the bytes are neither record nor room, the last is
    (offset, reason, None): `find_voucher` tells a torn tail from damage. Whether the indexes
    follow each other is the caller's to check.
    """
    buffer = b""
    view = memoryview(buffer)
    position = 0                        # of `offset` in the buffer
    unpack_head = RECORD_HEAD.unpack_from
    while offset < size:
        end = position + RECORD_HEAD_BYTES
        if end <= len(buffer):
            marker, check, synced_offset, length, checksum, term, index, kind = unpack_head(
                buffer, position)
            if (marker != MARKER or synced_offset > offset
                    or crc32(view[position + CHECKED_FROM:end], offset & LOW_32) != check):
                if end_of_rest(read, size, offset) > offset:
                    yield offset, "no valid record starts here", None
                return
            end = position + PREFIX_BYTES + ENTRY_LEAD_BYTES + length
        if end > len(buffer):
            if end - position > min(size - offset, RECORD_BYTES_MAX):
                if end_of_rest(read, size, offset) > offset:
                    yield offset, f"the record is truncated after {size - offset} bytes", None
                return
            buffer = refill(read, offset, end - position, size)
            view = memoryview(buffer)
            position = 0
            continue
        entry_at = position + PREFIX_BYTES
        if (crc32(view[entry_at + ENTRY_LEAD_BYTES:end]) == checksum and kind in KINDS
                and index and term and length >= ENTRY_CHECKED_BYTES):
            yield offset, synced_offset, Entry(index, term, kind, buffer[entry_at:end])
        else:
            yield offset, why_no_entry(buffer, entry_at), None
            return
        offset += end - position
        position = end


def refill(read: Read, offset: int, wanted: int, size: int) -> bytes:
    """Return at least `wanted` bytes from `offset` on. Reading the rest of the last chunk again is
    faster than copying the new chunk to join them."""
    count = min(max(CHUNK_BYTES, wanted), size - offset)
    return read(offset, count).ljust(count, b"\0")     # cut while it is read: zeros are no record


def why_no_entry(buffer: bytes, position: int) -> str:
    """What is wrong with the entry there, whose record's head is right."""
    try:
        entry = decode_entry(buffer, position)
    except MalformedError as error:
        return str(error)
    raise AssertionError(f"scan and decode_entry disagree about entry {entry.index}")


def find_voucher(read: Read, size: int, offset: int) -> int | None:
    """The offset of the first record after `offset` that was written when the bytes at `offset`
    were known durable, so that what is wrong there is damage; None: it is a torn tail."""
    for found, synced_offset in record_heads(read, size, offset + 1):
        if offset < synced_offset:
            # A node may be writing: then the record that was missing is there by now.
            first = next(scan_records(read, size, offset), (0, 0, None))
            return found if first[2] is None else None
    return None


def record_heads(read: Read, size: int, start: int) -> Iterator[tuple[int, int]]:
    """Search for valid heads of records from `start` on, and yield (offset, synced_offset)."""
    while start + RECORD_HEAD_BYTES <= size:
        buffer = read(start, min(CHUNK_BYTES, size - start))
        if len(buffer) < RECORD_HEAD_BYTES:
            return              # cut while it is read
        position = buffer.find(MARKER)
        while 0 <= position <= len(buffer) - RECORD_HEAD_BYTES:
            _, check, synced_offset = PREFIX.unpack_from(buffer, position)
            found = start + position
            if synced_offset <= found and check == crc32(
                    buffer[position + CHECKED_FROM:position + RECORD_HEAD_BYTES],
                    found & LOW_32):
                yield found, synced_offset
            position = buffer.find(MARKER, position + 1)
        # A record's head may lie across the edge of two reads.
        start += len(buffer) - RECORD_HEAD_BYTES + 1


def end_of_rest(read: Read, size: int, offset: int) -> int:
    """Where what follows `offset` ends, without the zeros behind it: `offset` where it is room."""
    while offset < size:
        start = max(offset, size - CHUNK_BYTES)
        rest = read(start, size - start).rstrip(b"\0")
        if rest:
            return start + len(rest)
        size = start
    return offset


# --- all of it, once


class Replayed(NamedTuple):
    """What a start hands to the core. Indexes ascend; nothing is at or below `base_index`."""

    base_index: int                         # the entry before the file's first
    base_term: int
    term_runs: list[tuple[int, int]]        # (index, term): from this index on this term
    memberships: list[tuple[int, bytes]]    # (index, payload) of each MEMBERSHIP entry
    entries: list[Entry]                    # the newest ones, without a gap up to the last


class Replay:
    """One reading of one file. After `run`, the fields tell what was found."""

    def __init__(self, read: Read, size: int, base_index: int, base_term: int, path: str):
        self._read = read
        self._size = size
        self._path = path
        self.base_index = base_index
        self.base_term = base_term
        self.offsets = array("Q")       # by index - base_index - 1: where its record begins
        self.sizes = array("Q")         # bytes of its record
        self.terms = array("Q")
        self.term_runs: list[tuple[int, int]] = []
        self.memberships: list[tuple[int, bytes]] = []
        self.entries: list[Entry] = []  # the newest ones
        self.end = HEADER_BYTES         # behind the last whole record
        self.known_synced = HEADER_BYTES    # the highest synced_offset of a record
        self.bad = ""                   # why no record begins at `end`; "": the file ends there
        self._next_report = time.monotonic() + PROGRESS_S

    def run(self, memory_bytes: int, report: Report,
            stop_at: tuple[int, int] | None = None) -> None:
        """Read it all, or up to the first record of the entry `stop_at` (index, term); entries of
        the last `memory_bytes` of the file are kept.

        Raises CorruptFileError where whole records cannot follow each other.
        """
        # As scan_records, but in one loop without calls: it runs once for each record.
        size, offset, position, buffer = self._size, HEADER_BYTES, 0, b""
        view = memoryview(buffer)
        next_index, last_term, known_synced = self.base_index + 1, self.base_term, HEADER_BYTES
        keep_from, unpack_head = size - memory_bytes, RECORD_HEAD.unpack_from
        add_entry, add_offset = self.entries.append, self.offsets.append
        add_size, add_term = self.sizes.append, self.terms.append
        stop_index, stop_term = stop_at or (0, 0)
        while offset < size:
            end = position + RECORD_HEAD_BYTES
            if end <= len(buffer):
                marker, check, synced_offset, length, checksum, term, index, kind = unpack_head(
                    buffer, position)
                if (marker != MARKER or synced_offset > offset
                        or crc32(view[position + CHECKED_FROM:end], offset & LOW_32) != check):
                    self.bad = "no valid record starts here"
                    break
                end = position + PREFIX_BYTES + ENTRY_LEAD_BYTES + length
            if end > len(buffer):
                if end - position > min(size - offset, RECORD_BYTES_MAX):
                    self.bad = f"the record is truncated after {size - offset} bytes"
                    break
                buffer = refill(self._read, offset, end - position, size)
                view, position = memoryview(buffer), 0
                self._tell(report, offset)
                continue
            entry_at = position + PREFIX_BYTES
            if (crc32(view[entry_at + ENTRY_LEAD_BYTES:end]) != checksum or kind not in KINDS
                    or not index or not term or length < ENTRY_CHECKED_BYTES):
                self.bad = why_no_entry(buffer, entry_at)
                break
            if index != next_index:
                last_term = self._annul(index, term, buffer[entry_at:end], offset)
            if term != last_term:
                self._begin_run(index, term, last_term, offset)
                last_term = term
            if kind == EntryKind.MEMBERSHIP:
                self.memberships.append((index, buffer[entry_at + ENTRY_HEADER_BYTES:end]))
            if offset >= keep_from:
                add_entry(Entry(index, term, kind, buffer[entry_at:end]))
            add_offset(offset)
            add_size(end - position)
            add_term(term)
            next_index = index + 1
            if synced_offset > known_synced:
                known_synced = synced_offset
            offset += end - position
            position = end
            if index == stop_index and term == stop_term:
                break
        self.end, self.known_synced = offset, known_synced

    def replayed(self) -> Replayed:
        """What the core is given."""
        return Replayed(self.base_index, self.base_term, self.term_runs, self.memberships,
                        self.entries)

    def _tell(self, report: Report, offset: int) -> None:
        if time.monotonic() >= self._next_report:
            report(f"{self._path}: read {offset >> 20} of {self._size >> 20} MiB, "
                   f"{len(self.terms)} entries")
            self._next_report = time.monotonic() + PROGRESS_S

    def _begin_run(self, index: int, term: int, last_term: int, offset: int) -> None:
        if term < last_term:
            raise CorruptFileError(self._path, offset, f"entry {index} of term {term} follows an "
                                   f"entry of the later term {last_term}")
        self.term_runs.append((index, term))

    def _annul(self, index: int, term: int, data: bytes, offset: int) -> int:
        """Drop what the record at `offset` replaces; the term before it."""
        place = index - self.base_index - 1
        # The same entry again is right: it annuls what follows it (Job.rewound).
        if not 0 <= place < len(self.terms) or (self.terms[place] == term
                                                and self._data_at(place) != data):
            raise CorruptFileError(self._path, offset, f"entry {index} of term {term} cannot "
                                   f"follow entry {self.base_index + len(self.terms)}")
        for column in (self.offsets, self.sizes, self.terms):
            del column[place:]
        for runs in (self.term_runs, self.memberships):
            while runs and runs[-1][0] >= index:
                runs.pop()
        if self.entries:
            del self.entries[max(0, index - self.entries[0].index):]
        return self.terms[-1] if self.terms else self.base_term

    def _data_at(self, place: int) -> bytes:
        """The bytes of an entry that was read before."""
        return self._read(self.offsets[place] + PREFIX_BYTES, self.sizes[place] - PREFIX_BYTES)
