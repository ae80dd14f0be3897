"""The reserve for small writes, which lets workers drain a backlog that has filled the memory.

The reserve is the memory above the usage at which the leader found a voter full. Its remaining part
is measured, so it grows when anything frees memory. A queue may use the reserve only while the
queue is smaller than the remaining part. That excludes the queue with the backlog.
"""

from collections.abc import Iterator

from raftnet.errors import MalformedError
from raftnet.machine.machine import Machine
from raftnet.wire import commands, jobs, queuecommands, transactions
from raftnet.wire.operations import LISTS, Memory, Operation, select
from raftnet.wire.requests import REQUEST_HEAD_BYTES

_SMALL_BYTES = 1024         # the largest command that may use the reserve
# Estimates of the memory that an item needs in addition to its own bytes. Those count twice,
# because the log holds them too.
_KEY_BYTES, _MESSAGE_BYTES, _QUEUE_BYTES = 400, 100, 2_000
_SPECIAL_BYTES = 400        # a message with a delay or a time to live
_TAGGED_BYTES = 800         # a message in a group, or a job with its key
_ENQUEUES = select(lambda row: row.memory is Memory.ADDS)
_WRITES = select(lambda row: row.memory not in (Memory.NONE, Memory.ACKS, Memory.DELETES))


class Reserve:
    """The leader's account of the reserve."""

    def __init__(self) -> None:
        self.free_bytes = 0         # as last measured
        self.keys_only_bytes = 0    # the last part, which enqueues must leave for locks
        self._spent_bytes = 0       # admitted, and possibly not yet measured

    def measured(self) -> None:
        """Forget half of the recent writes. The other half allows for nodes that lag."""
        self._spent_bytes //= 2

    def admit(self, body: bytes, machine: Machine) -> bool:
        """Return whether the request may use the reserve, and if so, count it."""
        left = self.free_bytes - self._spent_bytes
        cost = must_stay = 0
        try:
            for write in _writes(body):
                if len(write) > _SMALL_BYTES:
                    return False
                if write[0] not in _ENQUEUES:
                    cost += 2 * len(write) + _KEY_BYTES
                else:
                    added, held = _weigh_enqueue(write, machine)
                    cost, must_stay = cost + added, max(must_stay, held + self.keys_only_bytes)
                if cost + must_stay > left:
                    return False
        except MalformedError:
            return False
        self._spent_bytes += cost
        return True


def _writes(body: bytes) -> Iterator[bytes]:
    """Yield the commands of a request that store something, also inside transactions."""
    for command in commands.split_commands(body, REQUEST_HEAD_BYTES):
        is_list = command and command[0] in LISTS
        for piece in transactions.decode_list(command)[1] if is_list else (command,):
            if piece and piece[0] in _WRITES:
                yield piece


def _weigh_enqueue(command: bytes, machine: Machine) -> tuple[int, int]:
    """Return the bytes that an enqueue adds, and the bytes that its largest queue already holds."""
    if command[0] == Operation.SEND:
        send = jobs.decode_send(command)
        name, each = send.queue, _TAGGED_BYTES * len(send.messages)
    elif command[0] == Operation.ENQUEUE:
        name, messages = commands.decode_enqueue(command)
        each = _MESSAGE_BYTES * len(messages)
    else:
        name, _, delay_ms, ttl_ms, _, messages = queuecommands.decode_enqueue_with(command)
        each = (_SPECIAL_BYTES if delay_ms or ttl_ms else _MESSAGE_BYTES) * len(messages)
    by_name = machine.executor.queues.by_name
    names = by_name[name].subscribers if name in by_name else ()
    added, held = 2 * len(command), 0
    for queue in map(by_name.get, names or (name,)):
        added += each + (_QUEUE_BYTES if queue is None else 0)
        if queue is not None:
            held = max(held, queue.size_bytes + queue.away_bytes + _MESSAGE_BYTES * queue.held())
    return added, held
