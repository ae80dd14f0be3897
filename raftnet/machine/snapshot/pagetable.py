"""The pages that a snapshot refers to (files.md, References to pages).

A *page* holds up to 256 message bodies, and its array `ends` has 0 followed by the end offset of
each body. Pages are numbered from 1, in the order of their first use. A *reference* is 256 times
that number, plus the body's number in the page. A message's *place* is the number that orders it in
its queue.

A snapshot is loaded piece by piece. The pages *arrive* after the state, in order: either as their
bytes, or as *extents*, their locations in this node's page files. So nothing may read a body while
the state is loaded.
"""

import struct
from array import array
from collections.abc import Sequence
from itertools import islice, pairwise, repeat
from operator import itemgetter
from typing import Any
from weakref import ref

from raftnet.errors import MalformedError
from raftnet.machine.paging.page import Page, PagedBody
from raftnet.machine.paging.pager import Pager

PAGES_SINCE = 5  # snapshots may refer to pages since this state version


def describe(page: Page) -> bytes:
    """Return the description of a page, which follows the first reference to it: the number of its
    bodies minus 1, and the end offset of each."""
    count = len(page.ends) - 1
    return struct.pack(f">B{count}I", count - 1, *page.ends[1:])


class PageTable:
    """The pages of a snapshot that is being loaded.

    `_rows` has one row for each page: (Page, its PagedBodies by number, (queue, place) of the first
    message that refers to it).
    """

    def __init__(self, pager: Pager) -> None:
        self._pager = pager
        # A PagedBody is None until a message refers to it.
        self._rows: list[tuple[Page, list[PagedBody | None], tuple[bytes, int]]] = []
        self._arrived = 0  # the number of pages whose bytes or extents have arrived

    @property
    def missing(self) -> int:
        """The number of pages whose bytes have not arrived."""
        return len(self._rows) - self._arrived

    def take(
        self,
        piece: bytes,
        offset: int,
        references: Sequence[int],
        queue: bytes,
        places: Sequence[int],
    ) -> tuple[list[PagedBody], int, int]:
        """Resolve references to bodies in pages. The first reference to a page reads its
        description from `piece` at `offset`. `queue` and `places` are those of the messages.

        Returns (bodies, their total size, offset after the descriptions). Equal references give the
        same object, so the copies of a topic share it.
        """
        taken: list[PagedBody] = []
        rows = self._rows
        size = 0
        first = end = 0  # the range of references into the current page
        remaining = iter(references)
        for reference in remaining:
            if not first <= reference < end:  # switch to another page
                index = len(taken)  # of this reference in `references`
                page_number = reference >> 8
                is_new = page_number == len(rows) + 1
                if is_new:
                    offset = self._add(piece, offset, first_use=(queue, places[index]))
                if not 1 <= page_number <= len(rows):
                    raise MalformedError("invalid snapshot: a message refers to an unknown page")
                page, bodies, _ = rows[page_number - 1]
                ends = page.ends
                body_count = len(bodies)
                first = page_number << 8
                end = first + body_count
                if reference >= end:
                    raise MalformedError("invalid snapshot: a message refers to an unknown body")

                # In a backlog, the next references are usually the whole page in order.
                if is_new and references[index : index + body_count] == list(range(first, end)):
                    bodies[:] = whole_page = list(map(PagedBody, repeat(page), range(body_count)))
                    taken += whole_page
                    size += ends[-1]
                    # Advance the iterator past the page's other `body_count - 1` references.
                    next(islice(remaining, body_count - 1, body_count - 1), None)
                    continue
            number = reference - first
            body = bodies[number]
            if body is None:
                body = bodies[number] = PagedBody(page, number)
            size += ends[number + 1] - ends[number]
            taken.append(body)
        return taken, size, offset

    def _add(self, piece: bytes, offset: int, first_use: tuple[bytes, int]) -> int:
        """Add the page whose description is at `offset`, and return the offset after the
        description. `first_use` is (queue, place) of the message that refers to it."""
        # One byte has the number of bodies minus 1. The end of each body follows in 4 bytes.
        count = int.from_bytes(piece[offset : offset + 1]) + 1
        end = offset + 1 + 4 * count
        if end > len(piece):
            raise MalformedError("invalid snapshot: the description of a page is truncated")
        ends = [0, *struct.unpack_from(f">{count}I", piece, offset + 1)]
        # The first body must not be empty, and the ends must not fall. Both share one error text.
        if not ends[1] or ends != sorted(ends):
            raise MalformedError("invalid snapshot: the bodies of a page are out of order")
        if self._pager.store is None:  # there are no page files to load the page from
            page = Page(load=_not_stored)
        else:
            page = Page(load=self._pager.store.load)
        page.data = None  # it arrives later
        page.ends = array("I", ends)
        self._pager.adopt(page)  # count its size
        self._rows.append((page, [None] * count, first_use))
        return end

    def link(self) -> None:
        """Link each page to the next, for reading ahead. The pages are first sorted by queue and
        place, because a snapshot does not list groups and delayed messages in order of place."""
        pages = [page for page, _, _ in sorted(self._rows, key=itemgetter(2))]
        for page, following in pairwise(pages):
            page.following = ref(following)

    def feed(self, piece: bytes) -> None:
        """Store the bytes of the next page. `piece` has them followed by a zero byte, or is empty
        if the page is lost."""
        # `losses` is set only while a node is recovered from disk damage.
        accepts_lost_pages = self._pager.losses is not None
        if not piece and accepts_lost_pages:
            self._lose()
            return
        page = self._arrive(len(piece) - 1)  # refuses a wrong size, and so any other empty piece
        if piece[-1]:
            raise MalformedError("invalid snapshot: a page does not end with a zero byte")
        page.data = piece[:-1]
        if self._pager.store is not None:
            self._pager.store.add(page)  # write it to this node's page files

    def adopt(self, extents: Sequence[Any]) -> None:
        """Give each page its extent in the page files, instead of its bytes. An extent of None
        means that the page is lost."""
        if len(extents) != self.missing:  # the number of pages that have yet to arrive
            raise MalformedError(
                f"invalid snapshot: it refers to {self.missing} pages, but lists {len(extents)}"
            )
        for extent in extents:
            if extent is None:
                self._lose()
            else:
                page = self._arrive(extent.size)
                page.extent = extent

    def _lose(self) -> None:
        """Mark the next page as lost to disk damage, so that its bodies read as placeholders."""
        page, _, _ = self._rows[self._arrived]
        self._pager.losses.lose(page)
        self._arrived += 1

    def _arrive(self, size: int) -> Page:
        """Count the next page as arrived and return it, after checking that it has `size` bytes."""
        page, _, _ = self._rows[self._arrived]
        self._arrived += 1
        if size != page.ends[-1]:
            raise MalformedError(
                f"invalid snapshot: page {self._arrived} has {size} bytes "
                f"instead of {page.ends[-1]}"
            )
        return page


def _not_stored(_: Page) -> bytes:
    """Stand in for `PageStore.load` in a machine without page files."""
    raise MalformedError("the snapshot's pages were not loaded")
