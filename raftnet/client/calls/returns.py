"""What a dequeue or lease has taken whose caller is gone: who else may have it, and how it goes
back to its queue.

A message that was leased keeps its place. One that was dequeued is a new message, and has the
highest priority, so that it is the next one again.
"""

from collections.abc import Iterator

from raftnet.client.calls import enqueues, leases
from raftnet.client.calls.steps import OPERATION_AT, Command
from raftnet.client.values.receipts import read_leased
from raftnet.config import MachineConfig, WireConfig
from raftnet.wire import commands
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation, select

_TAKING = select(lambda row: row.takes)
_FIRST = MachineConfig().priorities - 1
_PIECE_BYTES = WireConfig().message_bytes_max       # a request has room for two of these
_REASON = "the call that leased it was cancelled"


def takes(command: bytes) -> bool:
    """Whether it gives messages that nobody else gets then."""
    return command[OPERATION_AT] in _TAKING


def queue_of(command: bytes) -> str:
    """The queue that it takes from, for people."""
    at = OPERATION_AT + 1
    return command[at + 1:at + 1 + command[at]].decode("utf-8", "backslashreplace")


def can_adopt(request: Command, taken: Command) -> bool:
    """Whether a call that asks for `request` may have what `taken` brings: the same, or no more
    messages of the same queue."""
    if request.marked is None:
        return False
    if request.marked == taken.marked:
        return True
    if not request.command[OPERATION_AT] == taken.command[OPERATION_AT] == Operation.DEQUEUE:
        return False
    queue, count, _ = commands.decode_dequeue(request.command[OPERATION_AT:])
    its_queue, its_count, _ = commands.decode_dequeue(taken.command[OPERATION_AT:])
    return queue == its_queue and its_count <= count


def give_back(taken: Command, payload: bytes) -> Iterator[Command]:
    """What puts the messages of that result back, one after the other."""
    if taken.command[OPERATION_AT] != Operation.DEQUEUE:
        found = read_leased(Status.OK, payload)
        yield leases.nack([message.receipt for message in found], 0.0, _REASON)
        return
    queue, _, _ = commands.decode_dequeue(taken.command[OPERATION_AT:])
    piece: list[str | bytes] = []
    size = 0
    for _, message in commands.decode_messages(payload):
        if piece and size + len(message) > _PIECE_BYTES:
            yield _put_first(queue, piece)
            piece, size = [], 0
        piece.append(message)
        size += len(message)
    yield _put_first(queue, piece)


def _put_first(queue: bytes, messages: list[str | bytes]) -> Command:
    return Command(enqueues.encode_enqueue(queue, messages, _FIRST), lambda status, _: status)
