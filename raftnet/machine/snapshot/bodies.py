"""Message bodies in a snapshot, where equal ones are stored once (files.md, Shared bodies).

The copies that a topic makes share one body, and must do so again after a restart. Large bodies are
numbered in the order in which they are first written. A later equal body is written as that number,
in the field of its length. Bodies in memory are compared by their bytes. Paged bodies are compared
by their place in a page, because remembering their bytes would bring them all back into memory.

A snapshot may instead refer to the bodies in pages that are written (pagetable.py).
"""

from array import array
from collections.abc import Iterable, Sequence
from itertools import accumulate, compress, pairwise
from typing import Any

from raftnet.errors import MalformedError
from raftnet.machine.paging.page import SHARED_BYTES_MIN, Body, Page, PagedBody
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.pagetable import PageTable, describe

SHARED_SINCE = 4  # the version of the replicated state
REFERENCE = 1 << 31  # a length field from here on is this plus the number of a body
IN_PAGE = 1 << 30  # the length field of a single message with a reference to a page
ROW_WEIGHT = 32  # a packed row counts as this many bytes of a piece, for its load time


class BodyWriter:
    """The large bodies that one snapshot contains so far. With `reads_pages`, all bodies are
    compared by a digest of their bytes, so paged ones need not stay in memory. With `extents`,
    it refers to written pages, and appends their extents."""

    def __init__(
        self, state_version: int, reads_pages: bool = False, extents: list[Any] | None = None
    ) -> None:
        self.refers = extents is not None
        self.weight = 0  # of the packed rows of the last item; its reader resets it
        self._extents = [] if extents is None else extents
        self._firsts: dict[Page, int] = {}  # the reference to each page's first body
        self._reads_pages = reads_pages
        self._shares = state_version >= SHARED_SINCE
        self._next = REFERENCE
        self._in_memory: dict[bytes, int] = {}
        self._paged: dict[Page, array[int]] = {}  # by the number in the page; 0: not written

    def encode(self, body: Body) -> tuple[int, bytes]:
        """Return the length field and the bytes to write for the next body."""
        if self.refers and type(body) is PagedBody and body.page.extent is not None:
            description = b"" if body.page in self._firsts else self._add(body.page)
            return IN_PAGE, (self._firsts[body.page] + body.number).to_bytes(8) + description
        return self._contain(body)

    def encode_rows(
        self, bodies: Iterable[Any], room: int
    ) -> tuple[list[int], list[int], list[bytes]]:
        """Encode bodies until their weight and bytes reach `room`. Returns their references, the
        length fields of those whose reference is 0, and the bytes to write."""
        references, lengths, contained, descriptions = [], [], [], []
        page, first, firsts = None, 0, self._firsts
        for body in bodies:
            if type(body) is PagedBody and body.page is page:
                references.append(first + body.number)
                continue
            if type(body) is PagedBody and body.page.extent is not None:
                page = body.page
                if page not in firsts:
                    descriptions.append(self._add(page))
                    room -= len(descriptions[-1]) + 8 * ROW_WEIGHT
                    self.weight += 8 * ROW_WEIGHT
                first = firsts[page]
                references.append(first + body.number)
            else:
                if type(body) is PagedBody or (length := len(body)) >= SHARED_BYTES_MIN:
                    length, body = self._contain(body)
                references.append(0)
                lengths.append(length)
                contained.append(body)
                room -= len(body)
            if ROW_WEIGHT * len(references) >= room:
                break
        self.weight += ROW_WEIGHT * len(references)
        return references, lengths, contained + descriptions

    def _add(self, page: Page) -> bytes:
        self._extents.append(page.extent)
        self._firsts[page] = len(self._firsts) + 1 << 8
        return describe(page)

    def _contain(self, body: Body) -> tuple[int, bytes]:
        assert not (type(body) is PagedBody and body.page.is_lost), "no placeholder is stored"
        length = len(body)
        if self._shares and length >= SHARED_BYTES_MIN:
            if self._reads_pages:
                body = bytes(body)
                reference = self._in_memory.setdefault(_digest(body), self._next)
            elif isinstance(body, bytes):
                reference = self._in_memory.setdefault(body, self._next)
            else:
                references = self._paged.get(body.page)
                if references is None:
                    references = self._paged[body.page] = array("I", [0]) * len(body.page.ends)
                reference = references[body.number] = references[body.number] or self._next
            if reference != self._next:
                return reference, b""
            self._next += 1
        return length, body.__bytes__()  # faster than bytes()


