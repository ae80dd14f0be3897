"""Buffers: how much memory a node spends on all its clients together.

Half of it is for frames that have begun to come, each counted with its whole length. The other half
is for answers that wait because their client does not take them. So clients that do not read never
keep others from sending. Other nodes are not counted: clients can't take room from them.

Rules: a frame that finds no room is answered with BUSY, and passed over as it comes. Small ones
always find room, and the larger a frame is, the more it leaves to others. Who must end where there
is too much is for idlecheck.py to say.
"""

from typing import Generic, TypeVar

from raftnet.config import MIB, WireConfig
from raftnet.errors import ErrorCode
from raftnet.wire.frames import HEADER_BYTES
from raftnet.wire.requests import encode_error

Client = TypeVar("Client")
_SMALL_BYTES = 4 * 1024  # a greeting, a question, a short message
_LARGE_BYTES = 512 * 1024  # a full request of raftnet's own client has half of it
_NEEDLESS_BYTES = WireConfig().request_bytes_max + HEADER_BYTES  # no client needs a larger frame


class Pool(Generic[Client]):
    """One half. `sizes`: what is held for each client for which anything is."""

    def __init__(self, bytes_max: int):
        self.bytes_max = bytes_max
        self.sizes: dict[Client, int] = {}
        self.total = 0

    def count(self, client: Client, size: int) -> None:
        """So much is held for that client now."""
        self.total += size - self.sizes.get(client, 0)
        if size:
            self.sizes[client] = size
        else:
            self.sizes.pop(client, None)

    @property
    def is_over(self) -> bool:
        """Whether too much is held."""
        return self.total > self.bytes_max


class Buffers(Generic[Client]):
    """Both halves."""

    def __init__(self, bytes_max: int):
        self.frames: Pool[Client] = Pool(bytes_max // 2)
        self.answers: Pool[Client] = Pool(bytes_max // 2)
        self.wanted = 0  # the largest frame that found no room; 0 once somebody has made some
        self.busy = encode_error(
            ErrorCode.BUSY,
            "this node's receive buffers are full (they may use half of "
            f"buffer_bytes_max, which is {bytes_max / MIB:g} MiB): retry later, or send less at "
            "once; a request can have at most 2 MiB",
        )

    def admit(self, size: int) -> bool:
        """Whether a frame of that size may be held."""
        if self.has_room(size):
            return True
        self.wanted = max(self.wanted, size)
        return False

    def has_room(self, size: int) -> bool:
        """Whether one would find room."""
        parts = 1 if size <= _LARGE_BYTES else 2 if size <= _NEEDLESS_BYTES else 4
        return size <= _SMALL_BYTES or self.frames.total + size <= self.frames.bytes_max // parts

    @property
    def fuller(self) -> Pool[Client]:
        """The half of which more is used."""
        return self.frames if self.frames.total > self.answers.total else self.answers

    @property
    def is_over(self) -> bool:
        """Whether too much is held in either half."""
        answers, frames = self.answers, self.frames  # asked each turn: no calls
        return answers.total > answers.bytes_max or frames.total > frames.bytes_max
