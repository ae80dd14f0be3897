"""The short form in which a session stores the reply to a lease, for a retry of the request.

Each leased message gets a *delivery number*, and the messages of one lease command get consecutive
numbers. A *kept reply* omits the messages, which are in the queue anyway. In their place it has a
*reference*: the first delivery number and the count. `keep` converts the reply that was sent to
this form. `sent_again` rebuilds a REPLY from it, using the leases as they are at that time. While
the leases last, the rebuilt reply equals the original byte for byte. A lease that has ended is left
out: its receipt is useless, and its message is gone or leased to another consumer. If no lease is
left, the result is CANCELLED. It is not EMPTY, because that would say that the queue is empty.

The *form* of a REPLY is a byte that says what follows, usually FORM_RESULTS. A kept reply has the
form KEPT (files.md, Session in the state). In it, a LEASE that returned messages has the status
LEASED and a reference, a LEASE_WITH has the status LEASED_WITH, and a transaction that contains
either has the status LIST. These values are never sent to a client. Constants whose names end in
`_AT` are byte offsets.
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

KEPT = 255  # the form of a kept reply
LEASED, LIST, LEASED_WITH = 255, 254, 253  # the statuses that occur only in a kept reply
_KEPT_FORM = bytes((KEPT,))
# Offsets in a REPLY.
_FORM_AT = 12  # after the first sequence number (8 bytes) and the count (4 bytes)
_RESULTS_AT = _FORM_AT + 1
_STATUS_AT = _RESULTS_AT + 4  # the status of the first result, after its length
# Offsets in a REQUEST.
_COUNT_AT = REQUEST_HEAD_BYTES - 4  # the number of commands
_OPERATION_AT = REQUEST_HEAD_BYTES + 4  # the operation of the first command, after its length
_ONE_COMMAND = b"\0\0\0\1"  # a count of one command
_OK, _CANCELLED = int(Status.OK), int(Status.CANCELLED)
_LEASE = int(Operation.LEASE)  # all other leases have the result of a LEASE_WITH
_LEASE_OPERATIONS = select(lambda row: row.leases)
_REFERENCE = Struct(">QI")  # the first of some consecutive delivery numbers, and their count
# These read (count, first delivery) from the result of a LEASE and of a LEASE_WITH.
_unpack_lease = Struct(">I8xQ").unpack_from
_unpack_lease_with = Struct(">8xI12xQ").unpack_from
_RESULT_HEAD_BYTES = 5  # the length and the status before a payload
_REFERENCE_RESULT_BYTES = 1 + _REFERENCE.size  # the status and the reference
_pack_reference = Struct(">IBQI").pack  # a whole result: length, status, reference

Result = tuple[int, bytes]
Done = tuple[list[bytes], list[Result]]  # the commands of a request, and their results


def keep(request: bytes, reply: bytes, done: Done | None = None) -> bytes:
    """Return the reply to an executed REQUEST as its session stores it: with references instead of
    leased messages. A reply without leased messages is returned unchanged.

    `request` and `reply` are the bodies of the frames. `done` is (decoded commands, their results),
    if the caller has them already.
    """
    operation = request[_OPERATION_AT]
    if operation in _LEASE_OPERATIONS and request[_COUNT_AT:REQUEST_HEAD_BYTES] == _ONE_COMMAND:
        return keep_single(reply, operation != _LEASE)  # all others have a LEASE_WITH's result
    if reply[_FORM_AT] != FORM_RESULTS:  # the reply has no results to shorten
        return reply
    if done:
        commands, results = done
    else:
        commands = split_commands(request, REQUEST_HEAD_BYTES)
        results = _results_of(reply)
    kept = _shortened(commands, results)
    if kept == results:
        return reply
    encoded = _encode(reply, kept)
    # Replace the form byte by KEPT.
    return b"".join((encoded[:_FORM_AT], _KEPT_FORM, encoded[_RESULTS_AT:]))


def keep_single(reply: bytes, is_with: bool) -> bytes:
    """Return the stored form of the reply to a request whose only command is a lease.

    `is_with` says that the result has the layout of a LEASE_WITH, and not that of a LEASE.
    """
    if reply[_FORM_AT] != FORM_RESULTS or reply[_STATUS_AT] != _OK:
        return reply
    return keep_last(reply, _STATUS_AT + 1, is_with)


def keep_last(reply: bytes, payload_at: int, is_with: bool) -> bytes:
    """Return the stored form of a reply in which only the last result has leased messages.

    `payload_at` is the offset of that result's payload. `is_with` is as for `keep_single`.
    """
    if is_with:
        status = LEASED_WITH
        count, delivery = _unpack_lease_with(reply, payload_at)
    else:
        status = LEASED
        count, delivery = _unpack_lease(reply, payload_at)
    earlier_results = reply[_RESULTS_AT : payload_at - _RESULT_HEAD_BYTES]
    last_result = _pack_reference(_REFERENCE_RESULT_BYTES, status, delivery, count)
    return b"".join((reply[:_FORM_AT], _KEPT_FORM, earlier_results, last_result))


def _shortened(commands: list[bytes], results: list[Result]) -> list[Result]:
    """Return the results with references instead of leased messages, also in transactions."""
    kept = []
    for command, (status, payload) in zip(commands, results, strict=True):
        if command and status == _OK:
            operation = command[0]
            if operation == _LEASE:
                count, delivery = _unpack_lease(payload)
                status = LEASED
                payload = _REFERENCE.pack(delivery, count)
            # Every other lease command, such as RECEIVE, has the result layout of a LEASE_WITH.
            elif operation in _LEASE_OPERATIONS:
                count, delivery = _unpack_lease_with(payload)
                status = LEASED_WITH
                payload = _REFERENCE.pack(delivery, count)
            elif operation in LISTS:  # a transaction, which is a list of commands
                inner_results = decode_execute_result(payload)  # one for each of its commands
                _, inner_commands = decode_list(command)
                inner_kept = _shortened(inner_commands, inner_results)
                if inner_kept != inner_results:
                    status = LIST
                    payload = encode_execute_result(inner_kept)
        kept.append((status, payload))
    return kept


def is_kept(reply: bytes) -> bool:
    """Return whether a stored reply has the short form, and needs `sent_again` to be sent."""
    return reply[_FORM_AT:_RESULTS_AT] == _KEPT_FORM


def sent_again(kept: bytes, leases: Leases, now_ms: int) -> bytes:
    """Return the REPLY to a retry, with the leases that still last at replicated time `now_ms`."""
    return _encode(kept, _restored(_results_of(kept), leases, now_ms))


def _restored(results: list[Result], leases: Leases, now_ms: int) -> list[Result]:
    """Return the results with the messages of their current leases instead of references."""
    restored = []
    for status, payload in results:
        if status in (LEASED, LEASED_WITH):
            first_delivery, count = _REFERENCE.unpack(payload)
            held = []
            for delivery in range(first_delivery, first_delivery + count):
                lease = leases.by_delivery.get(delivery)
                if lease is not None and lease.deadline_ms > now_ms:
                    held.append(lease)
            if held:
                restored.append((_OK, _encode_leased(held, is_with=status == LEASED_WITH)))
            else:
                restored.append((_CANCELLED, b""))
        elif status == LIST:
            inner_results = _restored(decode_execute_result(payload), leases, now_ms)
            restored.append((_OK, encode_execute_result(inner_results)))
        else:
            restored.append((status, payload))
    return restored


def _encode_leased(held: list[Lease], is_with: bool) -> bytes:
    """Encode the messages of these leases as the result of a LEASE, or with `is_with`, of a
    LEASE_WITH. All leases must have been granted at the same time."""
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
                lease.message.row_end(),  # the encoded attributes that follow the body
            )
            for lease in held
        ],
    )


def references(kept: bytes) -> Iterator[tuple[int, int]]:
    """Yield (first delivery, count) for each reference in a kept reply.

    Raises MalformedError if the reply, which may come from a snapshot, is not a valid kept reply.
    """
    for status, payload in _results_of(kept):
        if status == LIST:
            results = decode_execute_result(payload)
        else:
            results = [(status, payload)]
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
    """Return the highest value of the delivery counter that a kept reply refers to.

    A delivery number has a value of the cluster's delivery counter in its low bits. In a sharded
    store, its high bits identify the queue's slot. A snapshot's loader checks the result against
    the counter, so the high bits are left out.

    Raises MalformedError if the reply is invalid, or if one of its references counts more than
    `count_max` messages.
    """
    highest = 0
    for delivery, count in references(kept):
        first_counter = delivery & COUNTER_MASK
        if first_counter == 0 or not 1 <= count <= count_max:
            raise MalformedError(
                "invalid snapshot: a stored lease reply has invalid delivery numbers"
            )
        highest = max(highest, first_counter + count - 1)
    if not highest:
        raise MalformedError("invalid snapshot: a stored lease reply contains no leases")
    return highest


# --- decoding and encoding


def _results_of(reply: bytes) -> list[Result]:
    """Decode the (status, payload) pairs of a reply, whether it is in the sent or the kept form."""
    # The number of results is in the 4 bytes before the form.
    count = int.from_bytes(reply[_FORM_AT - 4 : _FORM_AT], "big")
    results, end = decode_results(reply, _RESULTS_AT, count)
    # The node encodes replies correctly, so only one that was loaded from a snapshot can fail.
    if end != len(reply):
        raise MalformedError("invalid snapshot: unexpected bytes after the results of a reply")
    return results


def _encode(reply: bytes, results: list[Result]) -> bytes:
    """Return a REPLY with these results, for the same request as `reply`."""
    # A reply starts with the sequence number of its request's first command (8 bytes).
    first_sequence = int.from_bytes(reply[: _FORM_AT - 4], "big")
    return encode_reply_results(first_sequence, results)