def _digest(body: bytes) -> bytes:
    import hashlib  # costs the snapshot process 3 MiB, and only parcels need it

    return hashlib.blake2b(body, digest_size=32).digest()


class BodyReader:
    """The large bodies that were loaded from one snapshot so far. It pages them as it goes."""

    def __init__(self, state_version: int, pager: Pager, pages: PageTable | None = None) -> None:
        self._pages = pages  # None: references to pages are invalid
        self._shares = state_version >= SHARED_SINCE
        self._pager = pager
        self._bodies: list[Body] = []
        self.taken_bytes = 0  # of the last `take_all`; len() of a paged body is slow

    def take(
        self, piece: bytes, offset: int, length: int, queue: bytes, place: int = 0
    ) -> tuple[Body, int]:
        """Return the body that has this length field, and the offset after its bytes."""
        if length >= REFERENCE:
            if length - REFERENCE >= len(self._bodies):
                raise MalformedError("invalid snapshot: a message refers to an unknown body")
            return self._bodies[length - REFERENCE], offset
        if length == IN_PAGE and place and offset + 8 <= len(piece):
            (paged,), _, end = self._table().take(
                piece, offset + 8, (int.from_bytes(piece[offset : offset + 8]),), queue, (place,)
            )
            return paged, end
        end = offset + length
        if end > len(piece):
            raise MalformedError("invalid snapshot: a message is truncated")
        data = piece[offset:end]
        body = self._pager.page_out(queue, data) if self._pager.is_paging else data
        if self._shares and length >= SHARED_BYTES_MIN:
            self._bodies.append(body)
        return body, end

    def take_all(
        self, piece: bytes, offset: int, lengths: Sequence[int], queue: bytes
    ) -> tuple[Sequence[Body], int]:
        """Call `take` for consecutive bodies, but faster."""
        shortest, longest = min(lengths, default=0), max(lengths, default=0)
        ends = list(accumulate(lengths, initial=offset))
        if ends[-1] > len(piece):  # some are references, or the piece is truncated
            found = []
            for length in lengths:
                body, offset = self.take(piece, offset, length, queue)
                found.append(body)
            self.taken_bytes = sum(map(len, found))
            return found, offset
        self.taken_bytes = ends[-1] - offset
        bodies: Sequence[Body]
        if self._pager.pages_size(shortest):
            bodies = self._pager.page_out_joined(queue, memoryview(piece)[offset:], lengths)
        else:
            loaded = [piece[start:end] for start, end in pairwise(ends)]
            bodies = self._pager.page_out_all(queue, loaded) if self._pager.is_paging else loaded
        if self._shares and longest >= SHARED_BYTES_MIN:
            self._bodies += (
                bodies
                if shortest >= SHARED_BYTES_MIN
                else [body for body in bodies if len(body) >= SHARED_BYTES_MIN]
            )
        return bodies, ends[-1]

    def take_rows(
        self,
        piece: bytes,
        offset: int,
        references: Sequence[int],
        lengths: Sequence[int],
        queue: bytes,
        places: Sequence[int],
    ) -> tuple[Sequence[Body], int]:
        """Return the bodies of one `encode_rows`, and the offset after them."""
        contained, offset = self.take_all(piece, offset, lengths, queue)
        wanted = references
        if lengths:
            wanted, places = list(filter(None, references)), list(compress(places, references))
        paged, size, offset = self._table().take(piece, offset, wanted, queue, places)
        self.taken_bytes += size
        if not (paged and contained):
            return paged or contained, offset
        these, those = iter(paged), iter(contained)
        return [next(these if reference else those) for reference in references], offset

    def _table(self) -> PageTable:
        if self._pages is None:
            raise MalformedError("invalid snapshot: a parcel or an older state refers to pages")
        self._pager.has_pages = True
        return self._pages
