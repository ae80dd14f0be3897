"""RESTORE, which adds messages in the state that they had elsewhere (protocol.md, RESTORE).

A command is its length (u32), its operation (1 byte) and its arguments. The encoder returns all
three. The decoders get the command without its length, and raise MalformedError.

    RESTORE   name, text origin, text reason, text group, flag delivered, u8 priority,
              u64 delay_ms, u64 ttl_ms, u64 keep_ms, u32 count, count x u32 lengths, the messages
"""

import struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import commands, fields
from raftnet.wire.operations import Operation

_NUMBERS = struct.Struct(">BQQQI")  # priority, delay_ms, ttl_ms, keep_ms, count


class RestoreOptions(NamedTuple):
    """The queue and the state that all messages of a RESTORE share."""

    queue: bytes
    origin: bytes = b""  # if not empty, the messages are dead letters of that queue
    reason: bytes = b""  # why they became dead letters
    group: bytes = b""
    delivered: bool = False  # work on the messages has begun
    priority: int = 0
    delay_ms: int = 0
    ttl_ms: int = 0  # 0: they never expire
    keep_ms: int = 0


def encode_restore(options: RestoreOptions, messages: list[bytes]) -> bytes:
    """Return a RESTORE. Its result is that of an ENQUEUE."""
    queue, origin, reason, group, delivered, *numbers = options
    return fields.encode_command(
        Operation.RESTORE,
        fields.encode_name(queue),
        *map(fields.encode_text, (origin, reason, group)),
        bytes((delivered,)),
        _NUMBERS.pack(*numbers, len(messages)),
        struct.pack(f">{len(messages)}I", *map(len, messages)),
        *messages,
    )


def take_options(command: bytes) -> tuple[RestoreOptions, int, int]:
    """Return the options of a RESTORE, the number of its messages, and their lengths' offset."""
    queue, offset = fields.take_name(command)
    origin, offset = fields.take_text(command, offset)
    reason, offset = fields.take_text(command, offset)
    group, offset = fields.take_text(command, offset)
    delivered, offset = fields.take_flag(command, offset)
    (*numbers, count), offset = fields.take(_NUMBERS, command, offset)
    if reason and not origin:
        raise MalformedError("RESTORE: only a dead letter has a reason")
    if not 0 < 4 * count <= len(command) - offset:
        raise MalformedError("RESTORE: the count does not fit")
    return RestoreOptions(queue, origin, reason, group, delivered, *numbers), count, offset


def decode_restore(command: bytes) -> tuple[RestoreOptions, list[bytes]]:
    """Return the options and the messages of a RESTORE."""
    options, count, offset = take_options(command)
    messages: list[bytes] = []
    end = len(command)
    if not commands.split_messages(command, offset, end, count, end, messages):
        raise MalformedError("RESTORE: the lengths do not fit")
    return options, messages
