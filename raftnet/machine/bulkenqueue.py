"""Executes a request of many similar enqueues as one enqueue of all their messages.

A client that streams lines sends one command per line, and a command costs several times as much as
its message. The state and the reply must equal those of executing one command at a time. That holds
if no command has side effects: no consumer waits at the queue, the queue is not a topic, and no
message is evicted. An enqueue adds all of its messages or none, so after a refusal the commands can
be tried one by one.
"""

from raftnet.machine.executor import Executor
from raftnet.machine.operations.handlers import OK, Result
from raftnet.wire import commands, queuecommands, queueresults

_LENGTH_PREFIX_BYTES = 4  # before a command
_ONE_RESULT_BYTES = len(queueresults.encode_enqueue_with_result([0], [0]))


def enqueue(executor: Executor, name: bytes, messages: list[bytes]) -> int | None:
    """Add the messages of several ENQUEUEs to the queue `name` at once.

    Returns the id of the first message, or None if the commands must be executed one by one.
    """
    return _perform(executor, name, commands.encode_enqueue(name, messages))


def enqueue_with(executor: Executor, body: bytes, offset: int, count: int) -> list[Result] | None:
    """Execute the `count` commands at `offset` in a request's body as one enqueue.

    They must be ENQUEUE_WITHs with the same queue and options, and one message each. Returns the
    result of each command, or None if they must be executed one by one.
    """
    alike = queuecommands.decode_alike_enqueues(body, offset)
    if alike is None or len(alike.messages) != count:
        return None
    if count * _ONE_RESULT_BYTES > executor.result_bytes_max:
        return None
    first_id = _perform(executor, alike.queue, queuecommands.encode_enqueue_with(*alike))
    if first_id is None:
        return None
    return [
        (OK, queueresults.encode_one_added(message_id))
        for message_id in range(first_id, first_id + count)
    ]


def _perform(executor: Executor, name: bytes, command: bytes) -> int | None:
    """Execute the combined enqueue, and return the id of its first message.

    Returns None, with nothing enqueued, if the command could have side effects or is refused.
    """
    queue = executor.queues.by_name.get(name)
    if queue is not None:
        if queue.waiters or queue.subscribers:  # a queue with subscribers is a topic
            return None
        if queue.settings is not None and queue.settings.overflow:  # it evicts when it is full
            return None
    first_id = executor.next_message_id
    executor.begin_request()
    status, _ = executor.perform(command[_LENGTH_PREFIX_BYTES:])
    if status != OK:
        return None
    return first_id
