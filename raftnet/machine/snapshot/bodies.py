"""Message bodies in a snapshot, where equal ones are stored once (files.md, Shared bodies).

A snapshot is a sequence of *pieces*. In a piece, each body has a *length field*, which is usually
its length. A *paged* body is kept in a *page*, a block of bodies that has an *extent* in the page
files once it is written.

The copies that a topic makes share one body, and must do so again after a restart. Large bodies are
numbered in the order in which they are first written. A later equal body is not written again: its
length field is REFERENCE plus that number. Bodies in memory are compared by their bytes. Paged
bodies are compared by their place in a page, because remembering their bytes would bring them all
back into memory.

A snapshot may also omit a body whose page is written, and have a *page reference* instead: 256
times the page's number in the snapshot, plus the body's number in the page. The first reference to
a page is followed by the page's *description*, the offsets of its bodies (pagetable.py).
"""

from array import array
from collections.abc import Iterable, Sequence
from itertools import accumulate, compress, pairwise
from typing import Any

from raftnet.errors import MalformedError
from raftnet.machine.paging.page import SHARED_BYTES_MIN, Body, Page, PagedBody
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.pagetable import PageTable, describe

SHARED_SINCE = 4  # equal bodies are stored once since this state version
REFERENCE = 1 << 31  # a length field of REFERENCE + n refers to the large body number n
IN_PAGE = 1 << 30  # the length field of a single message with a reference to a page
ROW_WEIGHT = 32  # a packed row counts as this many bytes of a piece, for its load time
_PAGE_WEIGHT = 8 * ROW_WEIGHT  # the same for the description of a page
_PAGE_REFERENCE_BYTES = 8


