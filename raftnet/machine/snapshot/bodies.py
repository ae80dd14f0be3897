"""Message bodies in a snapshot, where equal ones are stored once (files.md, Shared bodies).

The copies that a topic makes share one body, and must do so again after a restart. Large bodies are
numbered in the order in which they are first written. A later equal body is written as that number,
in the field of its length. Bodies in memory are compared by their bytes. Paged bodies are compared
by their place in a page, because remembering their bytes would bring them all back into memory.
"""

from array import array
from collections.abc import Sequence
from itertools import accumulate, pairwise

from raftnet.errors import MalformedError
from raftnet.machine.paging.page import SHARED_BYTES_MIN, Body, Page
from raftnet.machine.paging.pager import Pager

SHARED_SINCE = 4            # the version of the replicated state
REFERENCE = 1 << 31         # a length field from here on is this plus the number of a body


class BodyWriter:
    """The large bodies that one snapshot contains so far. With `reads_pages`, all bodies are
    compared by a digest of their bytes, so paged ones need not stay in memory."""

    def __init__(self, state_version: int, reads_pages: bool = False) -> None:
        self._reads_pages = reads_pages
        self._shares = state_version >= SHARED_SINCE
        self._next = REFERENCE
        self._in_memory: dict[bytes, int] = {}
        self._paged: dict[Page, array[int]] = {}    # by the number in the page; 0: not written

    def encode(self, body: Body) -> tuple[int, bytes]:
        """Return the length field and the bytes to write for the next body."""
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
        return length, body.__bytes__()     # faster than bytes()


def _digest(body: bytes) -> bytes:
    import hashlib  # costs the snapshot process 3 MiB, and only parcels need it
    return hashlib.blake2b(body, digest_size=32).digest()


class BodyReader:
    """The large bodies that were loaded from one snapshot so far. It pages them as it goes."""

    def __init__(self, state_version: int, pager: Pager) -> None:
        self._shares = state_version >= SHARED_SINCE
        self._pager = pager
        self._bodies: list[Body] = []
        self.taken_bytes = 0        # of the last `take_all`; len() of a paged body is slow

    def take(self, piece: bytes, offset: int, length: int, queue: bytes) -> tuple[Body, int]:
        """Return the body that has this length field, and the offset after its bytes. Without the
        name of a `queue`, a new body is not paged."""
        if length >= REFERENCE:
            if length - REFERENCE >= len(self._bodies):
                raise MalformedError("invalid snapshot: a message refers to an unknown body")
            return self._bodies[length - REFERENCE], offset
        end = offset + length
        if end > len(piece):
            raise MalformedError("invalid snapshot: a message is truncated")
        data = piece[offset:end]
        body = self._pager.page_out(queue, data) if self._pager.is_paging and queue else data
        if self._shares and length >= SHARED_BYTES_MIN:
            self._bodies.append(body)
        return body, end

    def take_all(self, piece: bytes, offset: int, lengths: Sequence[int],
                 queue: bytes) -> tuple[Sequence[Body], int]:
        """Call `take` for consecutive bodies, but faster."""
        shortest, longest = min(lengths, default=0), max(lengths, default=0)
        ends = list(accumulate(lengths, initial=offset))
        if ends[-1] > len(piece):       # some are references, or the piece is truncated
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
            self._bodies += bodies if shortest >= SHARED_BYTES_MIN else [
                body for body in bodies if len(body) >= SHARED_BYTES_MIN]
        return bodies, ends[-1]
