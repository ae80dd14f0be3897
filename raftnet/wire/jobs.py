"""The commands for groups and results, and the key in which a job's state is stored.

A SEND enqueues messages, which may have a group and keep their results. An ACK_WITH acknowledges a
message, and stores the result of its job in a key. A *receipt* is (message id, delivery number).

A command is its length (u32), its operation (1 byte) and its arguments. An encoder returns all
three. A decoder gets the command without its length, so the arguments start at offset 1. Each
`take` function returns a value and the offset after it. Decoders raise MalformedError.

    SEND      name, text group, u64 keep_ms, then the rest of an ENQUEUE_WITH
    ACK_WITH  flag failed, u32 length, the result, u32 count (always 1), the receipt
"""

import struct
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire import fields, queuecommands
from raftnet.wire.operations import Operation
from raftnet.wire.reservedkeys import RESULT

# The states of a job. The state is the first line of the value of the job's key.
PENDING = b"pending"
DONE = b"done"
FAILED = b"failed"
STATE_BYTES_MAX = len(FAILED) + 1  # the most bytes that precede the result in that value
RESULT_FOLDER = RESULT.folder_bytes
JOB_QUEUE_BYTES_MAX = 229  # leaves room in a key for RESULT_FOLDER and any id
_U64 = struct.Struct(">Q")


class Send(NamedTuple):
    """The arguments of an enqueue. All messages share the options."""

    queue: bytes
    messages: list[bytes]
    priority: int = 0
    delay_ms: int = 0
    ttl_ms: int = 0
    dedup_ids: list[bytes] | None = None  # one for each message; b"" for a message without one
    group: bytes = b""
    keep_ms: int = 0  # how long results are kept; above 0, the messages are jobs


def encode_send(send: Send) -> bytes:
    """Return a SEND command. Its result has the same layout as that of an ENQUEUE_WITH."""
    return fields.encode_command(
        Operation.SEND,
        fields.encode_name(send.queue),
        fields.encode_text(send.group),
        _U64.pack(send.keep_ms),
        *queuecommands.encode_with_options(
            send.messages, send.priority, send.delay_ms, send.ttl_ms, send.dedup_ids
        ),
    )


def decode_send(command: bytes) -> Send:
    """Return the arguments of a SEND."""
    queue, offset = fields.take_name(command)
    group, offset = fields.take_text(command, offset)
    (keep_ms,), offset = fields.take(_U64, command, offset)
    priority, delay_ms, ttl_ms, dedup_ids, messages = queuecommands.take_with_options(
        command, offset, "SEND"
    )
    return Send(queue, messages, priority, delay_ms, ttl_ms, dedup_ids, group, keep_ms)


def encode_ack_with(receipt: tuple[int, int], result: bytes, failed: bool = False) -> bytes:
    """Return an ACK_WITH command, which stores the job's `result`. It is answered like an ACK."""
    return fields.encode_command(
        Operation.ACK_WITH,
        bytes((failed,)),
        fields.encode_counted(result),
        queuecommands.encode_receipts([receipt]),
    )


def decode_ack_with(command: bytes) -> tuple[tuple[int, int], bytes, bool]:
    """Return the receipt and the result in an ACK_WITH, and whether the job failed."""
    failed, offset = fields.take_flag(command, 1)
    result, offset = fields.take_counted(command, offset)
    receipts = queuecommands.take_receipts(command, offset)
    if len(receipts) != 1:
        raise MalformedError(f"ACK_WITH takes one receipt, not {len(receipts)}")
    return receipts[0], result, failed


def job_key(queue: bytes, message_id: int) -> bytes:
    """Return the key that holds a job's state, such as `mail/jobs/7`."""
    return b"%b%b%d" % (queue, RESULT_FOLDER, message_id)


def queue_of_job_key(key: bytes) -> bytes:
    """Return the queue in a key that `job_key` could have returned, and b"" for any other key."""
    queue, _, message_id = key.rpartition(RESULT_FOLDER)
    if message_id.isdigit():
        return queue
    return b""


def encode_job_value(state: bytes, text: bytes) -> bytes:
    """Return the value of a job's key. `text` is the result, or the reason for a failure."""
    if text:
        return b"%b\n%b" % (state, text)
    return state


def decode_job_value(value: bytes) -> tuple[bytes, bytes]:
    """Return the state and the text in the value of a job's key.

    Neither is checked, because users may have stored any value in the key.
    """
    state, _, text = value.partition(b"\n")
    return state, text
