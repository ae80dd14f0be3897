"""Pager: decides when new message bodies are paged, and collects them into pages.

While all queues together hold less than `unpaged_bytes`, nothing is paged. Above that amount,
each new body goes into its queue's open page, and the queue holds a PagedBody instead. So the
oldest messages of a backlog are in memory, and the rest are read back in the order of writing.
Bodies that will be read in another order get small pages, because a page is read whole at first.

A full page is written only after some newer ones are full, or after a second at most. So the pages
of a queue whose consumers keep up are freed before they reach the disk.

The budget has four equal shares: bodies that are not paged, open pages, pages that wait to be
written, and pages that were read back.
"""

from collections import deque
from collections.abc import Collection, Sequence
from itertools import accumulate, repeat
from operator import attrgetter
from typing import Any
from weakref import ReferenceType, ref

from raftnet.config import PagingConfig
from raftnet.machine.paging.page import Body, Page, PagedBody
from raftnet.machine.paging.pagestore import Files, PageStore

_BODIES_MAX = 256  # per page, so that their numbers are integers that Python shares
_BYTES_PER_QUEUE = 256  # more input between two checks, because a check visits every queue
_SHARED_PAGE = b""  # takes the place of a queue's name, if too many pages are open
_MOVED = (b"",)  # the key for bodies that were moved out of sparse pages
_SMALL_PAGE_DIVISOR = 9  # not 8: with its last body, a page should still fit into 16 KiB
_RECENT_WRITES = 4  # full pages wait until newer ones would fill so many writes
_CACHED_PER_QUEUE = 10  # pages; each priority is read at its own place
_NEVER_BYTES = 1 << 62

Key = bytes | tuple[bytes]  # of an open page: a queue's name, or `(name,)` for its small pages


