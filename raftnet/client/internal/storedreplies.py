"""The replies that the cluster stores for requests with an Idempotency-Key.

A web process of 0.4.0 stores its replies in longer forms, and a retry must get those too:

    ENQUEUE         has the result of an ENQUEUE_WITH, which lists every id
    CONFIGURE       has the result of a transaction that also describes the queue
    a transaction   has its enqueues in that form, and may end with the result of a DESCRIBE

A *piece* is a command without its length prefix, so its first byte is the number of its operation.
LISTS has the numbers of the commands that are transactions.
"""

from raftnet.client.calls.operation import OPERATION_AT
from raftnet.errors import MalformedError
from raftnet.wire import commands, queueresults, transactions
from raftnet.wire.commands import Status
from raftnet.wire.fields import encode_counted
from raftnet.wire.operations import LISTS, Operation
from raftnet.wire.requests import Reply

_ID_BYTES = 8  # the result of an ENQUEUE


def repeatable(command: bytes) -> bytes:
    """Return the command with each LEASE_WITH as a LEASE. That result has no times, so a repeat
    gets the same response."""
    operation = command[OPERATION_AT]
    if operation == Operation.LEASE_WITH:  # both have the same arguments
        return encode_counted(bytes([Operation.LEASE]) + command[OPERATION_AT + 1 :])
    if operation not in LISTS:
        return command
    conditions, pieces = transactions.decode_list(command[OPERATION_AT:])
    inner_commands = [repeatable(encode_counted(piece)) for piece in pieces]
    if operation == Operation.EXECUTE:
        return commands.encode_execute(inner_commands)
    return transactions.encode_transact(conditions, inner_commands)


def usual_reply(command: bytes, reply: Reply) -> Reply:
    """Return a stored reply in the form that the command's reader expects. Raises MalformedError if
    it cannot be a reply to this command."""
    if not reply.results:
        return reply
    status, payload = reply.results[0]
    if status != Status.OK:
        return reply
    payload = _usual_result(command[OPERATION_AT:], payload)
    return Reply(reply.first_sequence, reply.count, results=[(status, payload)])


def _usual_result(piece: bytes, payload: bytes) -> bytes:
    """Return the result of a successful command, given its stored result in either form."""
    if piece[0] == Operation.CONFIGURE:
        return b""
    if piece[0] == Operation.ENQUEUE and len(payload) != _ID_BYTES:
        enqueued = queueresults.decode_enqueue_with_result(payload)
        _, messages = commands.decode_enqueue(piece)
        if len(enqueued) < len(messages):  # there are more if the request has blank lines
            raise MalformedError(f"the reply has {len(enqueued)} ids for {len(messages)} messages")
        first_id, _ = enqueued[0]
        return commands.encode_enqueue_result(first_id)
    if piece[0] in LISTS:
        _, pieces = transactions.decode_list(piece)
        results = commands.decode_execute_result(payload)
        # Without `strict`, zip omits the result of a final DESCRIBE.
        return commands.encode_execute_result(
            [
                (status, _usual_result(inner_piece, result))
                for inner_piece, (status, result) in zip(pieces, results, strict=False)
            ]
        )
    return payload
