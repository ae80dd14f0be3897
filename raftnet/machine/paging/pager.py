"""Pager: decides when new message bodies are paged, and collects them into pages.

A *page* holds consecutive bodies in `data`, and body n is `data[ends[n]:ends[n + 1]]`, so
`ends[-1]` is its size. A page is *open* while bodies are appended to it. Then it is *closed*, and
passed to the *store*, which writes it to disk.

While all queues together hold less than `unpaged_bytes`, nothing is paged. Above that amount, each
new body goes into its queue's open page, and the queue holds a PagedBody instead. So the oldest
messages of a backlog are in memory, and the rest are read back in the order of writing. Bodies that
will be read in another order get small pages, because a page is read whole at first. The *key* of
an open page is the queue's name, or `(name,)` for the queue's small pages.

A full page is written only after some newer ones are full, or after a second at most. So the pages
of a queue whose consumers keep up are freed before they reach the disk. `_closed_bytes`, the total
size of all pages closed so far, serves as the clock for that.

The memory budget has four equal *shares*: bodies that are not paged, open pages, pages that wait to
be written, and pages that were read back.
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
_SHARED_PAGE = b""  # the key of the page that all other queues share if too many pages are open
_MOVED = (b"",)  # the key for bodies that were moved out of sparse pages
_SMALL_PAGE_DIVISOR = 9  # not 8: with its last body, a page should still fit into 16 KiB
_RECENT_WRITES = 4  # full pages wait until newer ones would fill this many writes
_CACHED_PAGES_PER_QUEUE = 10  # each priority is read at its own place
_NEVER_BYTES = 1 << 62

Key = bytes | tuple[bytes]


class Pager:
    """The paging of one machine. Without `files`, all bodies stay in memory. With `must_write`, a
    failed write raises StorageError instead of leaving its pages in memory."""

    __slots__ = (
        "_closed_bytes",
        "_closed_bytes_at_last_idle",
        "_config",
        "_filled",
        "_freed",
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
        self.store: PageStore | None = None
        if files is not None:
            self.store = PageStore(self._config, files)
        self.is_paging = False  # whether callers should pass new bodies to `page_out`
        # While this is False, every body is bytes. It becomes True for good when paging starts, or
        # when a snapshot with page references is loaded.
        self.has_pages = False
        # Set only while a damaged node is recovered: the object that supplies placeholders for the
        # bodies of unreadable pages (../losses.py).
        self.losses: Any = None
        # Callers subtract the size of their input, and call `check` when this falls below 0.
        self.unchecked_bytes_left = _NEVER_BYTES if files is None else self._config.check_bytes
        self._open: dict[Key, Page] = {}
        # These two record what happened since the last `_close_all`: the bytes that were added to
        # open pages, and the keys whose page became full.
        self._open_bytes = 0
        self._filled: set[Key] = set()
        self._closed_bytes = 0  # the total size of all pages that were closed so far
        self._closed_bytes_at_last_idle = 0  # `_closed_bytes` at the last `write_idle`
        # The closed pages that the store does not have yet. Each item is (page, the value of
        # `_closed_bytes` just before that page was closed).
        self._recent: deque[tuple[ReferenceType[Page], int]] = deque()
        # The size of the closed pages that still exist. A freed page counts until the next `check`.
        self._live_bytes = 0
        self._freed: deque[int] = deque()  # the sizes of freed pages; any thread may append

    def expect(self, queues: Collection[object], size: int) -> None:
        """Prepare for `size` bytes of messages that will be added at once: decide now whether to
        page them, as if the queues held them already."""
        if self.store is not None:  # there are page files
            self.check(queues, size)  # turns paging on or off
            # This counts down to the next `check`. Keep the new messages from using it up.
            self.unchecked_bytes_left += size

    def check(self, queues: Collection[object], coming_bytes: int = 0) -> bool:
        """Start or stop paging, depending on the bytes that the queues hold. `coming_bytes` is the
        size of messages that are about to be added, and counts as held.

        This also resizes the read cache, and starts pending writes. Returns True if the pages take
        more than twice the bytes that the queues hold, plus a share, and so should be compacted.
        """
        assert self.store is not None
        config = self._config
        # The next check is due after this many bytes of requests. A check visits every queue, so
        # with many queues it runs less often.
        self.unchecked_bytes_left = config.check_bytes + _BYTES_PER_QUEUE * len(queues)
        # Cache some pages for each queue and for one more queue, but at most one share.
        self.store.cache_bytes = min(
            config.share_bytes, _CACHED_PAGES_PER_QUEUE * config.page_bytes * (len(queues) + 1)
        )
        held_bytes = sum(map(attrgetter("size_bytes"), queues))  # ready messages
        held_bytes += sum(map(attrgetter("away_bytes"), queues))  # all other messages
        # Unpaged bodies may take `unpaged_bytes`, but never more than their share of the memory.
        self.is_paging = held_bytes + coming_bytes > min(config.unpaged_bytes, config.share_bytes)
        if self.is_paging:
            self.has_pages = True
        else:
            self._close_all()
        self.store.flush()
        if self._must_write and self.store.failure is not None:
            raise self.store.failure
        while self._freed:  # the sizes of the pages that were freed since the last check
            self._live_bytes -= self._freed.popleft()
        return self._live_bytes > 2 * held_bytes + config.share_bytes

    def write_idle(self) -> None:
        """Write the pages that were already closed at the previous call of this method. The node
        calls it periodically, so that pages do not wait for ever when no newer ones are filled."""
        assert self.store is not None
        # `_closed_bytes` only grows, so its earlier value marks a point in time.
        self._write_before(self._closed_bytes_at_last_idle)
        self._closed_bytes_at_last_idle = self._closed_bytes
        self.store.flush()

    def adopt(self, page: Page) -> None:
        """Add a closed page to the total size of the live pages. When the page is freed, it reports
        its size to `_freed`, and `check` subtracts it again."""
        self._live_bytes += page.ends[-1]
        page.freed = self._freed

    def retry_write(self) -> None:
        """Repeat a failed write. Call this regularly: once the unwritten pages have filled the
        memory, no more input comes that would cause a `check`."""
        if self.store is not None and self.store.failure is not None:
            self.store.flush()

    def page_out(self, name: Key, body: bytes) -> Body:
        """Append a new body to the open page with the key `name`, and return its PagedBody. A body
        that is too small for paging is returned unchanged."""
        size = len(body)
        if size < self._config.body_bytes_min:
            return body
        page = self._open.get(name)
        if page is None:
            # If too many pages are open, this returns a page that many queues share, and its key.
            name, page = self._open_page(name)
        assert isinstance(page.data, bytearray)
        page.data += body
        number = len(page.ends) - 1
        page.ends.append(len(page.data))
        self._count_added(name, page, size)
        return PagedBody(page, number)

    def page_out_all(self, name: Key, bodies: Sequence[bytes]) -> list[Body]:
        """Call `page_out` for each body, but faster."""
        sizes = list(map(len, bodies))
        # `pages_size` returns whether a body of that size is paged. Here, all bodies are.
        if len(sizes) > 1 and self.pages_size(min(sizes)):
            return self.page_out_joined(name, memoryview(b"".join(bodies)), sizes)
        if sizes and self.pages_size(max(sizes)):  # some are paged
            return [self.page_out(name, body) for body in bodies]
        return list(bodies)

    def pages_size(self, size: int) -> bool:
        """Return whether a body of this size is paged now."""
        return self.is_paging and size >= self._config.body_bytes_min

    def page_out_joined(self, name: Key, data: memoryview, sizes: Sequence[int]) -> list[Body]:
        """Page bodies that are *joined*, that is, concatenated in `data`. Return a PagedBody for
        each of them.

        `sizes` has the size of each body, not its end offset, and each must be large enough for
        paging. `name` is the key of the open page to append to.
        """
        largest = max(sizes)
        paged: list[Body] = []
        while (done_count := len(paged)) < len(sizes):  # each pass adds bodies to one page
            key, page = self._open_page(name)  # may be a page that many queues share, with its key
            assert isinstance(page.data, bytearray)
            bodies_in_page = len(page.ends) - 1
            old_end = page.ends.pop()  # the page's size; `accumulate` below puts it back
            # Estimate how many bodies fit, as if each had the largest size. Add one, because the
            # last body may go beyond the size at which a page is full.
            fitting = (self._page_bytes(key) - old_end) // largest + 1
            count = min(_BODIES_MAX - bodies_in_page, fitting)
            page.ends.extend(accumulate(sizes[done_count : done_count + count], initial=old_end))
            added_bytes = page.ends[-1] - old_end
            page.data += data[:added_bytes]
            data = data[added_bytes:]
            paged += map(PagedBody, repeat(page), range(bodies_in_page, len(page.ends) - 1))
            self._count_added(key, page, added_bytes)
        return paged

    def page_again(self, name: bytes, body: Body) -> Body:
        """Copy a body out of its page, and return the copy. Use this for a message that will stay
        in a queue much longer than the others of its page, such as a dead letter. Otherwise that
        one message would keep the whole page from being freed.

        The copy goes into the open page of the queue `name`, or into memory if paging is off. A
        body is returned unchanged if it fills more than half of its page, or if disk damage has
        made the page unreadable (`is_lost`).
        """
        if isinstance(body, PagedBody):
            fills_most_of_page = 2 * len(body) > body.page.ends[-1]
            if fills_most_of_page or body.page.is_lost:
                return body
        if self.is_paging:
            return self.page_out(name, bytes(body))
        return bytes(body)

    def move(self, page: Page, bodies: list[PagedBody]) -> None:
        """Copy these bodies out of a mostly unused page into a new one, and update each PagedBody
        in place to refer to its copy."""
        data = page.data or page.load(page)
        ends = page.ends
        numbers = sorted({body.number for body in bodies})
        pieces = [data[ends[number] : ends[number + 1]] for number in numbers]
        copies = self.page_out_joined(_MOVED, memoryview(b"".join(pieces)), list(map(len, pieces)))
        copy_by_number = dict(zip(numbers, copies, strict=True))
        for body in set(bodies):  # several messages may share one PagedBody; update it only once
            copy = copy_by_number[body.number]
            assert isinstance(copy, PagedBody)
            body.page, body.number = copy.page, copy.number

    def replace(self, name: bytes, body: PagedBody, data: bytes) -> None:
        """Append `data`, a good copy of a damaged body, to the open page of the queue `name`.
        Update `body` in place, so that every message that shares it reads the copy."""
        # `page_out_joined` takes bodies that are concatenated, and a list with the size of each.
        # Unlike `page_out`, it never returns a body as bytes, so the copy is a PagedBody.
        (copy,) = self.page_out_joined(name, memoryview(data), [len(data)])
        assert isinstance(copy, PagedBody)
        body.page, body.number = copy.page, copy.number

    def _page_bytes(self, key: Key) -> int:
        """Return the size at which the open page with this key is full."""
        if key and isinstance(key, bytes):  # a queue's name
            return self._config.page_bytes
        # A tuple is the key of a small page. So is b"", the key of the page that all further queues
        # share when too many pages are open.
        return self._config.page_bytes // _SMALL_PAGE_DIVISOR

    def _open_page(self, key: Key) -> tuple[Key, Page]:
        """Return the open page for a key, as (key, page), and create the page if necessary.

        If too many pages are open already, return instead the page that all further queues share,
        with the key of that page.
        """
        assert self.store is not None
        if key not in self._open and len(self._open) >= self._config.open_pages_max:
            key = _SHARED_PAGE
        if key not in self._open:
            self._open[key] = Page(load=self.store.load)  # `load` will read it back from disk
        return key, self._open[key]

    def _count_added(self, key: Key, page: Page, size: int) -> None:
        """Count `size` bytes that were added to the open page with this key. Close the page if it
        is full. Close all open pages if more than a share of the memory was added since that was
        last done."""
        self._open_bytes += size
        if page.ends[-1] >= self._page_bytes(key) or len(page.ends) > _BODIES_MAX:
            self._filled.add(key)  # so that `_close_all` keeps the empty page that follows
            self._close(key)
        if self._open_bytes > self._config.share_bytes:
            self._close_all()

    def _close(self, key: Key) -> None:
        """Close the open page with this key, and open the next one."""
        assert self.store is not None
        page = self._open[key]
        self._open[key] = following = Page(load=self.store.load)
        page.following = ref(following)  # for reading ahead
        self.adopt(page)  # adds its size to that of the live pages
        self._recent.append((ref(page), self._closed_bytes))
        self._closed_bytes += page.ends[-1]
        # The newest pages stay in memory, because their messages may be consumed soon. Keep enough
        # for a few writes to disk, each of `write_bytes`, but no more than half a share.
        recent_bytes = min(_RECENT_WRITES * self._config.write_bytes, self._config.share_bytes // 2)
        self._write_before(self._closed_bytes - recent_bytes)

    def _write_before(self, closed_bytes: int) -> None:
        """Pass the pages that were closed before the point `closed_bytes` to the store, which
        writes them. Pages that were freed meanwhile are skipped."""
        assert self.store is not None
        # `_recent` has (weak reference to a page, `_closed_bytes` before that page), oldest first.
        while self._recent and self._recent[0][1] < closed_bytes:
            reference, _ = self._recent.popleft()
            page = reference()
            if page is not None:
                self.store.add(page)

    def _close_all(self) -> None:
        """Close all open pages that have data, and drop the empty ones of idle queues."""
        for key, page in list(self._open.items()):
            if page.data:
                self._close(key)
            elif key not in self._filled:
                # Drop the empty page, as no page with this key became full since the last call. A
                # busy queue keeps its empty page: prefetching follows the links from each page to
                # the next, and dropping the page would break that chain.
                del self._open[key]
        self._filled.clear()
        self._open_bytes = 0
