"""The pages that a snapshot refers to (files.md, References to pages).

Pages are numbered from 1, in the order of their first use. A reference is 256 times that number,
plus the body's number in the page. The pages' bytes come after the state, so nothing may read a
body while the state is loaded.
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

PAGES_SINCE = 5  # the version of the replicated state


def describe(page: Page) -> bytes:
    """Return what follows the first reference to a page."""
    count = len(page.ends) - 1
    return struct.pack(f">B{count}I", count - 1, *page.ends[1:])


class PageTable:
    """The pages of a snapshot that is being loaded."""

    def __init__(self, pager: Pager) -> None:
        self._pager = pager
        # Each page, its bodies that are in use, and the queue and place of its first use.
        self._rows: list[tuple[Page, list[PagedBody | None], tuple[bytes, int]]] = []
        self._arrived = 0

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
        """Return the bodies, their total size, and the offset after the new pages' descriptions.
        Equal references give the same object, so the copies of a topic share it."""
        found: list[PagedBody] = []
        rows, size, first, end = self._rows, 0, 0, 0
        for reference in (rest := iter(references)):
            if not first <= reference < end:
                if is_new := reference >> 8 == len(rows) + 1:
                    offset = self._add(piece, offset, (queue, places[len(found)]))
                if not 1 <= reference >> 8 <= len(rows):
                    raise MalformedError("invalid snapshot: a message refers to an unknown page")
                page, bodies, _ = rows[(reference >> 8) - 1]
                ends, first = page.ends, reference & ~255
                if reference >= (end := first + len(bodies)):
                    raise MalformedError("invalid snapshot: a message refers to an unknown body")
                if is_new and references[len(found) : len(found) + len(bodies)] == [
                    *range(first, end)
                ]:  # the whole page in order, as in a backlog
                    bodies[:] = whole = list(map(PagedBody, repeat(page), range(len(bodies))))
                    found += whole
                    size += ends[-1]
                    next(islice(rest, len(whole) - 1, len(whole) - 1), None)  # skips them
                    continue
            number = reference - first
            if (body := bodies[number]) is None:
                body = bodies[number] = PagedBody(page, number)
            size += ends[number + 1] - ends[number]
            found.append(body)
        return found, size, offset

    def _add(self, piece: bytes, offset: int, first_use: tuple[bytes, int]) -> int:
        count = int.from_bytes(piece[offset : offset + 1]) + 1
        if (end := offset + 1 + 4 * count) > len(piece):
            raise MalformedError("invalid snapshot: the description of a page is truncated")
        ends = [0, *struct.unpack_from(f">{count}I", piece, offset + 1)]
        if not ends[1] or ends != sorted(ends):
            raise MalformedError("invalid snapshot: the bodies of a page are out of order")
        page = Page(_not_stored if self._pager.store is None else self._pager.store.load)
        page.data, page.ends = None, array("I", ends)
        self._pager.adopt(page)
        self._rows.append((page, [None] * count, first_use))
        return end

    def link(self) -> None:
        """Chain the pages for reading ahead. Groups and delays are not listed in order of place."""
        for (page, _, _), (following, _, _) in pairwise(sorted(self._rows, key=itemgetter(2))):
            page.following = ref(following)

    def feed(self, piece: bytes) -> None:
        """Take the next page's bytes, which are followed by a zero byte, or b"" if it is lost."""
        if not piece and self._pager.losses is not None:
            self._lose()
            return
        page = self._arrive(len(piece) - 1)
        if piece[-1]:
            raise MalformedError("invalid snapshot: a page does not end with a zero byte")
        page.data = piece[:-1]
        if self._pager.store is not None:
            self._pager.store.add(page)

    def adopt(self, extents: Sequence[Any]) -> None:
        """Take the places of all pages in the store's files; None for a lost page."""
        if len(extents) != self.missing:
            raise MalformedError(
                f"invalid snapshot: it refers to {self.missing} pages, but lists {len(extents)}"
            )
        for extent in extents:
            if extent is None:
                self._lose()
            else:
                self._arrive(extent.size).extent = extent

    def _lose(self) -> None:
        self._pager.losses.lose(self._rows[self._arrived][0])
        self._arrived += 1

    def _arrive(self, size: int) -> Page:
        page = self._rows[self._arrived][0]
        self._arrived += 1
        if size != page.ends[-1]:
            raise MalformedError(
                f"invalid snapshot: page {self._arrived} has {size} bytes "
                f"instead of {page.ends[-1]}"
            )
        return page


def _not_stored(_: Page) -> bytes:
    raise MalformedError("the snapshot's pages were not loaded")
