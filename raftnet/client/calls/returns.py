"""Messages that a cancelled dequeue or lease took: which call may adopt them, and how they are
returned to their queue.

A leased message keeps its position, and uses no attempt. A dequeued one is enqueued as a new
message with the highest priority, so that it is delivered next again. It loses its group, and is no
job any more.
"""

from functools import partial

from raftnet.client.calls import enqueues, leases
from raftnet.client.calls.steps import OPERATION_AT, Command, Steps
from raftnet.client.values.receipts import read_leased
from raftnet.client.values.statuses import is_too_old
from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import RefusedError
from raftnet.wire import commands, queuecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation, select
from raftnet.wire.requests import Reply

_TAKING = select(lambda row: row.takes)
_FIRST = MachineConfig().priorities - 1
_PIECE_BYTES = WireConfig().message_bytes_max  # a request has room for twice this
_PIECE_COUNT = MachineConfig().redrive_count_max
_REASON = "the call that leased it was cancelled"


def takes(command: bytes) -> bool:
    """Return whether the command takes messages away from other consumers."""
    return command[OPERATION_AT] in _TAKING


def queue_of(command: bytes) -> str:
    """Return the name of the queue that the command takes from, for display."""
    at = OPERATION_AT + 1
    return command[at + 1 : at + 1 + command[at]].decode("utf-8", "backslashreplace")


def can_adopt(request: Command, taken: Command) -> bool:
    """Return whether `request` may use the result of `taken`: the two are equal, or `taken`
    dequeues no more messages from the same queue."""
    if request.marked is None:
        return False
    if request.marked == taken.marked:
        return True
    if not request.command[OPERATION_AT] == taken.command[OPERATION_AT] == Operation.DEQUEUE:
        return False
    queue, count, _ = commands.decode_dequeue(request.command[OPERATION_AT:])
    its_queue, its_count, _ = commands.decode_dequeue(taken.command[OPERATION_AT:])
    return queue == its_queue and its_count <= count


def give_back(taken: Command, payload: bytes) -> Steps[None]:
    """Return the messages of a result to their queue, in order."""
    if taken.command[OPERATION_AT] != Operation.DEQUEUE:
        found = read_leased(Status.OK, payload)
        yield from leases.release([message.receipt for message in found], 0.0, _REASON)
        return
    queue, _, _ = commands.decode_dequeue(taken.command[OPERATION_AT:])
    messages = commands.decode_messages(payload)
    put_first = partial(_move_in, messages[0][0]) if (yield from _is_topic(queue)) else _put_first
    piece: list[str | bytes] = []
    size = 0
    for _, message in messages:
        if len(piece) == _PIECE_COUNT or piece and size + len(message) > _PIECE_BYTES:
            yield put_first(queue, piece)
            piece, size = [], 0
        piece.append(message)
        size += len(message)
    yield put_first(queue, piece)


def give_back_reply(taken: Command, reply: Reply) -> Steps[None]:
    """Return the messages of a reply to their queue, if it has any."""
    for status, payload in reply.results or ():
        if status == Status.OK:
            yield from give_back(taken, payload)


def _is_topic(queue: bytes) -> Steps[bool]:
    try:
        found = yield Command(
            queuecommands.newest_form(queuecommands.encode_describe(queue)),
            lambda _, payload: queueresults.decode_describe_with_result(payload),
        )
    except RefusedError as error:
        if not is_too_old(error):
            raise
        return False
    return found.subscribers > 0


def _put_first(queue: bytes, messages: list[str | bytes]) -> Command:
    return Command(enqueues.encode_enqueue(queue, messages, _FIRST), lambda status, _: status)


def _move_in(first_id: int, topic: bytes, messages: list[str | bytes]) -> Command:
    """Return messages to a topic's own queue. An enqueue would publish them again, so one
    transaction puts them into a temporary queue and redrives them from there."""
    temporary = b"%b/returned-%d" % (topic[:200], first_id)  # within a token's prefix
    return Command(
        commands.encode_execute(
            [
                enqueues.encode_enqueue(temporary, messages, _FIRST),
                queuecommands.encode_redrive(temporary, topic, len(messages)),
            ]
        ),
        lambda status, _: status,
    )
