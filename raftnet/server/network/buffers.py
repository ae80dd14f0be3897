"""Buffers: how much memory a node spends on all its clients together.

Half of it is for frames that have begun to arrive, each counted with its whole length. The other
half is for answers that wait because their client does not read them. So clients that do not read
never keep others from sending. Other nodes are not counted, so clients cannot take room from them.

A frame that finds no room is answered with BUSY, and discarded as it arrives. Small frames always
find room, and the larger a frame is, the more room it must leave for others. If too much memory is
held, idlecheck.py decides which connections are closed.
"""

from raftnet.config import MIB, WireConfig
from raftnet.errors import ErrorCode
from raftnet.wire.frames import HEADER_BYTES
from raftnet.wire.requests import encode_error

_SMALL_BYTES_MAX = 4 * 1024  # enough for a greeting, a status request or a short message
_MEDIUM_BYTES_MAX = 512 * 1024  # a full request of raftnet's own client is half as large
# No client needs a larger frame.
_REQUEST_FRAME_BYTES_MAX = WireConfig().request_bytes_max + HEADER_BYTES


class Pool[Client]:
    """One half of the buffers: the bytes that are held for each client, and their total."""

    def __init__(self, bytes_max: int):
        self.bytes_max = bytes_max
        self.sizes: dict[Client, int] = {}  # without the clients that hold nothing
        self.total = 0

    def count(self, client: Client, size: int) -> None:
        """Record that `size` bytes are held for a client, in place of its previous amount."""
        self.total += size - self.sizes.get(client, 0)
        if size:
            self.sizes[client] = size
        else:
            self.sizes.pop(client, None)

    @property
    def is_over(self) -> bool:
        """Whether too much is held."""
        return self.total > self.bytes_max


class Buffers[Client]:
    """The two pools: one for incoming frames, and one for waiting answers."""

    def __init__(self, bytes_max: int):
        self.frames: Pool[Client] = Pool(bytes_max // 2)
        self.answers: Pool[Client] = Pool(bytes_max // 2)
        self.wanted = 0  # the size of the largest frame that found no room; IdleCheck resets it
        self.busy = encode_error(
            ErrorCode.BUSY,
            "this node's receive buffers are full (they may use half of "
            f"buffer_bytes_max, which is {bytes_max / MIB:g} MiB): retry later, or send less at "
            "once; a request can have at most 2 MiB",
        )

    def admit(self, size: int) -> bool:
        """Return whether a frame of `size` bytes may be held.

        If not, record its size in `wanted`, so that IdleCheck can close stalled clients for it.
        """
        if self.has_room(size):
            return True
        self.wanted = max(self.wanted, size)
        return False

    def has_room(self, size: int) -> bool:
        """Return whether an incoming frame of `size` bytes fits.

        A small frame always does. A medium one may fill the pool, a large one half of it, and one
        that is larger than any valid request only a quarter.
        """
        if size <= _SMALL_BYTES_MAX:
            return True
        if size <= _MEDIUM_BYTES_MAX:
            limit = self.frames.bytes_max
        elif size <= _REQUEST_FRAME_BYTES_MAX:
            limit = self.frames.bytes_max // 2
        else:
            limit = self.frames.bytes_max // 4
        return self.frames.total + size <= limit

    @property
    def fuller(self) -> Pool[Client]:
        """The pool that holds more bytes."""
        if self.frames.total > self.answers.total:
            return self.frames
        return self.answers

    @property
    def is_over(self) -> bool:
        """Whether too much is held in either pool."""
        # This runs in every turn, so it avoids the calls of `Pool.is_over`.
        answers = self.answers
        frames = self.frames
        return answers.total > answers.bytes_max or frames.total > frames.bytes_max
