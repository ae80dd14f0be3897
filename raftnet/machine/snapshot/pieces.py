"""The machine's state in pieces: what a snapshot holds (files.md, State in a snapshot).

Rules: complete, so that a loaded machine answers and digests every later entry exactly as the
original; and canonical, so that equal machines give equal pieces, whether they came by applying or
by loading, unless they page different ones of several equal bodies (bodies.py). The loader trusts
nobody. The first piece is the head: versions, index, digest, time and counters; then come the
sections in ascending order, and last the end, which counts their items. A piece holds items of one
section. A state that refers to pages is not canonical, and is followed by its pages (pagetable.py).
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from raftnet.errors import MalformedError
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.bodies import BodyReader, BodyWriter
from raftnet.machine.snapshot.keysections import KeyLoader
from raftnet.machine.snapshot.pagetable import PAGES_SINCE, PageTable
from raftnet.machine.snapshot.sectionitems import PIECE_BYTES, PIECE_HEAD_BYTES
from raftnet.machine.snapshot.sections import Loader, SectionNumber, sections_of
from raftnet.wire.operations import STATE_VERSION

LAYOUT_VERSION = 1              # of head, pieces and items; raised when one of them changes
PIECE_ITEMS_MAX = 250           # so that a piece of many small items is loaded as quickly
_HEAD_SECTION, _END_SECTION = int(SectionNumber.HEAD), int(SectionNumber.END)

_PIECE = struct.Struct(">BI")               # section, items
_HEAD = struct.Struct(">HQIQHQQ")           # see _head
_TOTAL = struct.Struct(">BQ")               # section, items in all of its pieces
_U16 = struct.Struct(">H")
assert _PIECE.size == PIECE_HEAD_BYTES


def encode_state(machine: MachineState, is_parcel: bool = False,
                 extents: list[Any] | None = None) -> Iterator[bytes]:
    """All of the state, piece by piece; the machine must not change meanwhile. A parcel has the
    same bytes on every node, whatever each has paged. With `extents`, the state refers to written
    pages if its version allows that, and their extents are appended in order."""
    assert not machine.executor.ended, "an entry is applied in whole"
    yield _PIECE.pack(_HEAD_SECTION, 1) + _head(machine)
    totals = {}
    if is_parcel or machine.state_version < PAGES_SINCE or not machine.executor.pager.has_pages:
        extents = None
    bodies = BodyWriter(machine.state_version, is_parcel, extents)
    for section in sections_of(machine):
        totals[section.number] = 0
        for items in _packed(section.encode(machine, bodies), bodies):
            totals[section.number] += len(items)
            yield b"".join((_PIECE.pack(section.number, len(items)), *items))
    yield _end(totals)


class PieceLoader:
    """Fills a new machine from the pieces of encode_state; of no use once it has raised."""

    def __init__(self, machine: MachineState, may_refer: bool = False):
        self._machine = machine
        self._may_refer = may_refer
        self._pages = PageTable(machine.executor.pager)
        self._number = 0            # section of the last piece; 0: none yet
        self._loaders: dict[int, Loader] = {}
        self._totals: dict[int, int] = {}       # items so far, by section

    @property
    def awaits_pages(self) -> bool:
        """Whether the state is complete, and the next piece is a page."""
        return self._number == _END_SECTION and self._pages.missing > 0

    def feed(self, piece: bytes) -> None:
        """The next piece, whole. A millisecond or so, beside the copy of a large message.

        Raises MalformedError, also for a layout or a state of a version that is not known here.
        """
        if self.awaits_pages:
            self._pages.feed(piece)
            self._count_input(piece)
            return
        if len(piece) < _PIECE.size:
            raise MalformedError("invalid snapshot: a piece has no header")
        number, count = _PIECE.unpack_from(piece)
        if not self._number:
            self._begin(number, count, piece)
        elif number <= _HEAD_SECTION or self._number == _END_SECTION:
            raise MalformedError("invalid snapshot: a piece comes before the header or after the "
                                 "end")
        elif number == _END_SECTION:
            for loader in self._loaders.values():
                loader.end()
            if piece != _end(self._totals):
                raise MalformedError("invalid snapshot: the totals at the end do not match the "
                                     "pieces")
            self._pages.link()
        else:
            self._load(number, count, piece)
        self._number = number

    def adopt(self, extents: Sequence[Any]) -> None:
        """Take the extents of all pages, after the last piece of the state and instead of their
        bytes. Raises MalformedError."""
        if self._number != _END_SECTION:
            raise MalformedError("invalid snapshot: the end section is missing")
        self._pages.adopt(extents)

    def finish(self) -> MachineState:
        """The machine; raises MalformedError where pieces are missing."""
        self.adopt(())
        return self._machine

    def _begin(self, number: int, count: int, piece: bytes) -> None:
        if number != _HEAD_SECTION or count != 1 or len(piece) < _PIECE.size + _U16.size:
            raise MalformedError("invalid snapshot: the header section is missing")
        (version,) = _U16.unpack_from(piece, _PIECE.size)
        if version != LAYOUT_VERSION:
            raise MalformedError(
                f"the snapshot has layout {version}, but this raftnet reads layout "
                f"{LAYOUT_VERSION}: use {'a newer' if version > LAYOUT_VERSION else 'an older'} "
                "version of raftnet")
        if len(piece) != _PIECE.size + _HEAD.size:
            raise MalformedError("invalid snapshot: the header has the wrong size")
        machine = self._machine
        (_, machine.applied_index, machine.digest, machine.time_ms, machine.state_version,
         machine.executor.next_message_id, machine.executor.waits.next_number
         ) = _HEAD.unpack_from(piece, _PIECE.size)
        if not 1 <= machine.state_version <= STATE_VERSION:
            raise MalformedError(
                f"the snapshot has state version {machine.state_version}, but this "
                f"raftnet only supports up to version {STATE_VERSION}: upgrade raftnet")
        refers = self._may_refer and machine.state_version >= PAGES_SINCE
        bodies = BodyReader(machine.state_version, machine.executor.pager,
                            self._pages if refers else None)
        for section in sections_of(machine):
            self._loaders[section.number] = section.make_loader(machine, bodies)
            self._totals[section.number] = 0

    def _load(self, number: int, count: int, piece: bytes) -> None:
        if number < self._number or number not in self._loaders:
            raise MalformedError(f"invalid snapshot: unexpected section {number} after section "
                                 f"{self._number}")
        if not 1 <= count <= PIECE_ITEMS_MAX:
            raise MalformedError(f"invalid snapshot: a piece has an invalid item count ({count})")
        self._count_input(piece)
        loader, offset = self._loaders[number], _PIECE.size
        if isinstance(loader, KeyLoader):
            offset = loader.items(piece, offset, count)
        else:
            for place in range(count):
                offset = loader.item(piece, offset, place == 0)
        if offset != len(piece):
            raise MalformedError(f"invalid snapshot: {len(piece) - offset} unexpected bytes after "
                                 "the items of a piece")
        self._totals[number] += count

    def _count_input(self, piece: bytes) -> None:
        executor = self._machine.executor
        executor.pager.unchecked_bytes_left -= len(piece)
        if executor.pager.unchecked_bytes_left < 0:
            executor.pager.check(executor.queues.by_name.values())


# --- pieces


def _head(machine: MachineState) -> bytes:
    return _HEAD.pack(
        LAYOUT_VERSION, machine.applied_index, machine.digest, machine.time_ms,
        machine.state_version, machine.executor.next_message_id,
        machine.executor.waits.next_number)


def _end(totals: dict[int, int]) -> bytes:
    return _PIECE.pack(_END_SECTION, len(totals)) + b"".join(
        _TOTAL.pack(number, items) for number, items in totals.items())


def _packed(items: Iterable[bytes], bodies: BodyWriter) -> Iterator[list[bytes]]:
    """The items of each piece."""
    piece: list[bytes] = []
    size = _PIECE.size
    for item in items:
        weight, bodies.weight = len(item) + bodies.weight, 0
        if piece and (size + weight > PIECE_BYTES or len(piece) == PIECE_ITEMS_MAX):
            yield piece
            piece, size = [], _PIECE.size
        piece.append(item)
        size += weight
    if piece:
        yield piece
