"""The snapshot file: written once, verified, read in pieces.

Layout (big-endian; files.md, Snapshot header):

    header    "RNSNAP", u16 format, 16 bytes cluster id, u64 index, u64 term, u64 membership_index,
              u32 digest, u32 bytes of the membership, the membership (raft/membership.py), CRC-32
    block     u32 bytes of data, u32 check, the data: a piece of the state (machine/snapshot/)
    end       u32 0, u64 size of the file, u32 checksum

`check` is the CRC-32 of the data, begun with the low 32 bits of the block's own offset XOR the
header's CRC-32: a block is none at another place or in another snapshot. `checksum` is the CRC-32
of the whole file before it; with index, term and size it names this file among all others.

A snapshot that refers to page files ends with the blocks of its page table (pagetable.py) and a
footer. Followers and backups get its complete form instead: the same blocks of the state, and then
one block for each page. That form is an ordinary snapshot file, which `read` assembles on the fly.

Rules: bytes here only; what is in the pieces is the machine's affair, which file is the snapshot
is store.py's. Whoever builds something from `pieces` must not use it before their end.
"""

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable, Iterator
from itertools import accumulate, groupby, takewhile
from operator import attrgetter
from typing import NamedTuple
from zlib import crc32

from raftnet.errors import (CorruptFileError, DamagedError, DiskFullError, MalformedError,
                            StorageError)
from raftnet.raft.membership import Membership, decode_membership, encode_membership
from raftnet.raft.types import SnapshotMeta
from raftnet.storage import pagetable
from raftnet.storage.metafile import FORMAT, check_format, refuse_older
from raftnet.storage.pagetable import Place

SNAPSHOT_NAME = "snapshot"
RECEIVED_NAME = "snapshot.received"
MADE_PREFIX = "snapshot.made-"      # and a number: written by a child process
MAGIC = b"RNSNAP"
HEAD = struct.Struct(">6sH16sQQQII")
HEAD_BYTES = HEAD.size              # 56; the membership and its CRC-32 follow
BLOCK_HEAD = struct.Struct(">II")
END = struct.Struct(">IQI")
END_BYTES = END.size                # 16
BLOCK_BYTES_MAX = 16 * 1024 * 1024  # of one piece: above the largest frame
MEMBERSHIP_BYTES_MAX = 6 * 1024 * 1024
READ_BYTES = 1024 * 1024            # of one read
WRITE_BYTES = 1024 * 1024           # gathered for one write
SYNC_BYTES = 8 * 1024 * 1024        # written between two syncs: a huge one would hold up the log's
_CRC = struct.Struct(">I")
_LOW_32 = 0xFFFFFFFF
FOOTER = struct.Struct(">QI8s")     # offset of the page table, checksum of the complete form, magic
FOOTER_MAGIC = b"RN-PAGES"
_PAGE_END = b"\0"                   # follows each page, so that no message can imitate the footer
_LARGE_BYTES = 32 * 1024
_TABLE_BYTES = 3_000 * pagetable.ROW.size       # of one block
_COPY_ADVICE = ": use a copy of the whole data directory, or a file made by the backup command"


class SnapshotHeader(NamedTuple):
    """What the header says."""

    cluster_id: bytes
    index: int
    term: int
    membership_index: int
    membership: Membership
    digest: int
    checksum: int           # of the header itself: blocks are begun with it
    end: int                # where the first block begins


def encode_header(cluster_id: bytes, index: int, term: int, membership_index: int,
                  membership: Membership, digest: int) -> bytes:
    """The bytes before the first block."""
    assert 1 <= membership_index <= index and term >= 1 and len(cluster_id) == 16
    packed = encode_membership(membership)
    assert len(packed) <= MEMBERSHIP_BYTES_MAX
    data = HEAD.pack(MAGIC, FORMAT, cluster_id, index, term, membership_index, digest,
                     len(packed)) + packed
    return data + _CRC.pack(crc32(data))


