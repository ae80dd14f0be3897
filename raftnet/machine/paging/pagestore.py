"""PageStore: writes full pages to the page files in the background, and reads them back.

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
        """Return the piece that was written there, verified. Raises StorageError."""

    def read_part(self, extent: Any, start: int, size: int) -> bytes:
        """Return a part of that piece, not verified; b"" after an error."""

    def prefetch(self, extents: list[Any]) -> None:
        """Have the system load these extents into its cache."""

    def run(self, work: Callable[[], None]) -> None:
        """Do this in the background, after all earlier work."""

    def wait(self) -> None:
        """Return when all background work is done."""


class PageStore:
    """The full pages of one machine. It refers to them only weakly."""

    def __init__(self, config: PagingConfig, files: Files) -> None:
        self.failure: StorageError | None = None  # of the last write
        self.cache_bytes = config.share_bytes  # for pages that were read back
        self._config = config
        self._files = files
        self._unwritten: deque[tuple[ReferenceType[Page], int]] = deque()  # with their sizes
        self._added_bytes = self._flushed_bytes = self._written_bytes = 0  # totals
        self._cached: deque[tuple[ReferenceType[Page], int]] = deque()  # read back, in order
        self._cached_bytes = 0

    def add(self, page: Page) -> None:
        """Take a page that gets no more bodies. Waits if the disk is too far behind."""
        self._unwritten.append((ref(page), page.ends[-1]))
        self._added_bytes += page.ends[-1]
        if self._added_bytes - self._flushed_bytes >= self._config.write_bytes:
            self.flush()
            if (
                self._added_bytes - self._written_bytes > self._config.share_bytes
                and self.failure is None
            ):
                self._files.wait()

    def flush(self) -> None:
        """Start to write the pages that are still in memory, also after a failed write."""
        if self._unwritten:
            self._flushed_bytes = self._added_bytes
            self._files.run(self._write)

    def _write(self) -> None:
        unwritten = self._unwritten
        while unwritten:
            batch = [unwritten.popleft() for _ in range(min(len(unwritten), _PAGES_PER_WRITE_MAX))]
            pages = [page for reference, _ in batch if (page := reference()) is not None]
            pieces = [page.data or b"" for page in pages]
            try:
                extents = self._files.write(pieces)
            except StorageError as error:
                unwritten.extendleft(reversed(batch))
                self.failure = type(error)(str(error))  # its traceback would hold the pages
                return
            for page, extent in zip(pages, extents, strict=True):
                page.extent = extent
                page.data = None  # last, because a reader then uses the extent
            self._written_bytes += sum(size for _, size in batch)
            self.failure = None

    def load(self, page: Page) -> bytes:
        """Read a page back, and keep it in memory for a while. Raises StorageError."""
        self._read_ahead(page)
        data = self._files.read(page.extent)
        if page.was_loaded and page.read_body is None:
            page.read_body = partial(
                self._read_body,
                array("I", [crc32(data[start:end]) for start, end in pairwise(page.ends)]),
            )
        page.was_loaded = True
        cached = self._cached
        self._cached_bytes += len(data)
        while cached and self._cached_bytes > self.cache_bytes:
            reference, size = cached.popleft()
            self._cached_bytes -= size
            if (oldest := reference()) is not None:
                oldest.data = None
        cached.append((ref(page), len(data)))
        page.data = data
        return data

    def _read_body(self, checksums: "array[int]", page: Page, number: int) -> bytes:
        start, end = page.ends[number], page.ends[number + 1]
        body = self._files.read_part(page.extent, start, end - start)
        if len(body) == end - start and crc32(body) == checksums[number]:
            return body
        return self.load(page)[start:end]  # which reports the damage

    def _read_ahead(self, page: Page) -> None:
        """Prefetch the pages after this one, once half of the distance is not prefetched."""
        page.is_prefetched = False
        distance = self._config.read_ahead_pages
        missing = []
        for number in range(distance):
            following = None if page.following is None else page.following()
            if following is None:
                break
            page = following
            if page.data is None and not page.is_prefetched:
                missing.append(page)
            elif 2 * number >= distance and not missing:
                return
        if missing:
            for page in missing:
                page.is_prefetched = True
            extents = [page.extent for page in missing]
            self._files.run(lambda: self._files.prefetch(extents))
