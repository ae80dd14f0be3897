"""THROTTLE, the leader's command that limits how much stored messages may grow (peers.md,
Internal commands).

While the throttle is on, each delivery costs its queue a *credit*. The command's arguments are an
*allowance*, which says how many credits the queues may draw.

    THROTTLE  u64 spare, u32 few, u32 queues, u64 reply_bytes
"""

import struct
from typing import NamedTuple

from raftnet.wire import fields
from raftnet.wire.operations import Operation

LAYOUT = struct.Struct(">QIIQ")


class Allowance(NamedTuple):
    """The credits that queues may draw until the next THROTTLE. A credit pays for one delivery."""

    spare: int = 0  # the shared credits; a queue draws a quarter of those that are left
    few: int = 0  # the fewest credits that a queue draws; 0: nothing is throttled
    queues: int = 0  # how many queues may draw credits
    reply_bytes: int = 0  # the limit of stored replies, if it is below kept_reply_bytes_max


def encode_throttle(allowance: Allowance) -> bytes:
    """Return a THROTTLE command. Only the leader may send it, and no client."""
    return fields.encode_command(Operation.THROTTLE, LAYOUT.pack(*allowance))


def decode_throttle(command: bytes) -> Allowance:
    """Return the allowance in a THROTTLE. Raises MalformedError."""
    # The command comes without its length, so the arguments follow the operation's byte.
    return Allowance(*fields.take_rest(LAYOUT, command, 1))
