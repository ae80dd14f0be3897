"""PageStore: writes full pages to the page files in the background, and reads them back.

A *page* holds consecutive message bodies in `data`, and body n is `data[ends[n]:ends[n + 1]]`, so
`ends[-1]` is its size. Its *extent* says where it is in the page files.

A page keeps its bytes in memory until they are written, so a full or failing disk loses nothing. A
page that cannot be read back raises DamagedError. If a command was being applied, the node stops
without a reply, and repairs the page after its restart.

A page that is loaded a second time is probably read out of order. It then gets a checksum for each
body, so that a body can be read alone from then on.

The background work touches only `_unwritten`, the pages in it, `_written_bytes` and `failure`.
"""

from array import array
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Any, Protocol
from weakref import ReferenceType, ref
from zlib import crc32

from raftnet.config import PagingConfig
from raftnet.errors import StorageError
from raftnet.machine.paging.page import Page

_PAGES_PER_WRITE_MAX = 256


class Files(Protocol):
    """The page files, and a thread for their I/O. An extent is a place in those files, which may be
    freed when nothing refers to the extent any more."""

    def write(self, pieces: list[bytes | bytearray]) -> list[Any]:
        """Write all pieces, and return their extents. Raises StorageError."""

    def read(self, extent: Any) -> bytes:
        """Return the piece that was written at this extent, after verifying it. Raises
        StorageError."""

    def read_part(self, extent: Any, start: int, size: int) -> bytes:
        """Return a part of the extent's piece without verifying it, or b"" after an error."""

    def prefetch(self, extents: list[Any]) -> None:
        """Have the system load these extents into its cache."""

    def run(self, work: Callable[[], None]) -> None:
        """Call `work` in the background, after all earlier work."""

    def wait(self) -> None:
        """Return when all background work is done."""


class PageStore:
    """Writes and reads the full pages of one machine. It refers to the pages only weakly."""

    def __init__(self, config: PagingConfig, files: Files) -> None:
        self.failure: StorageError | None = None  # the error of the last write, if it failed
        # The limit on the total size of the pages that were read back. It starts at their full
        # share of the memory budget.
        self.cache_bytes = config.share_bytes
        self._config = config
        self._files = files
        # These pages wait to be written, oldest first. Each item is (page, size), because the size
        # is still needed if the page is freed meanwhile.
        self._unwritten: deque[tuple[ReferenceType[Page], int]] = deque()
        self._added_bytes = 0  # the total size of all pages that were added
        # The value of `_added_bytes` when the background was last asked to write.
        self._submitted_bytes = 0
        self._written_bytes = 0  # the total size of the pages that have left `_unwritten`
        # The read cache has (page, size) for the pages that were read back, oldest first. `load`
        # drops the data of the oldest ones when the cache would exceed `cache_bytes`.
        self._cached: deque[tuple[ReferenceType[Page], int]] = deque()
        self._cached_bytes = 0  # the sum of the sizes in `_cached`

    def add(self, page: Page) -> None:
        """Add a finished page to those that wait to be written. Blocks if the disk is too far
        behind."""
        self._unwritten.append((ref(page), page.ends[-1]))
        self._added_bytes += page.ends[-1]
        # Start a write in the background once `write_bytes` bytes of new pages have collected.
        if self._added_bytes - self._submitted_bytes >= self._config.write_bytes:
            self.flush()
            unwritten_bytes = self._added_bytes - self._written_bytes
            # `share_bytes` is the memory budget for pages that wait to be written.
            if unwritten_bytes > self._config.share_bytes and self.failure is None:
                self._files.wait()

    def flush(self) -> None:
        """Start to write the pages that are still in memory, also after a failed write."""
        if self._unwritten:
            self._submitted_bytes = self._added_bytes
            self._files.run(self._write)

    def _write(self) -> None:
        """Write the unwritten pages in batches, and drop their bytes from memory. This runs in the
        background. After an error, the batch stays queued and `failure` is set."""
        unwritten = self._unwritten
        while unwritten:
            batch = [unwritten.popleft() for _ in range(min(len(unwritten), _PAGES_PER_WRITE_MAX))]
            pages = []
            for reference, _ in batch:
                page = reference()
                if page is not None:  # not freed yet
                    pages.append(page)
            pieces = [page.data or b"" for page in pages]
            try:
                extents = self._files.write(pieces)
            except StorageError as error:
                unwritten.extendleft(reversed(batch))
                # Store a copy, because the error's traceback would keep the pages alive.
                self.failure = type(error)(str(error))
                return
            for page, extent in zip(pages, extents, strict=True):
                page.extent = extent
                page.data = None  # only now: a reader that finds no data needs the extent
            self._written_bytes += sum(size for _, size in batch)
            self.failure = None

    def load(self, page: Page) -> bytes:
        """Read a page back, and keep it in memory for a while. Raises StorageError."""
        self._read_ahead(page)
        data = self._files.read(page.extent)
        if page.was_loaded and page.read_body is None:  # the second load
            checksums = array("I", [crc32(data[start:end]) for start, end in pairwise(page.ends)])
            page.read_body = partial(self._read_body, checksums)
        page.was_loaded = True

        # Make room in the cache by dropping the pages that were read longest ago.
        cached = self._cached
        self._cached_bytes += len(data)
        while cached and self._cached_bytes > self.cache_bytes:
            reference, size = cached.popleft()
            self._cached_bytes -= size
            oldest = reference()
            if oldest is not None:
                oldest.data = None
        cached.append((ref(page), len(data)))
        page.data = data
        return data

    def _read_body(self, checksums: array[int], page: Page, number: int) -> bytes:
        """Read one body from the page files without loading its page, and verify it."""
        start, end = page.ends[number], page.ends[number + 1]
        body = self._files.read_part(page.extent, start, end - start)
        if len(body) == end - start and crc32(body) == checksums[number]:
            return body
        return self.load(page)[start:end]  # loading the whole page reports the damage

    def _read_ahead(self, page: Page) -> None:
        """Have the system prefetch the next `read_ahead_pages` pages of the same queue.

        Pages are prefetched in batches. So nothing is done until a page in the nearer half of that
        range is neither in memory nor prefetched.
        """
        page.is_prefetched = False
        distance = self._config.read_ahead_pages
        to_prefetch = []
        for step in range(distance):
            if page.following is None:
                break
            following = page.following()  # a weak reference
            if following is None:
                break
            page = following
            if page.data is None and not page.is_prefetched:
                to_prefetch.append(page)
            elif 2 * step >= distance and not to_prefetch:
                return
        if to_prefetch:
            for page in to_prefetch:
                page.is_prefetched = True
            extents = [page.extent for page in to_prefetch]
            self._files.run(lambda: self._files.prefetch(extents))
