"""Executes a request of many similar enqueues as one enqueue of all their messages.

A client that streams lines sends one command per line, and a command costs several times as much as
its message. The state and the reply must equal those of executing one command at a time. That holds
if no command has side effects: no consumer waits at the queue, the queue is not a topic, and no
message is evicted. An enqueue adds all of its messages or none, so after a refusal the commands can
be tried one by one.
"""

from raftnet.machine.contents.queue import Queue
from raftnet.machine.executor import Executor
from raftnet.machine.operations.handlers import OK
from raftnet.wire import alikeenqueues, commands, queueresults
from raftnet.wire.operations import Memory, Operation, select

_ENQUEUES = select(lambda row: row.memory is Memory.ADDS)
# The first byte of each command that `enqueue_with` takes.
WITH_OPTIONS = tuple(bytes((number,)) for number in _ENQUEUES - {Operation.ENQUEUE})
_LENGTH_BYTES = 4  # before a command
_ONE_RESULT_BYTES = len(queueresults.encode_enqueue_with_result([0], [0]))


def enqueue(executor: Executor, name: bytes, messages: list[bytes]) -> int | None:
    """Add the messages of several ENQUEUEs to the queue `name` at once.

    Returns the id of the first message, or None if the commands must be executed one by one.
    """
    payload = _perform(executor, name, commands.encode_enqueue(name, messages)[_LENGTH_BYTES:])
    if payload is None:
        return None
    return commands.decode_enqueue_result(payload)


def enqueue_with(executor: Executor, body: bytes, offset: int, count: int) -> list[bytes] | None:
    """Execute the `count` commands at `offset` in a request's body as one enqueue.

    They must be ENQUEUE_WITHs or SENDs with the same queue and options, and one message each.
    Returns the payload of each command's result, or None if they must be executed one by one.
    """
    if count * _ONE_RESULT_BYTES > executor.result_bytes_max:
        return None
    joined = alikeenqueues.join(body, offset, count)
    if joined is None:
        return None
    payload = _perform(executor, joined.queue, joined.command)
    if payload is None:
        return None
    return queueresults.split_enqueue_with_result(payload)


def has_side_effects(queue: Queue | None) -> bool:
    """Return whether an enqueue could serve a waiting consumer, copy messages to the subscribers of
    a topic, or evict messages. None stands for a queue that does not exist."""
    if queue is None:
        return False
    may_evict = queue.settings is not None and queue.settings.overflow
    return bool(queue.waiters or queue.subscribers or may_evict)


def _perform(executor: Executor, name: bytes, command: bytes) -> bytes | None:
    """Execute the combined enqueue, and return the payload of its result.

    Returns None, with nothing enqueued, if the command could have side effects or is refused.
    """
    if has_side_effects(executor.queues.by_name.get(name)):
        return None
    executor.begin_request()
    status, payload = executor.perform(command)
    if status != OK:
        return None
    return payload
