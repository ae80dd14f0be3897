"""LogScan: reads all valid records of a log file, also those that follow damage.

A *record* is one log entry on disk. Its *head* has a marker and a checksum, so it can be found by a
search. The head also says up to which offset the file had been synced when the record was written.
A *gap* is a stretch of bytes that is no valid record.
"""

from collections.abc import Iterator
from typing import NamedTuple

from raftnet.errors import CorruptFileError
from raftnet.raft.entry import Entry
from raftnet.storage.disk import Disk, ReadError
from raftnet.storage.records import (
    HEADER_BYTES,
    LogHeader,
    decode_header,
    record_heads,
    scan_records,
)

_SECTOR_BYTES = 4096
_FILLER = b"\xff"  # stands for unreadable bytes; zeros would look like the end of the log


class Record(NamedTuple):
    """A valid record."""

    offset: int
    entry: Entry


class Gap(NamedTuple):
    """Bytes that are no valid record: damage, or the remainder of an interrupted write."""

    offset: int
    error: str


class LogScan:
    """One pass over an open file, which is not changed."""

    def __init__(self, disk: Disk, handle: int, path: str) -> None:
        self._disk = disk
        self._handle = handle
        self._path = path
        self._size = disk.size(handle)
        self._read_errors: dict[int, str] = {}  # by the offset of the sector

    def header(self) -> LogHeader | None:
        """Return the header, or None if it is damaged. Raises StorageError for another format."""
        try:
            return decode_header(self._read(0, HEADER_BYTES), self._path)
        except CorruptFileError:
            return None

    def __iter__(self) -> Iterator[Record | Gap]:
        """Yield the records and gaps in order. After a gap, continue at the next record."""
        start: int | None = HEADER_BYTES
        while start is not None:
            records = scan_records(self._read, self._size, start)
            start = None
            for offset, reason, entry in records:
                if entry is not None:
                    yield Record(offset, entry)
                else:  # `scan_records` stops here, and `reason` says why
                    yield Gap(offset, str(CorruptFileError(self._path, offset, str(reason))))
                    start = self._next_record(offset)

    def _next_record(self, offset: int) -> int | None:
        """Return the offset of the first record head after `offset`, or None."""
        for start, _ in record_heads(self._read, self._size, offset + 1):
            return start
        return None

    def damage_at(self, gap: Gap) -> str:
        """Return an error text if the gap is damage, or "" if it may be only an interrupted write.
        The scan must have passed the gap already."""
        # An unreadable sector at or after the gap is always damage.
        for sector, error in self._read_errors.items():
            if sector + _SECTOR_BYTES > gap.offset:
                return error
        # If a later record says that the gap had been synced, the gap is not an interrupted write.
        for _, synced_offset in record_heads(self._read, self._size, gap.offset + 1):
            if synced_offset > gap.offset:
                return gap.error
        return ""

    def _read(self, offset: int, count: int) -> bytes:
        """Read from the file, with filler in the place of each unreadable sector."""
        try:
            return self._disk.read_at(self._handle, offset, count)
        except ReadError:
            skipped = offset % _SECTOR_BYTES  # the bytes of the first sector before `offset`
            sectors = range(offset - skipped, offset + count, _SECTOR_BYTES)
            return b"".join(map(self._read_sector, sectors))[skipped : skipped + count]

    def _read_sector(self, offset: int) -> bytes:
        """Read one sector, or return filler and record the error if it is unreadable."""
        if offset not in self._read_errors:  # a failing disk takes long for each try
            try:
                return self._disk.read_at(self._handle, offset, _SECTOR_BYTES)
            except ReadError as error:
                self._read_errors[offset] = str(error)
        return _FILLER * _SECTOR_BYTES