def decode_header(data: bytes, path: str) -> SnapshotHeader:
    """The header that begins `data`, which may be longer. Raises CorruptFileError, and StorageError
    for another format."""
    refuse_older(data, MAGIC, path)
    if len(data) < HEAD_BYTES:
        raise CorruptFileError(path, len(data), "the file is too short for its header")
    (magic, file_format, cluster_id, index, term, membership_index, digest,
     membership_bytes) = HEAD.unpack_from(data)
    end = HEAD_BYTES + membership_bytes + _CRC.size
    if magic != MAGIC or membership_bytes > MEMBERSHIP_BYTES_MAX or len(data) < end:
        raise CorruptFileError(path, 0, "the file does not start with a snapshot header")
    (checksum,) = _CRC.unpack_from(data, end - _CRC.size)
    if crc32(memoryview(data)[:end - _CRC.size]) != checksum:
        raise CorruptFileError(path, 0, "the header's checksum does not match")
    check_format(file_format, path)
    try:
        membership = decode_membership(data[HEAD_BYTES:end - _CRC.size])
    except MalformedError as error:
        raise CorruptFileError(path, HEAD_BYTES, str(error)) from error
    return SnapshotHeader(cluster_id, index, term, membership_index, membership, digest, checksum,
                          end)


def encode_block(piece: bytes, offset: int, header_checksum: int) -> bytes:
    """A block that begins at `offset` of the file."""
    assert 0 < len(piece) <= BLOCK_BYTES_MAX
    check = crc32(piece, header_checksum ^ offset & _LOW_32)
    return BLOCK_HEAD.pack(len(piece), check) + piece


def encode_end(offset: int, checksum: int) -> bytes:
    """The end mark that begins at `offset`; `checksum` is that of all before it."""
    lead = END.pack(0, offset + END_BYTES, 0)[:-4]
    return lead + _CRC.pack(crc32(lead, checksum))


def page_prefix(name: str) -> str:
    """Return what precedes the names of a snapshot's page files, such as "damaged-1."."""
    return name.removesuffix(SNAPSHOT_NAME) if name.endswith("." + SNAPSHOT_NAME) else ""


def _page_head(place: Place, offset: int, header_checksum: int) -> bytes:
    """Return the head of a page's block at `offset` of the complete form."""
    return BLOCK_HEAD.pack(place.size + len(_PAGE_END),
                           _piece_checksum(place, header_checksum ^ offset & _LOW_32))


def _piece_checksum(place: Place, seed: int) -> int:
    return crc32(_PAGE_END, pagetable.extend_checksum(seed, place.size, place.checksum))


def _block_bytes(place: Place) -> int:
    return BLOCK_HEAD.size + place.size + len(_PAGE_END)


def _table_pieces(places: list[Place], start: int, checksum: int,
                  header_checksum: int) -> Iterator[bytes]:
    """Yield the page table that begins at `start`, after bytes with this checksum, and the footer.
    """
    table = b"".join(pagetable.ROW.pack(*place) for place in places)
    for first in range(0, len(table), _TABLE_BYTES):
        yield table[first:first + _TABLE_BYTES]
    offset = start
    for place in places:
        head = _page_head(place, offset, header_checksum)
        checksum = _piece_checksum(place, crc32(head, checksum))
        offset += _block_bytes(place)
    yield FOOTER.pack(start, END.unpack(encode_end(offset, checksum))[2], FOOTER_MAGIC)


