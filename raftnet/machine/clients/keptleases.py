"""The replies to leases, as sessions keep them for retries: which deliveries were given, and not
the messages, which lie in the queue anyway.

Rules: `keep` makes such a reply out of the one that was sent, and `sent_again` a REPLY out of it,
from the leases as they are then. While they last, it is the first one again, byte for byte. A
lease that has ended is left out: its receipt is of no use, and its message is gone or with somebody
else. If none is left, the result is CANCELLED. It is not EMPTY, because that would say that the
queue is empty.

A kept reply is a REPLY of form KEPT (files.md, Session in the state). In it a LEASE that gave
messages has the status LEASED and a reference, a LEASE_WITH the status LEASED_WITH, and a list with
such a one the status LIST. Nobody is ever sent any of these.
"""

from collections.abc import Iterator
from struct import Struct

from raftnet.errors import MalformedError
from raftnet.machine.contents.leases import Lease, Leases
from raftnet.wire.commands import (
    Status,
    decode_execute_result,
    encode_execute_result,
    split_commands,
)
from raftnet.wire.operations import LISTS, Operation, select
from raftnet.wire.queueresults import encode_lease_result, encode_lease_with_result
from raftnet.wire.requests import (
    FORM_RESULTS,
    REQUEST_HEAD_BYTES,
    decode_results,
    encode_reply_results,
)
from raftnet.wire.slots import COUNTER_MASK
from raftnet.wire.transactions import decode_list

KEPT, LEASED, LIST, LEASED_WITH = 255, 255, 254, 253
_KEPT = bytes((KEPT,))
_FORM_AT = 12  # in a REPLY, behind first sequence and count
_RESULTS_AT = _FORM_AT + 1
_STATUS_AT = _RESULTS_AT + 4  # of the first result, behind its length
_COUNT_FROM = REQUEST_HEAD_BYTES - 4  # of a REQUEST's commands,
_ONE = b"\0\0\0\1"
_OPERATION_AT = REQUEST_HEAD_BYTES + 4  # and of the first of them, behind its length
_OK, _CANCELLED = int(Status.OK), int(Status.CANCELLED)
_LEASE = int(Operation.LEASE)  # all other leases have the result of a LEASE_WITH
_LEASES = select(lambda row: row.leases)
_REFERENCE = Struct(">QI")  # the first delivery, and how many: they have numbers in a row
_unpack_first = Struct(">I8xQ").unpack_from  # of a LEASE's result: count, delivery
_unpack_first_with = Struct(">8xI12xQ").unpack_from  # the same of a LEASE_WITH's
# What is behind the count of a reply to a LEASE alone: form, length, status, reference.
_pack_single = Struct(">BIBQI").pack

Result = tuple[int, bytes]
Done = tuple[list[bytes], list[Result]]  # the commands of a request, and their results


def keep(request: bytes, reply: bytes, done: Done | None = None) -> bytes:
    """What is kept of the reply to a REQUEST that was executed; both are bodies. `done`: what they
    hold, where that is at hand."""
    operation = request[_OPERATION_AT]
    if operation in _LEASES and request[_COUNT_FROM:REQUEST_HEAD_BYTES] == _ONE:
        return keep_single(reply, operation != _LEASE)
    if reply[_FORM_AT] != FORM_RESULTS:
        return reply
    commands, results = done or (split_commands(request, REQUEST_HEAD_BYTES), _results_of(reply))
    kept = _shortened(commands, results)
    if kept == results:
        return reply
    encoded = _encode(reply, kept)
    return b"".join((encoded[:_FORM_AT], _KEPT, encoded[_RESULTS_AT:]))


def keep_single(reply: bytes, is_with: bool) -> bytes:
    """The same, where the request was one LEASE, or a LEASE_WITH."""
    if reply[_FORM_AT] != FORM_RESULTS or reply[_STATUS_AT] != _OK:
        return reply
    count, delivery = (_unpack_first_with if is_with else _unpack_first)(reply, _STATUS_AT + 1)
    return reply[:_FORM_AT] + _pack_single(
        KEPT, 1 + _REFERENCE.size, LEASED_WITH if is_with else LEASED, delivery, count
    )


