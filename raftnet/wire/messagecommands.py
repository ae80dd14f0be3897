"""The commands that cancel and promote single messages (protocol.md, Single messages).

As in commands.py, an encoder returns a command with its length and a decoder takes it without.
Decoders raise MalformedError.

    CANCEL_MESSAGES, PROMOTE    name, u32 count, count x u64 (message ids)

The result has a byte for each id, in the layout of an ACK's result.
"""

import struct
from collections.abc import Sequence
from enum import IntEnum

from raftnet.errors import MalformedError
from raftnet.wire import fields, queueresults
from raftnet.wire.operations import Operation

_U32 = struct.Struct(">I")


class IdOutcome(IntEnum):
    """How the command ended for one id. Part of the protocol: never renumber."""

    DONE = 0
    UNKNOWN = 1             # the queue has no such message
    LEASED = 2
    READY = 3               # of PROMOTE only
    BEHIND = 4              # of PROMOTE only


def encode_cancel_messages(queue: bytes, ids: Sequence[int]) -> bytes:
    """Return a command that removes these messages unless they are leased."""
    return _encode(Operation.CANCEL_MESSAGES, queue, ids)


def encode_promote(queue: bytes, ids: Sequence[int]) -> bytes:
    """Return a command that ends the delay of these messages."""
    return _encode(Operation.PROMOTE, queue, ids)


def _encode(operation: Operation, queue: bytes, ids: Sequence[int]) -> bytes:
    return fields.encode_command(operation, fields.encode_name(queue),
                                 struct.pack(f">I{len(ids)}Q", len(ids), *ids))


def decode_ids(command: bytes) -> tuple[bytes, tuple[int, ...]]:
    """Return the queue and the ids of a CANCEL_MESSAGES or PROMOTE."""
    queue, offset = fields.take_name(command)
    (count,), offset = fields.take(_U32, command, offset)
    if not count or len(command) - offset != 8 * count:
        raise MalformedError("the count of message ids does not fit")
    return queue, struct.unpack_from(f">{count}Q", command, offset)


def decode_id_outcomes(payload: bytes) -> list[IdOutcome]:
    """Return the outcome for each id."""
    try:
        return list(map(IdOutcome, queueresults.decode_outcomes_result(payload)))
    except ValueError as error:
        raise MalformedError(f"the reply has an invalid outcome: {error}") from error
