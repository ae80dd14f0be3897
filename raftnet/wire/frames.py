"""The frame: 16 bytes of header and a body (protocol.md, Frame).

Rules: a frame stands alone and is bounded; its length is checked before anything is kept or
allocated for it. The reader takes bytes in any slicing and gives every complete frame at once. What
the bodies mean is in requests.py and wire/raftmessages.py.
"""

import struct
from collections.abc import Callable
from enum import IntEnum
from zlib import crc32

from raftnet.errors import ErrorCode, FrameError

VERSION = 1
HEADER = struct.Struct(">IIBBHI")   # length, checksum, version, kind, zero, request id
HEADER_BYTES = HEADER.size          # 16: one line of a hex dump
LENGTH_COUNTS_FROM = 4              # the length counts the bytes after itself
CHECKED_FROM = 8                    # the checksum covers the bytes from here on
FRAME_BYTES_MAX = 8 * 1024 * 1024   # header included
_PACK_CHECKED = struct.Struct(">BBHI").pack
_PACK_LEAD = struct.Struct(">II").pack
_UNPACK = HEADER.unpack_from


class Kind(IntEnum):
    """Every kind of frame. Part of the protocol: never renumber."""

    HELLO = 1
    HELLO_REPLY = 2
    ERROR = 3
    AUTH = 4
    AUTH_REPLY = 5
    REQUEST = 16
    REPLY = 17
    READ = 18
    READ_REPLY = 19
    LOG = 20
    LOG_REPLY = 21
    STATUS = 22
    STATUS_REPLY = 23
    TAKE_SNAPSHOT = 24
    SNAPSHOT_TAKEN = 25
    READ_SNAPSHOT = 26
    SNAPSHOT_PART = 27
    WATCH = 28
    WATCH_EVENT = 29
    UNWATCH = 30
    LINE_UP = 31
    TURN = 32
    JOIN = 48
    JOIN_REPLY = 49
    INVITE = 50
    INVITE_REPLY = 51
    CHANGE = 52
    CHANGE_REPLY = 53
    MEMORY = 54
    MEMORY_REPLY = 55
    STATISTICS = 56
    STATISTICS_REPLY = 57
    BODIES = 58
    BODIES_REPLY = 59
    SURVEY = 60
    PRE_VOTE = 64
    PRE_VOTE_REPLY = 65
    VOTE = 66
    VOTE_REPLY = 67
    APPEND = 68
    APPEND_REPLY = 69
    HEARTBEAT = 70
    HEARTBEAT_REPLY = 71
    TIMEOUT_NOW = 72
    SNAPSHOT = 73
    SNAPSHOT_REPLY = 74


PEER_KINDS_FROM = 64                # from here on: messages between nodes, after a HELLO only


def encode_frame(kind: int, request_id: int, body: bytes) -> bytes:
    """One frame. `request_id` (0 to 2**32 - 1) comes back in the reply."""
    assert HEADER_BYTES + len(body) <= FRAME_BYTES_MAX, "callers bound their bodies"
    checked = _PACK_CHECKED(VERSION, kind, 0, request_id)
    lead = _PACK_LEAD(12 + len(body), crc32(body, crc32(checked)))
    return b"".join((lead, checked, body))


class FrameReader:
    """Bytes in, all complete frames out, as tuples (kind, request_id, body).

    After a damaged frame `error` is set, and no more is read: where the next frame begins cannot be
    known. `offset` is then the position, in all bytes fed so far, of the frame that failed.

    `may_hold(begin, size)`, if set, is asked about each frame that is not complete: its bytes so
    far, and its length as far as that is known. Where it says no, the frame is passed over as it
    comes, and nothing of it is kept. Once it has come, may_hold(b"", 0) tells so.
    """

    __slots__ = ("_pieces", "_held", "_need", "error", "offset", "_bytes_max", "may_hold",
                 "_passes_over")

    def __init__(self, bytes_max: int = FRAME_BYTES_MAX):
        self._pieces: list[bytes] = []      # fed and not yet framed
        self._held = 0                      # their length
        self._need = HEADER_BYTES           # nothing can be done with fewer
        self._bytes_max = bytes_max
        self.error: FrameError | None = None
        self.offset = 0
        self.may_hold: Callable[[bytes, int], bool] | None = None
        self._passes_over = False

    @property
    def held(self) -> int:
        """How many bytes of an unfinished frame have come."""
        return self._held

    def feed(self, data: bytes) -> list[tuple[int, int, bytes]]:
        """Take bytes, give the frames that are complete with them."""
        frames: list[tuple[int, int, bytes]] = []
        if self._held or self.error is not None:
            data = self._with_held(data)
        start, end = 0, len(data)
        while (behind := start + HEADER_BYTES) <= end:
            length, checksum, version, kind, _, request_id = _UNPACK(data, start)
            stop = start + length + LENGTH_COUNTS_FROM
            if stop > end or stop < behind or stop - start > self._bytes_max:
                self._check_length(length + LENGTH_COUNTS_FROM)
                break
            body = data[behind:stop]
            if crc32(body, crc32(data[start + CHECKED_FROM:behind])) != checksum:
                self.error = FrameError("the frame's checksum does not match its contents")
                break
            if version != VERSION:
                self.error = FrameError(f"unsupported protocol version {version} (expected "
                                        f"{VERSION})",
                                        ErrorCode.WRONG_VERSION)
                break
            frames.append((kind, request_id, body))
            if stop == end:
                self.offset += end
                return frames
            start = stop
        self.offset += start
        if start < end and self.error is None:
            self._held = end - start
            self._hold(data[start:])
        return frames

    def _hold(self, piece: bytes) -> None:
        """The beginning of a frame."""
        if self.may_hold is None or self.may_hold(piece, self._need):
            self._pieces = [piece]
        else:
            self._passes_over = True

    def _with_held(self, data: bytes) -> bytes:
        """The bytes of the unfinished frame and these; none where it is not complete yet."""
        if self.error is not None:
            return b""
        if self._passes_over:
            return self._pass_over(data)
        self._pieces.append(data)
        self._held += len(data)
        if self._held < self._need:
            return b""
        pieces, self._pieces = self._pieces, []
        self._held, self._need = 0, HEADER_BYTES
        if self.may_hold is not None:
            self.may_hold(b"", 0)
        return b"".join(pieces)

    def _pass_over(self, data: bytes) -> bytes:
        """What comes behind the frame that nobody wants."""
        missing = self._need - self._held
        if len(data) < missing:
            self._held += len(data)
            return b""
        self.offset += self._need
        self._held, self._need, self._passes_over = 0, HEADER_BYTES, False
        if self.may_hold is not None:
            self.may_hold(b"", 0)
        return data[missing:]

    def _check_length(self, need: int) -> None:
        """Of a frame that is not complete: wait for so many bytes, if that is allowed."""
        if HEADER_BYTES <= need <= self._bytes_max:
            self._need = need
        else:
            self.error = FrameError(_describe_length(need, self._bytes_max))


def _describe_length(need: int, bytes_max: int) -> str:
    """What is wrong with a length that no frame may have: mostly, that there is no frame."""
    begins = (need - LENGTH_COUNTS_FROM).to_bytes(LENGTH_COUNTS_FROM, "big")
    if begins.isascii() and begins.decode().isprintable():
        server = ", like a web server's response" if begins == b"HTTP" else ""
        return ("the other side does not use the raftnet protocol: its data starts with "
                f"{begins.decode()!r}{server}")
    return f"a frame must be {HEADER_BYTES} to {bytes_max} bytes long, not {need}"
