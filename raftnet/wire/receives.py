"""RECEIVE and SETTLE: leases with the options that SQS needs (protocol.md, Leases with options).

As in commands.py, an encoder returns a command with its length and a decoder takes it without.
Decoders raise MalformedError.

    RECEIVE     the arguments of a LEASE, u8 options
    SETTLE      name, flag acknowledges, u64 lease_ms, text reason, u32 count, that many receipts
"""

import struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields, queuecommands, queueresults
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Event

LATE, BATCH = 1, 2  # the options of a RECEIVE; part of the protocol
OPTIONS_MAX = LATE | BATCH
_LEASE = struct.Struct(">IIQ")  # count, wait, lease
_U64 = struct.Struct(">Q")
_HEAD = struct.Struct(">QI")  # of a result: the time, the count
_BODY_AT = 28  # in a row, after the id, the delivery, the deliveries and the enqueue time
_NO_TAGS = bytes(9)


class Settle(NamedTuple):
    """The arguments of a SETTLE."""

    queue: bytes
    receipts: list[tuple[int, int]]
    lease_ms: int | None  # None acknowledges the messages, and 0 returns them
    reason: bytes = b""  # for the history of returned messages


class Past(NamedTuple):
    """The fields that the option LATE adds to the row of a delivered message."""

    origin: bytes
    history: tuple[Event, ...]


def encode_receive(
    queue: bytes, count: int, wait_ms: int, lease_ms: int, consumer: bytes, options: int
) -> bytes:
    """Return a RECEIVE. Its result is that of a LEASE_WITH."""
    return fields.encode_command(
        Operation.RECEIVE,
        fields.encode_name(queue),
        _LEASE.pack(count, wait_ms, lease_ms),
        fields.encode_text(consumer),
        bytes((options,)),
    )


def decode_receive(command: bytes) -> tuple[bytes, int, int, int, bytes, int]:
    """Return the arguments of `encode_receive`."""
    arguments = queuecommands.decode_lease(command[:-1])
    if not 1 <= command[-1] <= OPTIONS_MAX:
        raise MalformedError(f"RECEIVE: the options must be 1 to {OPTIONS_MAX}, not {command[-1]}")
    return *arguments, command[-1]


def encode_settle(settle: Settle) -> bytes:
    """Return a SETTLE. Its result is that of an ACK."""
    return fields.encode_command(
        Operation.SETTLE,
        fields.encode_name(settle.queue),
        bytes((settle.lease_ms is None,)),
        _U64.pack(settle.lease_ms or 0),
        fields.encode_text(settle.reason),
        queuecommands.encode_receipts(settle.receipts),
    )


def decode_settle(command: bytes) -> Settle:
    """Return the arguments of a SETTLE."""
    queue, offset = fields.take_name(command)
    acknowledges, offset = fields.take_flag(command, offset)
    (lease_ms,), offset = fields.take(_U64, command, offset)
    reason, offset = fields.take_text(command, offset)
    if acknowledges and lease_ms:
        raise MalformedError("SETTLE: an acknowledgement must have a lease_ms of 0")
    return Settle(
        queue,
        queuecommands.take_receipts(command, offset),
        None if acknowledges else lease_ms,
        reason,
    )


def encode_row_end(tags: bytes, origin: bytes, history: tuple[Event, ...]) -> bytes:
    """Return the bytes after the message in a row of a RECEIVE with the option LATE."""
    return (tags or _NO_TAGS) + fields.encode_text(origin) + queueresults.encode_history(history)


def decode_pasts(payload: bytes) -> tuple[int, list[Past]]:
    """Return the cluster time in the result of such a RECEIVE, and the Past of each message."""
    (now_ms, _), offset = fields.take(_HEAD, payload, 0)
    pasts = []
    while offset < len(payload):
        row, offset = fields.take_counted(payload, offset)
        _, at = fields.take_text(row, fields.take_counted(row, _BODY_AT)[1])  # the group
        origin, at = fields.take_text(row, at + _U64.size)
        pasts.append(Past(origin, queueresults.take_history(row, at)[0]))
    return now_ms, pasts