class Pager:
    """The paging of one machine. Without `files`, all bodies stay in memory. With `must_write`, a
    failed write raises StorageError instead of leaving its pages in memory."""

    __slots__ = (
        "_closed_bytes",
        "_config",
        "_filled",
        "_freed",
        "_idle_bytes",
        "_live_bytes",
        "_must_write",
        "_open",
        "_open_bytes",
        "_recent",
        "has_pages",
        "is_paging",
        "losses",
        "store",
        "unchecked_bytes_left",
    )

    def __init__(
        self,
        config: PagingConfig | None = None,
        files: Files | None = None,
        must_write: bool = False,
    ) -> None:
        self._config = config or PagingConfig()
        self._must_write = must_write
        self.store = None if files is None else PageStore(self._config, files)
        self.is_paging = False  # whether callers should pass new bodies to `page_out`
        self.has_pages = False  # False: every body is bytes
        self.losses: Any = None  # a Losses, in a replay that may meet lost pages
        # Callers subtract the size of their input, and call `check` when this falls below 0.
        self.unchecked_bytes_left = _NEVER_BYTES if files is None else self._config.check_bytes
        self._open: dict[Key, Page] = {}
        self._open_bytes = 0  # added since all open pages were last closed
        self._filled: set[Key] = set()  # the queues that have filled a page since then
        self._closed_bytes = self._idle_bytes = 0  # of all pages so far; at `write_idle`
        # The closed pages that the store does not have yet, each with `_closed_bytes` before it.
        self._recent: deque[tuple[ReferenceType[Page], int]] = deque()
        self._live_bytes = 0  # of the closed pages, including `_freed`
        self._freed: deque[int] = deque()  # sizes; any thread may free a page

    def expect(self, queues: Collection[object], size: int) -> None:
        """Decide about the next `size` bytes of input as if the queues held them already."""
        if self.store is not None:
            self.check(queues, size)
            self.unchecked_bytes_left += size

    def check(self, queues: Collection[object], coming_bytes: int = 0) -> bool:
        """Start or stop paging, depending on the bytes that the queues hold. Returns whether the
        pages take so much more than those bytes that they should be compacted."""
        assert self.store is not None
        config = self._config
        self.unchecked_bytes_left = config.check_bytes + _BYTES_PER_QUEUE * len(queues)
        self.store.cache_bytes = min(
            config.share_bytes, _CACHED_PER_QUEUE * config.page_bytes * (len(queues) + 1)
        )
        held = sum(sum(map(attrgetter(name), queues)) for name in ("size_bytes", "away_bytes"))
        self.is_paging = held + coming_bytes > min(config.unpaged_bytes, config.share_bytes)
        if self.is_paging:
            self.has_pages = True
        else:
            self._close_all()
        self.store.flush()
        if self._must_write and self.store.failure is not None:
            raise self.store.failure
        while self._freed:
            self._live_bytes -= self._freed.popleft()
        return self._live_bytes > 2 * held + config.share_bytes

    def write_idle(self) -> None:
        """Write the full pages that were already waiting at the last call."""
        assert self.store is not None
        self._write_before(self._idle_bytes)
        self._idle_bytes = self._closed_bytes
        self.store.flush()

    def adopt(self, page: Page) -> None:
        """Count a page that gets no more bodies, until it is freed."""
        self._live_bytes += page.ends[-1]
        page.freed = self._freed

    def retry_write(self) -> None:
        """Repeat a failed write. Call this regularly: once the unwritten pages have filled the
        memory, no more input comes that would cause a `check`."""
        if self.store is not None and self.store.failure is not None:
            self.store.flush()

    def page_out(self, name: Key, body: bytes) -> Body:
        """Return what the queue with this name should hold for a new body."""
        size = len(body)
        if size < self._config.body_bytes_min:
            return body
        page = self._open.get(name)
        if page is None:
            name, page = self._open_page(name)
        assert isinstance(page.data, bytearray)
        page.data += body
        number = len(page.ends) - 1
        page.ends.append(len(page.data))
        self._added(name, page, size)
        return PagedBody(page, number)

    def page_out_all(self, name: Key, bodies: Sequence[bytes]) -> list[Body]:
        """Call `page_out` for each body, but faster."""
        sizes = list(map(len, bodies))
        if len(sizes) > 1 and self.pages_size(min(sizes)):
            return self.page_out_joined(name, memoryview(b"".join(bodies)), sizes)
        if sizes and self.pages_size(max(sizes)):
            return [self.page_out(name, body) for body in bodies]
        return list(bodies)

    def pages_size(self, size: int) -> bool:
        """Return whether a body of this size is paged now."""
        return self.is_paging and size >= self._config.body_bytes_min

    def page_out_joined(self, name: Key, data: memoryview, sizes: Sequence[int]) -> list[Body]:
        """Page the consecutive bodies in `data`. `pages_size` must be true for each size."""
        largest = max(sizes)
        paged: list[Body] = []
        while (first := len(paged)) < len(sizes):
            key, page = self._open_page(name)
            assert isinstance(page.data, bytearray)
            number, before = len(page.ends) - 1, page.ends.pop()
            count = min(_BODIES_MAX - number, (self._page_bytes(key) - before) // largest + 1)
            page.ends.extend(accumulate(sizes[first : first + count], initial=before))
            size = page.ends[-1] - before
            page.data += data[:size]
            data = data[size:]
            paged += map(PagedBody, repeat(page), range(number, len(page.ends) - 1))
            self._added(key, page, size)
        return paged

    def page_again(self, name: bytes, body: Body) -> Body:
        """Return what to hold for a body that outlives its neighbours, such as a dead letter. It
        is copied, so that it does not keep a mostly unused page alive."""
        if isinstance(body, PagedBody) and (
            2 * len(body) > body.page.ends[-1] or body.page.is_lost
        ):
            return body
        return self.page_out(name, bytes(body)) if self.is_paging else bytes(body)

    def move(self, page: Page, bodies: list[PagedBody]) -> None:
        """Copy these bodies of one page to a new page, and point them there."""
        data, ends = page.data or page.load(page), page.ends
        pieces = {
            number: data[ends[number] : ends[number + 1]]
            for number in sorted({body.number for body in bodies})
        }
        copies = dict(
            zip(
                pieces,
                self.page_out_joined(
                    _MOVED, memoryview(b"".join(pieces.values())), list(map(len, pieces.values()))
                ),
                strict=True,
            )
        )
        for body in set(bodies):  # the copies that a topic makes may be one object
            copy = copies[body.number]
            assert isinstance(copy, PagedBody)
            body.page, body.number = copy.page, copy.number

    def replace(self, name: bytes, body: PagedBody, data: bytes) -> None:
        """Put a good copy of a damaged body into a new page, and point the body there."""
        (copy,) = self.page_out_joined(name, memoryview(data), [len(data)])
        assert isinstance(copy, PagedBody)
        body.page, body.number = copy.page, copy.number

    def _page_bytes(self, name: Key) -> int:
        is_large = name and isinstance(name, bytes)
        return self._config.page_bytes // (1 if is_large else _SMALL_PAGE_DIVISOR)

    def _open_page(self, name: Key) -> tuple[Key, Page]:
        """Return the key and the open page for the queue's next body."""
        assert self.store is not None
        if name not in self._open and len(self._open) >= self._config.open_pages_max:
            name = _SHARED_PAGE
        if name not in self._open:
            self._open[name] = Page(self.store.load)
        return name, self._open[name]

    def _added(self, name: Key, page: Page, size: int) -> None:
        """Close the page if it is full, and all pages if they may have used up their share."""
        self._open_bytes += size
        if page.ends[-1] >= self._page_bytes(name) or len(page.ends) > _BODIES_MAX:
            self._filled.add(name)
            self._close(name)
        if self._open_bytes > self._config.share_bytes:
            self._close_all()

    def _close(self, name: Key) -> None:
        """Close the queue's open page, and open the next one."""
        assert self.store is not None
        page = self._open[name]
        self._open[name] = following = Page(self.store.load)
        page.following = ref(following)
        self.adopt(page)
        self._recent.append((ref(page), self._closed_bytes))
        self._closed_bytes += page.ends[-1]
        self._write_before(
            self._closed_bytes
            - min(_RECENT_WRITES * self._config.write_bytes, self._config.share_bytes // 2)
        )

    def _write_before(self, closed_bytes: int) -> None:
        """Pass the pages that were closed before that point to the store, unless they are freed."""
        assert self.store is not None
        while self._recent and self._recent[0][1] < closed_bytes:
            if (page := self._recent.popleft()[0]()) is not None:
                self.store.add(page)

    def _close_all(self) -> None:
        """Close all pages, and forget the queues that got no body since the last time."""
        for name, page in list(self._open.items()):
            if page.data:
                self._close(name)
            elif name not in self._filled:  # else reading ahead would stop at its last page
                del self._open[name]
        self._filled.clear()
        self._open_bytes = 0
