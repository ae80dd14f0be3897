"""RECEIVE and SETTLE: leases with the options that SQS needs (protocol.md, Leases with options).

RECEIVE leases messages. With the option LATE, a receipt stays valid after its lease has expired,
and each message comes with its *past*: its history, and the queue that a dead letter came from.
SETTLE acknowledges messages, returns them or extends their leases, and accepts such late receipts.

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

    RECEIVE     the arguments of a LEASE, u8 options
    SETTLE      name, flag acknowledges, u64 lease_ms, text reason, u32 count, that many receipts
"""

import struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields, queuecommands, queueresults
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Event

# The options of a RECEIVE, as bits. Part of the protocol.
LATE = 1  # a receipt stays usable after its lease has expired, until the next delivery
BATCH = 2  # one consumer may get several messages of a group
OPTIONS_MAX = LATE | BATCH
_LEASE = struct.Struct(">IIQ")  # count, wait, lease
_U64 = struct.Struct(">Q")
_HEAD = struct.Struct(">QI")  # the start of a result: time, count
_BODY_AT = 28  # the body's offset in a row, after the id, delivery, deliveries and enqueue time
_NO_TAGS = bytes(9)  # an empty group, and a keep_ms of 0


class Settle(NamedTuple):
    """The arguments of a SETTLE."""

    queue: bytes
    receipts: list[tuple[int, int]]
    lease_ms: int | None  # None acknowledges the messages, and 0 returns them
    reason: bytes = b""  # for the history of returned messages


class Past(NamedTuple):
    """The fields that the option LATE adds to the row of a delivered message."""

    origin: bytes  # the queue that a dead letter came from; otherwise empty
    history: tuple[Event, ...]


def encode_receive(
    queue: bytes, count: int, wait_ms: int, lease_ms: int, consumer: bytes, options: int
) -> bytes:
    """Return a RECEIVE command. Its result has the same layout as that of a LEASE_WITH.

    `options` has the bits LATE and BATCH. BATCH lets one consumer get several messages of a group.
    """
    return fields.encode_command(
        Operation.RECEIVE,
        fields.encode_name(queue),
        _LEASE.pack(count, wait_ms, lease_ms),
        fields.encode_text(consumer),
        bytes((options,)),
    )


def decode_receive(command: bytes) -> tuple[bytes, int, int, int, bytes, int]:
    """Return the queue, count, wait_ms, lease_ms, consumer and options of a RECEIVE."""
    lease_arguments = queuecommands.decode_lease(command[:-1])
    options = command[-1]
    if not 1 <= options <= OPTIONS_MAX:
        raise MalformedError(f"RECEIVE: the options must be 1 to {OPTIONS_MAX}, not {options}")
    return *lease_arguments, options


def encode_settle(settle: Settle) -> bytes:
    """Return a SETTLE command. Like an ACK, it is answered with an outcome for each receipt."""
    return fields.encode_command(
        Operation.SETTLE,
        fields.encode_name(settle.queue),
        bytes((settle.lease_ms is None,)),  # the flag `acknowledges`: set if there is no new lease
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
    receipts = queuecommands.take_receipts(command, offset)
    if acknowledges:
        lease_ms = None  # this is how a Settle expresses an acknowledgement
    return Settle(queue, receipts, lease_ms, reason)


def encode_row_end(tags: bytes, origin: bytes, history: tuple[Event, ...]) -> bytes:
    """Return the bytes that follow a message's body in the result of a RECEIVE with LATE.

    These are the message's tags and its past. `tags` has its group and the time for which its
    result is kept, already encoded. It is empty if the message has neither.
    """
    return (tags or _NO_TAGS) + fields.encode_text(origin) + queueresults.encode_history(history)


def decode_pasts(payload: bytes) -> tuple[int, list[Past]]:
    """Return the cluster time, and each message's Past, from the result of a RECEIVE with LATE."""
    (now_ms, _), offset = fields.take(_HEAD, payload, 0)
    pasts = []
    while offset < len(payload):
        # Each message has a row: some numbers, the body, the group, keep_ms, and then the past.
        row, offset = fields.take_counted(payload, offset)
        group_at = fields.take_counted(row, _BODY_AT)[1]  # skip the body
        _, keep_ms_at = fields.take_text(row, group_at)
        origin, history_at = fields.take_text(row, keep_ms_at + _U64.size)
        history, _ = queueresults.take_history(row, history_at)
        pasts.append(Past(origin, history))
    return now_ms, pasts