def write_snapshot(disk, name: str, index: int, term: int, membership_index: int,
                   membership: Membership, digest: int, cluster_id: bytes,
                   pieces: Iterable[bytes], pages: Iterable[Place] = ()) -> SnapshotMeta:
    """Write the file from the pieces of the state; synced, but neither its name nor renamed.
    `pages` is read after the pieces. The result describes the file, not its complete form.

    Holds a few MiB at most. Raises DiskFullError (nothing of the file stays) and StorageError.
    """
    header = encode_header(cluster_id, index, term, membership_index, membership, digest)
    header_checksum = crc32(header[:-_CRC.size])
    handle = disk.open(name)
    try:
        disk.truncate(handle, 0)
        out = _Output(disk, handle, header)
        for piece in pieces:
            out.add(encode_block(piece, out.offset, header_checksum))
        if places := list(pages):
            for piece in _table_pieces(places, out.offset, out.checksum, header_checksum):
                out.add(encode_block(piece, out.offset, header_checksum))
        end = encode_end(out.offset, out.checksum)
        out.add(end)
        out.flush()
        disk.sync(handle)
    except DiskFullError:
        disk.remove(name)       # what there is of it takes up the room that others need
        raise
    finally:
        disk.close(handle)
    return SnapshotMeta(index, term, membership_index, membership, digest, out.offset,
                        _CRC.unpack_from(end, END_BYTES - _CRC.size)[0])


class _Output:
    """Bytes on their way to a file, in few writes."""

    def __init__(self, disk, handle: int, first: bytes):
        self._disk = disk
        self._handle = handle
        self._parts = [first]
        self._written = 0           # bytes in the file
        self._synced = 0            # of them, those synced
        self.offset = len(first)    # where the next part comes
        self.checksum = crc32(first)    # of all parts

    def add(self, part: bytes) -> None:
        self._parts.append(part)
        self.checksum = crc32(part, self.checksum)
        self.offset += len(part)
        if self.offset - self._written >= WRITE_BYTES:
            self.flush()

    def flush(self) -> None:
        """Write what was gathered."""
        self._disk.write_at(self._handle, self._written, b"".join(self._parts))
        self._parts.clear()
        self._written = self.offset
        if self._written - self._synced >= SYNC_BYTES:
            self._disk.sync(self._handle)
            self._synced = self._written


