"""Pages of message bodies, and the references to those bodies that queues hold.

A page is freed with its last PagedBody, and its space in the scratch files with it. Nodes run
without the cyclic collector, so nothing that a page refers to may refer back to it strongly.
"""

from array import array
from collections.abc import Callable
from typing import Any
from weakref import ReferenceType


class Page:
    """Consecutive bodies, usually of one queue. Only the last page of a queue is still growing."""

    __slots__ = ("__weakref__", "checksum", "data", "ends", "extent", "following", "is_prefetched",
                 "load")

    def __init__(self, load: Callable[["Page"], bytes]) -> None:
        self.data: bytes | bytearray | None = bytearray()   # None: only in the scratch files
        self.ends = array("I", (0,))        # body n is data[ends[n]:ends[n + 1]]
        self.load = load                    # reads `data` back
        self.checksum = 0
        self.extent: Any = None             # its place in the scratch files, once it is written
        self.following: ReferenceType[Page] | None = None   # the next page of the same queue
        self.is_prefetched = False


class PagedBody:
    """A message body in a page. `len()` reads nothing; `bytes()` may read the page, and raises
    StorageError if that fails. Moving, copying or removing its message does not read it."""

    __slots__ = ("number", "page")

    def __init__(self, page: Page, number: int) -> None:
        self.page = page
        self.number = number

    def __len__(self) -> int:
        ends, number = self.page.ends, self.number
        return ends[number + 1] - ends[number]

    def __bytes__(self) -> bytes:
        page, number = self.page, self.number
        ends = page.ends
        return bytes((page.data or page.load(page))[ends[number]:ends[number + 1]])


Body = bytes | PagedBody


def read_all(messages: list[tuple[int, Body]]) -> list[tuple[int, bytes | bytearray]]:
    """Return the (id, body) pairs with all bodies in memory. It is twice as fast as `bytes()`."""
    found: list[tuple[int, bytes | bytearray]] = []
    for message_id, body in messages:
        if isinstance(body, PagedBody):
            page, number = body.page, body.number
            found.append((message_id, (page.data or page.load(page))[
                page.ends[number]:page.ends[number + 1]]))
        else:
            found.append((message_id, body))
    return found
