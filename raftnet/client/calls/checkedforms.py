"""Forms of commands that show whether a stored reply belongs to a different command.

If an HTTP request repeats an Idempotency-Key, the node returns the reply that it has stored for
that key. The node does not check that the command is the same. So the client sends such a command
in a *checked form*, whose result says enough to notice a different command:

    ENQUEUE         as ENQUEUE_WITH, whose result lists every id instead of only the first
    LEASE_WITH      as LEASE, whose result has no times, so that a repeat gets the same response
    CONFIGURE       in a transaction that also describes the queue
    a transaction   with its commands in these forms, and if it changes keys, with a final DESCRIBE

The *plain* form is the original command. `plain_reply` converts a reply back to it, so that the
command's own reader can decode the reply. Stored replies in the plain form are accepted unchecked,
because a command is sent in that form if its checked form would be too large.

A change of a key returns its version, which has 8 bytes like the id that a plain ENQUEUE returns.
In the checked form, an enqueue's result is longer, so the two cannot be confused. The final
DESCRIBE shows that a reply is in that form.

A *piece* is a command without its length prefix, so its first byte is the number of its operation.
LISTS has the numbers of the commands that are transactions.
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
# These operations may fill the whole reply, so that the result of a DESCRIBE might not fit.
_FILL_REPLY = select(lambda row: row.memory is Memory.TAKES)
_COUNT = struct.Struct(">I")
_COUNT_AND_FIRST_ID = struct.Struct(">IQ")
_ID_BYTES = 8
# The result of an ACK of four receipts: a count, and four times the outcome DONE.
_ACK_RESULT_OF_ID_SIZE = queueresults.encode_outcomes_result(bytes(4))


def checked_form(command: bytes) -> bytes:
    """Return a command's checked form, or the command itself if that form would be too large."""
    piece = command[OPERATION_AT:]
    if piece[0] in LISTS:
        form = _checked_transaction(piece)
    elif piece[0] == Operation.CONFIGURE:
        form = commands.encode_execute([command, _describe(piece)])
    else:  # among the other commands, only ENQUEUE and LEASE_WITH have another form
        form = _checked_piece(piece)
    if len(form) > _COMMAND_BYTES_MAX:
        return command
    return form


def plain_reply(command: bytes, reply: Reply) -> Reply:
    """Return the reply that the command would have got, given a reply to either of its forms.
    Raises MalformedError if the reply belongs to a different command."""
    if not reply.results:
        return reply
    status, payload = reply.results[0]
    if status != Status.OK:
        return reply
    piece = command[OPERATION_AT:]
    if piece[0] in LISTS:
        payload = _plain_transaction(piece, payload)
    elif piece[0] == Operation.ENQUEUE:
        payload = _first_id(piece, payload)
    elif piece[0] == Operation.CONFIGURE and payload:  # a plain CONFIGURE has an empty result
        _check_settings(piece, payload)
        payload = b""
    return Reply(reply.first_sequence, reply.count, results=[(Status.OK, payload)])


def _checked_piece(piece: bytes) -> bytes:
    """Return the command for a piece. An ENQUEUE becomes an ENQUEUE_WITH, and a LEASE_WITH a LEASE.
    Any other is unchanged."""
    if piece[0] == Operation.ENQUEUE:
        return queuecommands.encode_enqueue_with(*commands.decode_enqueue(piece))
    if piece[0] == Operation.LEASE_WITH:  # both have the same arguments
        piece = bytes([Operation.LEASE]) + piece[1:]
    return encode_counted(piece)  # adds the length prefix


