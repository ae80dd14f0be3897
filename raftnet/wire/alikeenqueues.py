"""The commands of a stream: ENQUEUEs, ENQUEUE_WITHs or SENDs of one message each.

Such commands are *alike* if they have the same *head*: the operation, the queue and the options. A
command with options consists of its length, the head, the count 1, a deduplication id (a text,
which may be empty), the length of the message, and the message. queuecommands.py and jobs.py have
the layouts.
"""

from collections.abc import Callable
from itertools import repeat
from struct import Struct, iter_unpack, pack
from struct import error as StructError
from typing import NamedTuple

from raftnet.errors import MalformedError
from raftnet.wire.commands import ends_of
from raftnet.wire.fields import encode_text, take_name, take_text
from raftnet.wire.operations import Operation

_U32 = Struct(">I")
_LENGTH_BYTES = _U32.size  # of a command or a message
_COUNT_OF_ONE = _U32.pack(1)
_KEEP_BYTES = 8
_OPTION_BYTES = 17  # the priority, the delay and the time to live
_EMPTY_MESSAGE = encode_text(b"") + _U32.pack(0)  # with its empty deduplication id


class Joined(NamedTuple):
    """One command that enqueues the messages of several."""

    queue: bytes
    command: bytes  # without its length


def encoder(empty: bytes) -> Callable[..., bytes]:
    """Return a function that makes a command from a message and an optional deduplication id.
    `empty` is such a command for an empty message without an id."""
    head_and_count = empty[_LENGTH_BYTES : -len(_EMPTY_MESSAGE)]
    empty_length = len(empty) - _LENGTH_BYTES
    pack_without_id = Struct(f">I{len(head_and_count)}sxI").pack  # x is the empty id
    pack_until_id = Struct(f">I{len(head_and_count)}sB").pack

    def encode(message: bytes, dedup_id: bytes = b"") -> bytes:
        size = len(message)
        if not dedup_id:
            return pack_without_id(empty_length + size, head_and_count, size) + message
        start = pack_until_id(empty_length + len(dedup_id) + size, head_and_count, len(dedup_id))
        return start + dedup_id + _U32.pack(size) + message

    return encode


def join(body: bytes, offset: int, count: int) -> Joined | None:
    """Join the commands from `offset` to the end of a request's body. The first must be an
    ENQUEUE_WITH or a SEND. Return None unless there are `count` commands, all whole and alike."""
    dedup_ids = []  # each with its length
    messages = []
    end = len(body)
    try:
        queue, head = _read_head(body, offset + _LENGTH_BYTES)
        head_and_count = head + _COUNT_OF_ONE
        id_offset = _LENGTH_BYTES + len(head_and_count)  # from the start of a command
        empty_length = len(head_and_count) + len(_EMPTY_MESSAGE)
        read_start = Struct(f">I{len(head_and_count)}sBI").unpack_from
        while offset < end:
            length, found, id_bytes, size = read_start(body, offset)
            id_start = offset + id_offset
            id_end = id_start + 1 + id_bytes
            if id_bytes:  # the message's size follows the id
                (size,) = _U32.unpack_from(body, id_end)
            if found != head_and_count or length != empty_length + id_bytes + size:
                return None
            offset += _LENGTH_BYTES + length
            dedup_ids.append(body[id_start:id_end])
            messages.append(body[offset - size : offset])
    except MalformedError, StructError:
        return None
    if offset != end or len(messages) != count:
        return None
    lengths = pack(f">{count}I", *map(len, messages))
    return Joined(queue, b"".join([head, _U32.pack(count), *dedup_ids, lengths, *messages]))


def count_alike(body: bytes, offset: int) -> tuple[bytes, int]:
    """Return the queue of the enqueue at `offset` in a request's body, and the number of commands
    from there on. That number is 0 unless all are alike. Their messages are not examined."""
    try:
        queue, head = _read_head(body, offset + _LENGTH_BYTES)
    except MalformedError:
        return b"", 0
    return queue, count_starting_with(body, offset, head + _COUNT_OF_ONE)


def count_starting_with(body: bytes, offset: int, prefix: bytes) -> int:
    """Return the number of commands from `offset` on, if each has `prefix` after its length, or
    else 0. The body must contain the length of the first."""
    total_bytes = len(body) - offset
    first_bytes = _LENGTH_BYTES + _U32.unpack_from(body, offset)[0]
    compared_bytes = _LENGTH_BYTES + len(prefix)
    if first_bytes < compared_bytes or not body.startswith(prefix, offset + _LENGTH_BYTES):
        return 0
    # The quick case: all commands have the size of the first. The struct format reads the length
    # and the prefix of each command, and skips the rest.
    if total_bytes % first_bytes == 0:
        layout = f"{compared_bytes}s{first_bytes - compared_bytes}x"
        if len({*iter_unpack(layout, memoryview(body)[offset:])}) == 1:
            return total_bytes // first_bytes
    ends = ends_of(body, offset)
    later_starts = [end + _LENGTH_BYTES for end in ends[:-1]]
    # This calls `body.startswith(prefix, start)` for each of these starts.
    if all(map(body.startswith, repeat(prefix), later_starts)):
        return len(ends)
    return 0


def _read_head(body: bytes, start: int) -> tuple[bytes, bytes]:
    """Return the queue and the head of the enqueue whose operation is at `start`."""
    queue, offset = take_name(body, start + 1)
    if body[start] == Operation.SEND:
        _, offset = take_text(body, offset)  # the group
        offset += _KEEP_BYTES
    if body[start] != Operation.ENQUEUE:
        offset += _OPTION_BYTES
    return queue, body[start:offset]