class BodyWriter:
    """Encodes the bodies of one snapshot, and remembers the large ones that it has written.

    With `reads_pages`, all bodies are compared by a digest of their bytes, so paged ones need not
    stay in memory. With `extents`, the snapshot refers to written pages instead of containing their
    bodies, and the extent of each such page is appended to that list.

    A *row* is the entry of one message. The *weight* of a row or page is an amount in bytes that
    stands for the time to load it. It counts towards the size of a piece, so that each piece loads
    quickly.
    """

    def __init__(
        self, state_version: int, reads_pages: bool = False, extents: list[Any] | None = None
    ) -> None:
        self.refers = extents is not None  # page references are allowed
        # `encode_rows` adds the weight of its rows and pages here. pieces.py reads the sum and
        # resets it to 0.
        self.weight = 0
        self._extents = [] if extents is None else extents
        # For each page that the snapshot has referred to, this has the reference to its first body,
        # which is 256 times the page's number.
        self._first_reference_by_page: dict[Page, int] = {}
        self._compares_digests = reads_pages
        self._shares_equal_bodies = state_version >= SHARED_SINCE
        # A *repeat field* is the length field of a repeated body: REFERENCE plus its number.
        self._next_repeat_field = REFERENCE  # the field that the next new large body gets
        self._repeat_field_by_bytes: dict[bytes, int] = {}  # by the body or its digest
        # For paged bodies, by page and number in the page; 0 if the body is not written yet.
        self._repeat_fields_by_page: dict[Page, array[int]] = {}

    def encode(self, body: Body) -> tuple[int, bytes]:
        """Return the length field and the bytes to write for the next body. For a page reference,
        the length field is IN_PAGE."""
        # `refers` is true if the snapshot may have page references, that is, with `extents`.
        if self.refers and type(body) is PagedBody and body.page.extent is not None:
            description = b""
            if body.page not in self._first_reference_by_page:
                description = self._add_page(body.page)  # also adds it to that dict
            reference = self._first_reference_by_page[body.page] + body.number
            return IN_PAGE, reference.to_bytes(_PAGE_REFERENCE_BYTES) + description
        return self._encode_inline(body)

    def encode_rows(
        self, bodies: Iterable[Any], room: int
    ) -> tuple[list[int], list[int], list[bytes]]:
        """Encode the bodies of consecutive messages, until their bytes and weight reach about
        `room`.

        Returns (references, lengths, data). `references` has the page reference of each body, or 0
        if the snapshot contains the body. (Pages are numbered from 1, so no reference is 0.)
        `lengths` has the length fields of the contained bodies. `data` has the contained bodies,
        followed by the descriptions of new pages.
        """
        references, lengths, contained, descriptions = [], [], [], []
        page_references = self._first_reference_by_page
        page = None  # the last page that was referred to
        first_reference = 0  # the reference to that page's first body
        for body in bodies:
            if type(body) is PagedBody and body.page is page:  # the usual case in a backlog
                references.append(first_reference + body.number)
                continue  # `room` is checked again at the next body that is not in this page
            if type(body) is PagedBody and body.page.extent is not None:
                page = body.page
                if page not in page_references:
                    descriptions.append(self._add_page(page))
                    room -= len(descriptions[-1]) + _PAGE_WEIGHT
                    self.weight += _PAGE_WEIGHT
                first_reference = page_references[page]
                references.append(first_reference + body.number)
            else:
                # A paged or large body needs encoding. Any other is written as it is.
                if type(body) is PagedBody:
                    length, body = self._encode_inline(body)
                else:
                    length = len(body)
                    if length >= SHARED_BYTES_MIN:
                        length, body = self._encode_inline(body)
                references.append(0)
                lengths.append(length)
                contained.append(body)
                room -= len(body)
            # `room` has shrunk by the bytes and pages so far. The rows must fit into the rest.
            if ROW_WEIGHT * len(references) >= room:
                break
        self.weight += ROW_WEIGHT * len(references)
        return references, lengths, contained + descriptions

    def _add_page(self, page: Page) -> bytes:
        """Give a page the next number, and return the description to write for it."""
        self._extents.append(page.extent)
        page_number = len(self._first_reference_by_page) + 1
        # The low byte is for the body's number.
        self._first_reference_by_page[page] = page_number << 8
        return describe(page)

    def _encode_inline(self, body: Body) -> tuple[int, bytes]:
        """Return (length field, bytes) for a body that the snapshot itself contains. If an equal
        large body was written before, that is (REFERENCE plus the number of that body, b"")."""
        # A page that was lost to disk damage reads as placeholders, which must never be stored.
        assert not (type(body) is PagedBody and body.page.is_lost), "no placeholder is stored"
        length = len(body)
        if self._shares_equal_bodies and length >= SHARED_BYTES_MIN:
            # Find the length field that repeats an equal body, or else record the next one.
            if self._compares_digests:
                body = bytes(body)
                repeat_field = self._repeat_field_by_bytes.setdefault(
                    _digest(body), self._next_repeat_field
                )
            elif isinstance(body, bytes):
                repeat_field = self._repeat_field_by_bytes.setdefault(body, self._next_repeat_field)
            else:
                page_fields = self._repeat_fields_by_page.get(body.page)
                if page_fields is None:
                    page_fields = array("I", [0]) * len(body.page.ends)
                    self._repeat_fields_by_page[body.page] = page_fields
                # The array has 0 for a body that was not written yet.
                repeat_field = page_fields[body.number] or self._next_repeat_field
                page_fields[body.number] = repeat_field
            if repeat_field != self._next_repeat_field:  # an equal body was written before
                return repeat_field, b""
            self._next_repeat_field += 1
        return length, body.__bytes__()  # faster than bytes()


def _digest(body: bytes) -> bytes:
    import hashlib  # costs the snapshot process 3 MiB, and only parcels need it

    return hashlib.blake2b(body, digest_size=32).digest()


