"""Forms of commands whose stored reply shows whether it fits a repeat.

A node returns a session's stored reply whatever the repeated command is, and an Idempotency-Key has
no checksum of its request. So a command with a key is sent in a form with a fuller result:

    ENQUEUE         as ENQUEUE_WITH, whose result lists every id instead of only the first
    CONFIGURE       in a transaction that also describes the queue
    a transaction   with its enqueues as ENQUEUE_WITH, and if it changes keys, with a final DESCRIBE

Rules: `plain_reply` converts the reply back, so the command's own reader decodes it. Replies in the
plain form are accepted unchecked, because raftnet 0.3.0 stores those. A key's version looks like
the result of a plain ENQUEUE, so the final DESCRIBE marks a reply as not being of that kind.
"""

import struct

from raftnet.client.calls.steps import OPERATION_AT
from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError
from raftnet.wire import commands, queuecommands, queueresults, transactions
from raftnet.wire.commands import Status
from raftnet.wire.fields import encode_counted, take, take_name
from raftnet.wire.operations import LISTS, Memory, Operation, select
from raftnet.wire.requests import REQUEST_HEAD_BYTES, Reply

_COMMAND_BYTES_MAX = WireConfig().request_bytes_max - REQUEST_HEAD_BYTES
_OPERATIONS_MAX = MachineConfig().execute_operations_max
_CHANGE_KEYS = select(lambda row: row.memory in (Memory.PUTS, Memory.DELETES))
_FILL_REPLY = select(lambda row: row.memory is Memory.TAKES)  # so a DESCRIBE might not fit
_COUNT = struct.Struct(">I")
_COUNT_AND_FIRST_ID = struct.Struct(">IQ")
_ID_BYTES = 8
_FOUR_OUTCOMES = queueresults.encode_outcomes_result(bytes(4))  # as long as an id


def checked_form(command: bytes) -> bytes:
    """Return the command to send. It is unchanged if its other form would be too large."""
    piece = command[OPERATION_AT:]
    if piece[0] in LISTS:
        form = _checked_transaction(piece)
    elif piece[0] == Operation.CONFIGURE:
        form = commands.encode_execute([command, _describe(piece)])
    else:
        form = _listing_ids(piece)
    return form if len(form) <= _COMMAND_BYTES_MAX else command


def plain_reply(command: bytes, reply: Reply) -> Reply:
    """Return the reply that the command would have got, given a reply to either of its forms.
    Raises MalformedError if the reply belongs to a different command."""
    if not reply.results or reply.results[0][0] != Status.OK:
        return reply
    piece, payload = command[OPERATION_AT:], reply.results[0][1]
    if piece[0] in LISTS:
        payload = _plain_transaction(piece, payload)
    elif piece[0] == Operation.ENQUEUE:
        payload = _first_id(piece, payload)
    elif piece[0] == Operation.CONFIGURE and payload:
        _check_settings(piece, payload)
        payload = b""
    return Reply(reply.first_sequence, reply.count, results=[(Status.OK, payload)])


# --- A `piece` is a command without its length.


def _listing_ids(piece: bytes) -> bytes:
    """Return the command for a piece, with ENQUEUE_WITH in the place of ENQUEUE."""
    if piece[0] != Operation.ENQUEUE:
        return encode_counted(piece)
    return queuecommands.encode_enqueue_with(*commands.decode_enqueue(piece))


def _first_id(enqueue: bytes, payload: bytes) -> bytes:
    """Return the result of an ENQUEUE. A list must have a new id for each of its messages."""
    if len(payload) == _ID_BYTES and payload != _FOUR_OUTCOMES:
        return payload
    _, offset = take_name(enqueue)
    (count,), _ = take(_COUNT, enqueue, offset)
    (stored_count, first_id), _ = take(_COUNT_AND_FIRST_ID, payload, 0)
    if stored_count != count:
        raise MalformedError(f"the reply has {stored_count} ids for {count} messages")
    ids = list(range(first_id, first_id + count))
    if payload != queueresults.encode_enqueue_with_result(ids, duplicates=[False] * count):
        raise MalformedError("the reply does not list new messages")
    return commands.encode_enqueue_result(first_id)


def _checked_transaction(transaction: bytes) -> bytes:
    conditions, pieces = transactions.decode_list(transaction)
    forms = [_listing_ids(piece) for piece in pieces]
    keys = [take_name(piece)[0] for piece in pieces if piece[0] in _CHANGE_KEYS]
    has_room = len(pieces) < _OPERATIONS_MAX and _FILL_REPLY.isdisjoint(
        piece[0] for piece in pieces
    )
    if keys and has_room:
        # A queue with the name of the key has the same shard, and needs the same rights.
        forms.append(queuecommands.encode_describe(keys[0]))
    if transaction[0] == Operation.EXECUTE:
        return commands.encode_execute(forms)
    return transactions.encode_transact(conditions, forms)


def _plain_transaction(transaction: bytes, payload: bytes) -> bytes:
    _, pieces = transactions.decode_list(transaction)
    results = commands.decode_execute_result(payload)
    is_marked = bool(results) and _is_description(results[-1][1])
    if is_marked:
        results.pop()
    if len(results) != len(pieces):
        raise MalformedError(f"the reply has {len(results)} results for {len(pieces)} operations")
    plain = []
    for piece, (status, result) in zip(pieces, results, strict=True):
        if piece[0] != Operation.ENQUEUE:
            plain.append((status, result))
        elif is_marked and len(result) == _ID_BYTES:
            raise MalformedError("the reply has a key's version in the place of message ids")
        else:
            plain.append((status, _first_id(piece, result)))
    return commands.encode_execute_result(plain)


def _is_description(result: bytes) -> bool:
    """Return whether this is the result of a DESCRIBE, which users' transactions cannot have."""
    try:
        queueresults.decode_describe_result(result)
    except MalformedError:
        return False
    return True


def _describe(configure: bytes) -> bytes:
    """Return the oldest command that shows all settings of a CONFIGURE."""
    queue, settings = queuecommands.decode_configure(configure)
    command = queuecommands.encode_describe(queue)
    if any(setting in queuecommands.SETTING_SINCE for setting in settings):
        return queuecommands.newest_form(command)
    return command


def _check_settings(configure: bytes, payload: bytes) -> None:
    """Raise MalformedError unless the queue had these settings after the stored command."""
    _, settings = queuecommands.decode_configure(configure)
    _, result = commands.decode_execute_result(payload)[-1]
    description = (
        queueresults.decode_describe_result(result)
        if _is_description(result)
        else queueresults.decode_describe_with_result(result)
    )
    if not settings.items() <= description.settings.items():
        raise MalformedError("the reply has different settings")
