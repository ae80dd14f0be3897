"""The commands that cancel and promote single messages (protocol.md, Single messages).

To *promote* a delayed message is to end its delay (PROMOTE) or set a new one (PROMOTE_WITH).

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

    CANCEL_MESSAGES, PROMOTE    name, u32 count, count x u64 (message ids)
    PROMOTE_WITH                name, u64 delay_ms, flag since_enqueue, u32 count, count x u64

The result has a byte for each id, in the layout of an ACK's result.
"""

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields, queueresults
from raftnet.wire.operations import Operation

_U32 = struct.Struct(">I")
_DELAY = struct.Struct(">QB")  # delay_ms, since_enqueue


class IdOutcome(IntEnum):
    """How the command ended for one id. Part of the protocol: never renumber."""

    DONE = 0
    UNKNOWN = 1  # the queue has no such message
    LEASED = 2
    # Only PROMOTE and PROMOTE_WITH have the following outcomes.
    READY = 3  # the message is ready already
    BEHIND = 4  # the message waits for its turn in its group


class NewDelay(NamedTuple):
    """The delay of a PROMOTE_WITH. It starts now, or at the enqueue of each message."""

    delay_ms: int
    since_enqueue: bool = False


NO_DELAY = NewDelay(0)


def encode_cancel_messages(queue: bytes, ids: Sequence[int]) -> bytes:
    """Return a command that removes these messages unless they are leased."""
    return _encode(Operation.CANCEL_MESSAGES, queue, ids)


def encode_promote(queue: bytes, ids: Sequence[int], delay: NewDelay = NO_DELAY) -> bytes:
    """Return a command that ends the delay of these messages, or replaces it."""
    if delay.delay_ms:
        return _encode(Operation.PROMOTE_WITH, queue, ids, _DELAY.pack(*delay))
    return _encode(Operation.PROMOTE, queue, ids)


def _encode(operation: Operation, queue: bytes, ids: Sequence[int], delay: bytes = b"") -> bytes:
    """Return any of the three commands. `delay` is the packed delay of a PROMOTE_WITH."""
    return fields.encode_command(
        operation, fields.encode_name(queue), delay, struct.pack(f">I{len(ids)}Q", len(ids), *ids)
    )


def decode_ids(command: bytes) -> tuple[bytes, tuple[int, ...]]:
    """Return the queue and the ids of a CANCEL_MESSAGES, PROMOTE or PROMOTE_WITH."""
    queue, offset = fields.take_name(command)
    if command[0] == Operation.PROMOTE_WITH:
        offset += _DELAY.size  # skip the delay
    return queue, _take_ids(command, offset)


def _take_ids(command: bytes, offset: int) -> tuple[int, ...]:
    """Return the message ids that end a command. Their count is at `offset`."""
    (count,), offset = fields.take(_U32, command, offset)
    if not count or len(command) - offset != 8 * count:  # an id has 8 bytes
        raise MalformedError("the count of message ids does not fit")
    return struct.unpack_from(f">{count}Q", command, offset)


def decode_promote_with(command: bytes) -> tuple[bytes, tuple[int, ...], NewDelay]:
    """Return the queue, the ids and the delay of a PROMOTE_WITH."""
    queue, offset = fields.take_name(command)
    # With the flag `since_enqueue`, the delay counts from each message's enqueue, not from now.
    (delay_ms, since_enqueue), offset = fields.take(_DELAY, command, offset)
    if since_enqueue > 1:
        raise MalformedError("a flag must be 0 or 1")
    return queue, _take_ids(command, offset), NewDelay(delay_ms, bool(since_enqueue))


def decode_id_outcomes(payload: bytes) -> list[IdOutcome]:
    """Return the outcome for each message id, from the result of any of the three commands."""
    try:
        return list(map(IdOutcome, queueresults.decode_outcomes_result(payload)))
    except ValueError as error:
        raise MalformedError(f"the reply has an invalid outcome: {error}") from error
