"""Pages of message bodies, and the references to those bodies that queues hold.

A page is freed with its last PagedBody, and its space in the page files with it. Nodes run without
the cyclic collector, so nothing that a page refers to may refer back to it strongly.

A *page* holds consecutive bodies in `data`, and body n is `data[ends[n]:ends[n + 1]]`. So
`ends[-1]` is the page's size. Once the page is written to disk, `data` is None, and `load` reads it
back.
"""

from array import array
from collections import deque
from collections.abc import Callable
from operator import attrgetter, sub
from typing import Any
from weakref import ReferenceType

SHARED_BYTES_MIN = 256  # a topic's copies of a smaller body are separate, also in a snapshot
_PAGE_OF, _NUMBER_OF = attrgetter("page"), attrgetter("number")


class Page:
    """Consecutive bodies, usually of one queue. Only the last page of a queue is still growing."""

    __slots__ = (
        "__weakref__",
        "data",
        "ends",
        "extent",
        "following",
        "freed",
        "is_lost",
        "is_prefetched",
        "load",
        "read_body",
        "was_loaded",
    )

    def __init__(self, load: Callable[[Page], bytes]) -> None:
        self.data: bytes | bytearray | None = bytearray()  # None: only in the page files
        self.ends = array("I", (0,))  # body n is data[ends[n]:ends[n + 1]]
        self.load = load  # reads `data` back from the page files
        self.extent: Any = None  # its place in the page files, once it is written
        self.following: ReferenceType[Page] | None = None  # the next page of the same queue
        self.is_prefetched = False  # the system was asked to read it ahead into its cache
        self.was_loaded = False  # `load` has read it back at least once
        self.is_lost = False  # its bodies read as placeholders (../losses.py)
        # If set, this reads one body, by its number, without loading the whole page.
        self.read_body: Callable[[Page, int], bytes] | None = None
        # The pager's list of the sizes of freed pages. `__del__` adds this page's size.
        self.freed: deque[int] | None = None

    def __del__(self) -> None:
        """Report the page's size to the pager, which counts the bytes of the live pages."""
        if self.freed is not None:
            self.freed.append(self.ends[-1])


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
        if page.data is None and page.read_body is not None:  # read it without the whole page
            return page.read_body(page, number)
        ends = page.ends
        return bytes((page.data or page.load(page))[ends[number] : ends[number + 1]])


Body = bytes | PagedBody


def read_first(bodies: list[Body], room: int, overhead: int) -> tuple[list[int], list[bytes]]:
    """Read as many of the first bodies as fit into `room` bytes, with `overhead` bytes for each.

    Returns (the length of each body, their bytes in pieces). One piece may hold several bodies,
    because consecutive bodies of a page are copied at once.
    """
    lengths: list[int] = []
    pieces = []
    one_by_one_until = 0  # up to this index, the bodies could not be copied together
    while (index := len(lengths)) < len(bodies):
        body = bodies[index]
        if isinstance(body, PagedBody) and index >= one_by_one_until:
            # The next bodies may be the rest of this page. If so, copy them at once.
            page, first = body.page, body.number
            bodies_left_in_page = len(page.ends) - 1 - first
            run = bodies[index : index + bodies_left_in_page]
            ends = page.ends[first : first + len(run) + 1]
            size = ends[-1] - ends[0] + overhead * len(run)
            if size <= room and len(run) > 1 and _are_neighbours(run, page, first):
                room -= size
                lengths += map(sub, ends[1:], ends)  # each body's end minus its start
                pieces.append(bytes((page.data or page.load(page))[ends[0] : ends[-1]]))
                continue
            one_by_one_until = index + len(run)
        room -= len(body) + overhead
        if room < 0:
            break
        pieces.append(bytes(body))
        lengths.append(len(pieces[-1]))
    return lengths, pieces


def _are_neighbours(run: list[Any], page: Page, first: int) -> bool:
    """Return whether `run` consists of consecutive bodies of `page`, from number `first` on."""
    return (
        bytes not in map(type, run)  # all are PagedBodies
        and set(map(_PAGE_OF, run)) == {page}
        and list(map(_NUMBER_OF, run)) == list(range(first, first + len(run)))
    )
