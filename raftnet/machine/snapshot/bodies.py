"""Message bodies in a snapshot, where equal ones are stored once (files.md, Shared bodies).

The copies that a topic makes share one bytes object, and must do so again after a restart. Large
bodies are numbered in the order in which they are first written. A later equal body is written as
that number, in the field of its length. Equality decides, so equal machines give equal snapshots.
"""

from raftnet.errors import MalformedError

SHARED_SINCE = 4            # the version of the replicated state
SHARED_BYTES_MIN = 256
REFERENCE = 1 << 31         # a length field from here on is this plus the number of a body


class BodyWriter:
    """The large bodies that one snapshot contains so far."""

    def __init__(self, state_version: int) -> None:
        self._shares = state_version >= SHARED_SINCE
        self._references: dict[bytes, int] = {}

    def encode(self, body: bytes) -> tuple[int, bytes]:
        """Return the length field and the bytes to write for the next body."""
        if self._shares and len(body) >= SHARED_BYTES_MIN:
            if reference := self._references.get(body):
                return reference, b""
            self._references[body] = REFERENCE + len(self._references)
        return len(body), body


class BodyReader:
    """The large bodies that were loaded from one snapshot so far."""

    def __init__(self, state_version: int) -> None:
        self._shares = state_version >= SHARED_SINCE
        self._bodies: list[bytes] = []

    def take(self, piece: bytes, offset: int, length: int) -> tuple[bytes, int]:
        """Return the body that has this length field, and the offset after its bytes."""
        if length >= REFERENCE:
            if length - REFERENCE >= len(self._bodies):
                raise MalformedError("invalid snapshot: a message refers to an unknown body")
            return self._bodies[length - REFERENCE], offset
        end = offset + length
        if end > len(piece):
            raise MalformedError("invalid snapshot: a message is truncated")
        body = piece[offset:end]
        if self._shares and length >= SHARED_BYTES_MIN:
            self._bodies.append(body)
        return body, end