class BodyReader:
    """Decodes the bodies of one snapshot, and remembers the large ones, to which later messages may
    refer. While the backlog is large, the *pager* is *paging*: it moves new bodies into pages."""

    def __init__(self, state_version: int, pager: Pager, pages: PageTable | None = None) -> None:
        self._page_table = pages  # None: references to pages are invalid
        self._shares_equal_bodies = state_version >= SHARED_SINCE
        self._pager = pager
        self._bodies: list[Body] = []  # the large bodies, by their numbers
        # The total size of the bodies of the last `take_all` or `take_rows`. Callers use this
        # because len() of a paged body is slow.
        self.taken_bytes = 0

    def take(
        self, piece: bytes, offset: int, length: int, queue: bytes, place: int = 0
    ) -> tuple[Body, int]:
        """Return the body that has the length field `length`, and the offset after its bytes.

        `queue` is the name of the message's queue, and `place` is the number that orders the
        message in that queue. Only a caller that passes `place` allows a page reference. For any
        other, IN_PAGE counts as a length, which is too large for a piece and so is refused.
        """
        if length >= REFERENCE:  # the same as an earlier body
            if length - REFERENCE >= len(self._bodies):
                raise MalformedError("invalid snapshot: a message refers to an unknown body")
            return self._bodies[length - REFERENCE], offset
        if length == IN_PAGE and place and offset + _PAGE_REFERENCE_BYTES <= len(piece):
            reference_end = offset + _PAGE_REFERENCE_BYTES
            reference = int.from_bytes(piece[offset:reference_end])
            (paged,), _size, end = self._require_page_table().take(
                piece, reference_end, (reference,), queue, (place,)
            )
            return paged, end
        end = offset + length
        if end > len(piece):
            raise MalformedError("invalid snapshot: a message is truncated")
        data = piece[offset:end]
        body: Body = data
        if self._pager.is_paging:
            body = self._pager.page_out(queue, data)
        if self._shares_equal_bodies and length >= SHARED_BYTES_MIN:
            self._bodies.append(body)
        return body, end

    def take_all(
        self, piece: bytes, offset: int, lengths: Sequence[int], queue: bytes
    ) -> tuple[Sequence[Body], int]:
        """Return the consecutive bodies with these length fields, and the offset after them. This
        is faster than calling `take` for each. Their total size is left in `taken_bytes`."""
        shortest, longest = min(lengths, default=0), max(lengths, default=0)
        ends = list(accumulate(lengths, initial=offset))
        # The lengths exceed the piece if it is truncated, or if a body repeats an earlier one,
        # because its length field is then at least REFERENCE. Handle both in a slow path, one body
        # at a time.
        if ends[-1] > len(piece):
            taken = []
            for length in lengths:
                body, offset = self.take(piece, offset, length, queue)
                taken.append(body)
            self.taken_bytes = sum(map(len, taken))
            return taken, offset
        self.taken_bytes = ends[-1] - offset
        bodies: Sequence[Body]
        all_are_paged = self._pager.pages_size(shortest)  # whether even the shortest is paged
        if all_are_paged:
            bodies = self._pager.page_out_joined(queue, memoryview(piece)[offset:], lengths)
        else:
            loaded = [piece[start:end] for start, end in pairwise(ends)]
            bodies = loaded
            if self._pager.is_paging:
                bodies = self._pager.page_out_all(queue, loaded)
        # Remember the large bodies, to which later messages may refer.
        if self._shares_equal_bodies and longest >= SHARED_BYTES_MIN:
            if shortest >= SHARED_BYTES_MIN:
                self._bodies += bodies
            else:
                self._bodies += [body for body in bodies if len(body) >= SHARED_BYTES_MIN]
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
        """Return the bodies that one `encode_rows` wrote, in order, and the offset after them.

        `references` has each body's reference into a page, or 0 if the body is contained in the
        piece. `lengths` has the length fields of the contained bodies. `places` has the number that
        orders each message in its queue.
        """
        contained, offset = self.take_all(piece, offset, lengths, queue)
        page_references = references
        if lengths:  # leave out the contained bodies
            page_references = list(filter(None, references))
            places = list(compress(places, references))
        paged, size, offset = self._require_page_table().take(
            piece, offset, page_references, queue, places
        )
        self.taken_bytes += size
        if not paged:
            return contained, offset
        if not contained:
            return paged, offset

        # Merge both kinds back into the order of the messages.
        paged_left = iter(paged)
        contained_left = iter(contained)
        bodies = [next(paged_left if reference else contained_left) for reference in references]
        return bodies, offset

    def _require_page_table(self) -> PageTable:
        """Return the page table, and tell the pager that the machine has pages.

        Raises MalformedError if this snapshot may not refer to pages. That holds for an older
        format, and for a *parcel*, a snapshot that carries data to another shard.
        """
        if self._page_table is None:
            raise MalformedError("invalid snapshot: a parcel or an older state refers to pages")
        self._pager.has_pages = True
        return self._page_table