def _shortened(commands: list[bytes], results: list[Result]) -> list[Result]:
    """With references in the place of messages."""
    kept = []
    for command, (status, payload) in zip(commands, results, strict=True):
        operation = command[0] if command and status == _OK else 0
        if operation in _LEASES:
            is_with = operation != _LEASE
            count, delivery = (_unpack_first_with if is_with else _unpack_first)(payload)
            status = LEASED_WITH if is_with else LEASED
            payload = _REFERENCE.pack(delivery, count)
        elif operation in LISTS:
            before = decode_execute_result(payload)
            after = _shortened(decode_list(command)[1], before)
            if after != before:
                status, payload = LIST, encode_execute_result(after)
        kept.append((status, payload))
    return kept


def is_kept(reply: bytes) -> bool:
    """Whether it has to be made anew before it is sent."""
    return reply[_FORM_AT:_RESULTS_AT] == _KEPT


def sent_again(kept: bytes, leases: Leases, now_ms: int) -> bytes:
    """The REPLY to a retry, at that replicated time."""
    return _encode(kept, _restored(_results_of(kept), leases, now_ms))


def _restored(results: list[Result], leases: Leases, now_ms: int) -> list[Result]:
    """With messages in the place of references."""
    found = []
    for status, payload in results:
        if status in (LEASED, LEASED_WITH):
            delivery, count = _REFERENCE.unpack(payload)
            held = [
                lease
                for lease in map(leases.by_delivery.get, range(delivery, delivery + count))
                if lease is not None and lease.deadline_ms > now_ms
            ]
            status, payload = (
                (_OK, _encode_leased(held, status == LEASED_WITH)) if held else (_CANCELLED, b"")
            )
        elif status == LIST:
            status, payload = (
                _OK,
                encode_execute_result(_restored(decode_execute_result(payload), leases, now_ms)),
            )
        found.append((status, payload))
    return found


def _encode_leased(held: list[Lease], is_with: bool) -> bytes:
    """The result that had these leases, which were all given at one time."""
    if not is_with:
        return encode_lease_result(
            [
                (
                    lease.message.id,
                    lease.delivery,
                    lease.message.deliveries,
                    bytes(lease.message.body),
                )
                for lease in held
            ]
        )
    return encode_lease_with_result(
        held[0].taken_ms,
        [
            (
                lease.message.id,
                lease.delivery,
                lease.message.deliveries,
                lease.message.sent_ms,
                bytes(lease.message.body),
                lease.message.row_end(),
            )
            for lease in held
        ],
    )


def references(kept: bytes) -> Iterator[tuple[int, int]]:
    """Yield (first delivery, count) for each reference in such a reply. Raises MalformedError for
    one out of a snapshot that cannot have been kept."""
    for status, payload in _results_of(kept):
        results = decode_execute_result(payload) if status == LIST else [(status, payload)]
        for status, payload in results:
            if status == LIST:
                raise MalformedError("invalid snapshot: nested transaction result")
            if status in (LEASED, LEASED_WITH):
                if len(payload) != _REFERENCE.size:
                    raise MalformedError(
                        "invalid snapshot: a stored lease reply has the wrong length"
                    )
                yield _REFERENCE.unpack(payload)


def highest_delivery(kept: bytes, count_max: int) -> int:
    """Return the highest delivery number, without its slot, in a kept reply from a snapshot. Raises
    MalformedError if the reply is invalid, or a LEASE in it has more than `count_max` messages.
    """
    highest = 0
    for delivery, count in references(kept):
        if not (delivery & COUNTER_MASK and 1 <= count <= count_max):
            raise MalformedError(
                "invalid snapshot: a stored lease reply has invalid delivery numbers"
            )
        highest = max(highest, (delivery & COUNTER_MASK) + count - 1)
    if not highest:
        raise MalformedError("invalid snapshot: a stored lease reply contains no leases")
    return highest


# --- the bytes


def _results_of(reply: bytes) -> list[Result]:
    count = int.from_bytes(reply[_FORM_AT - 4 : _FORM_AT], "big")
    results, end = decode_results(reply, _RESULTS_AT, count)
    if end != len(reply):
        raise MalformedError("invalid snapshot: unexpected bytes after the results of a reply")
    return results


def _encode(like: bytes, results: list[Result]) -> bytes:
    """Another reply to the same request."""
    return encode_reply_results(int.from_bytes(like[: _FORM_AT - 4], "big"), results)