class SnapshotFile:
    """The read side: one open handle, which stays readable after its name went to another file.

    `meta` and `read` describe the complete form, and `file_bytes` the file itself.

    Any thread may read. Whoever holds one that was replaced closes it.
    """

    def __init__(self, disk, name: str, handle: int, header: SnapshotHeader, size: int,
                 checksum: int):
        self._disk = disk
        self._handle = handle
        self._header = header
        self.name = name            # for messages; set anew when the file is renamed
        self.cluster_id = header.cluster_id
        self.meta = SnapshotMeta(header.index, header.term, header.membership_index,
                                 header.membership, header.digest, size, checksum)
        self.file_bytes, self._file_checksum = size, checksum
        self.pages: list[Place] = []
        self._starts = [size]       # in the complete form: of each page, and of the end mark
        self.closed = False
        self.damage = ""            # the first error that the running node found in the file
        self._sent_bytes = 0        # that `read_checked` has returned in order, from offset 0 on
        self._sent_checksum = 0
        self._verified_checksum: int | None = None      # of all before the end mark

    @classmethod
    def open(cls, disk, name: str) -> "SnapshotFile":
        """Header and end mark are checked, the rest is `verify`'s.

        Raises CorruptFileError; DamagedError where there is no such file.
        """
        path = disk.path(name)
        if not disk.exists(name):
            raise DamagedError(f"{path}: the file is missing")
        handle = disk.open(name, make=False)
        try:
            size = disk.size(handle)
            header = read_header(lambda offset, count: disk.read_at(handle, offset, count), path)
            lead, end_size, checksum = END.unpack(
                disk.read_at(handle, max(0, size - END_BYTES), END_BYTES).ljust(END_BYTES, b"\xff"))
            if lead != 0 or end_size != size or size < header.end + END_BYTES:
                raise CorruptFileError(path, max(0, size - END_BYTES),
                                       "the end marker is missing: the file was truncated to "
                                       f"{size} bytes or never completed")
            file = cls(disk, name, handle, header, size, checksum)
            file._load_table()
        except BaseException:
            disk.close(handle)
            raise
        return file

    def _load_table(self) -> None:
        footer = self._read(self.file_bytes - END_BYTES - FOOTER.size, FOOTER.size)
        if not footer.endswith(FOOTER_MAGIC):
            return
        start, checksum, _ = FOOTER.unpack(footer)
        start = min(start, self.file_bytes - END_BYTES)     # not verified yet
        pieces = [piece for _, _, piece in self._blocks(start)]
        table = b"".join(pieces[:-1])
        if pieces[-1:] != [footer] or len(table) % pagetable.ROW.size:
            raise self._damaged(start, "the page table is invalid")
        self.pages = list(map(Place._make, pagetable.ROW.iter_unpack(table)))
        self._starts = list(accumulate(map(_block_bytes, self.pages), initial=start))
        self.meta = self.meta._replace(size=self._starts[-1] + END_BYTES, checksum=checksum)

    @property
    def path(self) -> str:
        """For messages."""
        return self._disk.path(self.name)

    @property
    def handle(self) -> int:
        """Of the open file."""
        return self._handle

    def is_unchanged(self) -> bool:
        """Whether the end mark is still there: nobody cut the file, or put another one's bytes into
        it."""
        size = self.file_bytes
        return self._read(size - END_BYTES, END_BYTES + 1) == END.pack(0, size, self._file_checksum)

    def pieces(self, trusts_verify: bool = False) -> Iterator[bytes]:
        """The pieces of the state, each verified; at their end the whole file is. With
        `trusts_verify`, the checksum of the whole file is not computed again after a `verify`.

        Raises CorruptFileError with path and offset.
        """
        return (piece for _, _, piece in self.blocks(trusts_verify))

    def blocks(self, trusts_verify: bool = False) -> Iterator[tuple[int, bytes, bytes]]:
        """Like `pieces`, but yield the offset and the head of each piece's block too."""
        end = self._header.end
        known = self._verified_checksum if trusts_verify else None
        checksum = crc32(self._read(0, end))
        for offset, head, piece in self._blocks(end):
            if known is None:
                checksum = self._add_block(checksum, offset, head, piece)
            end = offset + len(head) + len(piece)
            if offset < self._starts[0]:
                yield offset, head, piece
        self._check_end(end, checksum if known is None else known)
        if known is None:
            self._verified_checksum = checksum

    def _add_block(self, checksum: int, offset: int, head: bytes, piece: bytes) -> int:
        """Extend the file's checksum by a verified block. A large piece is not scanned again."""
        checksum = crc32(head, checksum)
        if len(piece) < _LARGE_BYTES:
            return crc32(piece, checksum)
        seed = self._header.checksum ^ offset & _LOW_32
        return pagetable.extend_checksum(checksum ^ seed, *BLOCK_HEAD.unpack(head))

    def page_place(self, offset: int, head: bytes, piece: bytes) -> Place:
        """Return where the page in this verified block of a complete form is, with file number 0.
        Raises MalformedError."""
        if not piece.endswith(_PAGE_END):
            raise MalformedError("invalid snapshot: a page does not end with a zero byte")
        own = pagetable.extend_checksum(self._header.checksum ^ offset & _LOW_32,
                                        *BLOCK_HEAD.unpack(head))
        return Place(0, offset + len(head), len(piece) - 1, pagetable.without_last_zero(own))

    def page_pieces(self, lost: Container[Place] = ()) -> Iterator[bytes]:
        """Yield the remaining pieces of the complete form, each verified, and b"" for a page that
        is `lost`. Raises DamagedError."""
        for is_lost, run in groupby(self.pages, lost.__contains__):
            if is_lost:
                yield from (b"" for _ in run)
                continue
            for place, data in self._read_pages(list(run), _COPY_ADVICE):
                yield pagetable.verified(data, place, self._page_path(place)) + _PAGE_END

    def damaged_pages(self) -> dict[Place, str]:
        """Read all pages, and return the error of each one that is damaged or missing. Raises
        StorageError if a page file exists but cannot be opened."""
        damaged = {}
        for number, run in groupby(sorted(self.pages), attrgetter("file")):
            try:
                handle = pagetable.open_file(self._disk, number, page_prefix(self.name))
            except DamagedError as error:
                damaged |= dict.fromkeys(run, str(error))
                continue
            for place in run:
                try:
                    pagetable.verified(self._disk.read_at(handle, place.offset, place.size), place,
                                       self._page_path(place))
                except StorageError as error:
                    damaged[place] = str(error)
            self._disk.close(handle)
        return damaged

    def pages_from(self, offset: int, count: int) -> list[Place]:
        """Return the pages that start within these bytes of the complete form."""
        return self.pages[bisect_left(self._starts, offset):
                          bisect_left(self._starts, offset + count)]

    def _page_path(self, place: Place) -> str:
        return self._disk.path(page_prefix(self.name) + pagetable.file_name(place.file))

    def _read_pages(self, places: list[Place], advice: str = "") -> Iterator[tuple[Place, bytes]]:
        for number, run in groupby(places, attrgetter("file")):
            handle = pagetable.open_file(self._disk, number, page_prefix(self.name), advice)
            try:
                for place in run:
                    yield place, self._disk.read_at(handle, place.offset, place.size)
            finally:
                self._disk.close(handle)

    def _blocks(self, offset: int) -> Iterator[tuple[int, bytes, bytes]]:
        """Yield the offset, the head and the verified piece of each block from `offset` on."""
        header, size = self._header, self.file_bytes
        buffer, start = b"", offset         # the bytes from `start` of the file on
        while True:
            position = offset - start
            wanted = BLOCK_HEAD.size
            if len(buffer) - position >= wanted:
                length, check = BLOCK_HEAD.unpack_from(buffer, position)
                if not length:
                    break
                wanted += length
                if length > BLOCK_BYTES_MAX or offset + wanted > size - END_BYTES:
                    raise self._damaged(offset, f"invalid block length: {length} bytes")
            if len(buffer) - position < wanted:
                buffer, start = self._more(offset, wanted), offset
                continue
            block_end = position + wanted
            piece = buffer[position + BLOCK_HEAD.size:block_end]
            if crc32(piece, header.checksum ^ offset & _LOW_32) != check:
                raise self._damaged(offset, "the block's checksum does not match")
            yield offset, buffer[position:position + BLOCK_HEAD.size], piece
            offset += wanted

    def _more(self, offset: int, wanted: int) -> bytes:
        """Return at least `wanted` bytes from `offset` on."""
        data = self._read(offset, min(max(READ_BYTES, wanted), self.file_bytes - offset))
        if len(data) < wanted:
            raise self._damaged(offset, "the file ends in the middle of a block")
        return data

    def _check_end(self, offset: int, checksum: int) -> None:
        if (offset != self.file_bytes - END_BYTES
                or self._read(offset, END_BYTES + 1) != encode_end(offset, checksum)):
            raise self._damaged(offset, "the end marker does not match the file's contents")

    def verify(self) -> None:
        """Read all of it. Raises CorruptFileError with path and offset."""
        for _ in self.pieces():
            pass

    def verify_checksum(self) -> None:
        """Like `verify`, but faster, for a caller that reads the pieces afterwards. It checks the
        blocks only to locate the damage, if the checksum of the whole file does not match."""
        end, checksum = self.file_bytes - END_BYTES, 0
        for offset in range(0, end, READ_BYTES):
            checksum = crc32(self._read(offset, min(READ_BYTES, end - offset)), checksum)
        if self._read(end, END_BYTES + 1) == encode_end(end, checksum):
            self._verified_checksum = checksum
        else:
            self.verify()

    def read(self, offset: int, count: int) -> bytes:
        """Return bytes of the complete form, for a transfer; fewer only where it ends. The receiver
        verifies them."""
        starts, end = self._starts, offset + count

        def wanted(start: int, size: int) -> slice:
            return slice(min(max(0, offset - start), size), min(max(0, end - start), size))

        parts = [self._read(offset, min(end, starts[0]) - offset)] if offset < starts[0] else []
        if not self.pages:
            return b"".join(parts)
        numbers = range(max(0, bisect_right(starts, offset) - 1),
                        min(bisect_right(starts, end - 1), len(self.pages)))
        cuts = [(self.pages[n], wanted(starts[n] + BLOCK_HEAD.size, self.pages[n].size))
                for n in numbers]
        found = self._read_pages([page._replace(offset=page.offset + cut.start,
                                                size=cut.stop - cut.start) for page, cut in cuts])
        for (part, data), n in zip(found, numbers):
            head = _page_head(self.pages[n], starts[n], self._header.checksum)
            parts += (head[wanted(starts[n], len(head))], data.ljust(part.size, b"\0"),
                      _PAGE_END[wanted(starts[n + 1] - 1, 1)])
        mark = END.pack(0, self.meta.size, self.meta.checksum)
        return b"".join((*parts, mark[wanted(starts[-1], END_BYTES)]))

    def read_checked(self, offset: int, count: int) -> bytes:
        """Like `read`, but a transfer that reads a damaged file in order gets CorruptFileError
        instead of the last part."""
        data = self.read(offset, count)
        if len(data) < min(count, self.meta.size - offset):
            raise self._damaged(offset, "the file was truncated")
        if offset == 0:
            self._sent_bytes = self._sent_checksum = 0
        if offset == self._sent_bytes:
            self._sent_bytes += len(data)
            self._sent_checksum = crc32(data, self._sent_checksum)
            expected = crc32(_CRC.pack(self.meta.checksum), self.meta.checksum)
            if self._sent_bytes == self.meta.size and self._sent_checksum != expected:
                raise self._damaged(0, "the checksum of the whole file does not match")
        return data

    def _read(self, offset: int, count: int) -> bytes:
        return self._disk.read_at(self._handle, offset, count)

    def sync(self) -> None:
        """Make the bytes durable: of a file that was received."""
        self._disk.sync(self._handle)

    def close(self) -> None:
        """Close; a second time does nothing."""
        if not self.closed:
            self.closed = True
            self._disk.close(self._handle)

    def _damaged(self, offset: int, text: str) -> CorruptFileError:
        return CorruptFileError(self._disk.path(self.name), offset, text)


def write_referring(disk, name: str, places: list[Place]) -> None:
    """Write a snapshot that refers to these pages of a complete form, which has become their page
    file. The snapshot and the page file are synced. Raises DiskFullError and StorageError."""
    complete = SnapshotFile.open(disk, pagetable.file_name(places[0].file))
    try:
        complete.sync()
        meta, end = complete.meta, places[0].offset - BLOCK_HEAD.size
        write_snapshot(disk, name, meta.index, meta.term, meta.membership_index, meta.membership,
                       meta.digest, complete.cluster_id,
                       (piece for _, _, piece in takewhile(lambda block: block[0] < end,
                                                           complete.blocks())), places)
        disk.punch_hole(complete.handle, 0, places[0].offset)
    finally:
        complete.close()


def read_header(read, path: str) -> SnapshotHeader:
    """The header of a file that is read by `read(offset, count)`. Raises as decode_header."""
    data = read(0, HEAD_BYTES)
    if len(data) == HEAD_BYTES:
        data += read(HEAD_BYTES, min(HEAD.unpack(data)[-1], MEMBERSHIP_BYTES_MAX) + _CRC.size)
    return decode_header(data, path)