def _first_id(enqueue: bytes, payload: bytes) -> bytes:
    """Return the result of a plain ENQUEUE, which is the first id, given the stored result of
    either form.

    Raises MalformedError unless a result of ENQUEUE_WITH lists a new id for each message of
    `enqueue`.
    """
    # A single id is already the plain form. But the stored reply may be that of another command. A
    # successful ACK of four receipts also returns 8 bytes, and must not pass as an id.
    if len(payload) == _ID_BYTES and payload != _ACK_RESULT_OF_ID_SIZE:
        return payload
    _, offset = take_name(enqueue)  # the number of messages follows the queue's name
    (count,), _ = take(_COUNT, enqueue, offset)
    (stored_count, first_id), _ = take(_COUNT_AND_FIRST_ID, payload, 0)
    if stored_count != count:
        raise MalformedError(f"the reply has {stored_count} ids for {count} messages")
    ids = list(range(first_id, first_id + count))
    if payload != queueresults.encode_enqueue_with_result(ids, duplicates=[False] * count):
        raise MalformedError("the reply does not list new messages")
    return commands.encode_enqueue_result(first_id)


def _checked_transaction(transaction: bytes) -> bytes:
    """Return the transaction with its enqueues as ENQUEUE_WITH. If it changes keys, add a final
    DESCRIBE, provided that there is room for it."""
    conditions, pieces = transactions.decode_list(transaction)
    forms = [_checked_piece(piece) for piece in pieces]
    changed_keys = [take_name(piece)[0] for piece in pieces if piece[0] in _CHANGE_KEYS]
    operations = (piece[0] for piece in pieces)
    # There is no room if the transaction has the most operations allowed, or may fill its reply.
    has_room = len(pieces) < _OPERATIONS_MAX and _FILL_REPLY.isdisjoint(operations)
    if changed_keys and has_room:
        # The DESCRIBE only marks the reply, so the queue that it describes need not exist. Use a
        # changed key's name as the queue's name. That name is on the transaction's shard, and the
        # client's token is allowed to use it.
        forms.append(queuecommands.encode_describe(changed_keys[0]))
    if transaction[0] == Operation.EXECUTE:  # a transaction without conditions
        return commands.encode_execute(forms)
    return transactions.encode_transact(conditions, forms)


def _plain_transaction(transaction: bytes, stored_result: bytes) -> bytes:
    """Return the result that `transaction`, a piece in the plain form, would have got.

    `stored_result` is the node's stored result for either form. Raises MalformedError if it belongs
    to a different transaction.
    """
    _, pieces = transactions.decode_list(transaction)
    results = commands.decode_execute_result(stored_result)
    has_final_describe = False
    if results:
        _, last_result = results[-1]
        has_final_describe = _is_old_describe_result(last_result)
    if has_final_describe:
        results.pop()
    if len(results) != len(pieces):
        raise MalformedError(f"the reply has {len(results)} results for {len(pieces)} operations")
    plain = []
    for piece, (status, result) in zip(pieces, results, strict=True):
        if piece[0] != Operation.ENQUEUE:
            plain.append((status, result))
        elif has_final_describe and len(result) == _ID_BYTES:
            # The reply is in the checked form, in which an enqueue returns more than 8 bytes.
            raise MalformedError("the reply has a key's version in the place of message ids")
        else:
            plain.append((status, _first_id(piece, result)))
    return commands.encode_execute_result(plain)


def _is_old_describe_result(result: bytes) -> bool:
    """Return whether this is the result of the original DESCRIBE, not of DESCRIBE_WITH. A user's
    own transaction never has such a result."""
    try:
        queueresults.decode_describe_result(result)
    except MalformedError:
        return False
    return True


def _describe(configure: bytes) -> bytes:
    """Return the command that shows all settings of this CONFIGURE's queue."""
    queue, _ = queuecommands.decode_configure(configure)
    return queuecommands.newest_form(queuecommands.encode_describe(queue))


def _check_settings(configure: bytes, payload: bytes) -> None:
    """Raise MalformedError unless the stored result `payload` shows the settings of this
    CONFIGURE."""
    _, settings = queuecommands.decode_configure(configure)
    _, result = commands.decode_execute_result(payload)[-1]  # that of the final DESCRIBE
    if _is_old_describe_result(result):  # as 0.4.0 stores it
        description = queueresults.decode_describe_result(result)
    else:  # the result of DESCRIBE_WITH
        description = queueresults.decode_describe_with_result(result)
    has_all_settings = settings.items() <= description.settings.items()
    if not has_all_settings:
        raise MalformedError("the reply has different settings")
