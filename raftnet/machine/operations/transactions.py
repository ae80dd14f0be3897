"""EXECUTE and TRANSACT: lists of commands of which all are performed, in one entry, or none.

Rules: all commands of a list are decoded and checked, and then its conditions, before any command
is performed. Conditions change nothing, and each costs the same however much there is. A key past
its expiry is absent and a lease past its deadline has ended, whether or not that was carried out
yet.

Each change is noted in the executor's journal, with the call that undoes it. When a command ends
with a status that undoes the list, the journal is walked backwards: then queues, leases, keys and
counters are as they were. Only the room that the list used of its request stays used. A list that
passes a limit or has no room left has a status of its own; any other failure is ABORTED with the
position of the command.
"""

from raftnet.errors import MalformedError
from raftnet.machine.operations.handlers import (ABORTED, CONFLICT, FULL, IN_USE, LIMIT, MALFORMED,
                                                 OK, REPLY_FULL, STALE, UNKNOWN, WRONG_STATE,
                                                 Result)
from raftnet.machine.operations.kvoperations import holds
from raftnet.wire import commands
from raftnet.wire.transactions import (KeyCondition, QueueCondition, TransactCondition, decode_list,
                                       encode_aborted_result, encode_conflict_result)

_UNDOING = frozenset((MALFORMED, UNKNOWN, LIMIT, REPLY_FULL, STALE, FULL, CONFLICT, IN_USE,
                      WRONG_STATE))
_PLAIN = (MALFORMED, UNKNOWN, LIMIT, REPLY_FULL)    # answered as they are, without the position
_HEAD_BYTES = 4             # of the result: a count, or the position of a condition


def perform(executor, command: bytes) -> Result:
    """An EXECUTE, or a TRANSACT: the same, where all of its conditions hold."""
    try:
        conditions, operations = decode_list(command)
    except MalformedError:
        return MALFORMED, b""
    if len(conditions) > executor.config.conditions_max:
        return executor.text(LIMIT, b"conditions_max")
    if len(operations) > executor.config.execute_operations_max:
        return executor.text(LIMIT, b"execute_operations_max")
    status, actions = executor.prepare_all(operations)
    if status != OK:
        return executor.text(status, actions)
    if executor.room < _HEAD_BYTES:
        return REPLY_FULL, b""
    executor.room -= _HEAD_BYTES
    failing = first_failing(executor, conditions)
    if failing is not None:
        return CONFLICT, encode_conflict_result(failing)
    counters = begin(executor)
    failure, results = _perform_all(actions)
    end(executor, counters, undo=failure is not None)
    return failure or (OK, commands.encode_execute_result(results))


def begin(executor) -> tuple[int, int]:
    """Start a journal, and return the counters that `end` needs."""
    executor.journal = []
    return executor.next_message_id, executor.leases.next_delivery


def end(executor, counters: tuple[int, int], undo: bool) -> None:
    """Close the journal. With `undo`, restore the state as it was at `begin`."""
    journal, executor.journal = executor.journal, None
    if undo:
        for function, *arguments in reversed(journal):
            function(*arguments)
        executor.next_message_id, executor.leases.next_delivery = counters


def _perform_all(actions: list[tuple]) -> tuple[Result | None, list[Result]]:
    """(what the list ends with as soon as one command undoes it, results so far)."""
    results: list[Result] = []
    for position, (function, name, argument) in enumerate(actions):
        result = function(name, argument)
        if result[0] in _UNDOING:
            if result[0] in _PLAIN:
                return result, results
            return (ABORTED, encode_aborted_result(position, *result)), results
        results.append(result)
    return None, results


# --- conditions


def first_failing(executor, conditions: list[TransactCondition]) -> int | None:
    """The position, from 0, of the first condition that does not hold; None: all of them hold."""
    for position, condition in enumerate(conditions):
        if isinstance(condition, KeyCondition):
            key, wanted = condition
            fine = holds(wanted, executor.kv.find(key, executor.now_ms))
        elif isinstance(condition, QueueCondition):
            name, at_least, at_most = condition
            fine = at_least <= _ready(executor, name) <= at_most
        else:
            fine = _leased(executor, *condition)
        if not fine:
            return position
    return None


def _ready(executor, name: bytes) -> int:
    """How many messages could be taken from the queue now."""
    queue = executor.queues.by_name.get(name)
    return 0 if queue is None else queue.ready()


def _leased(executor, message_id: int, delivery: int) -> bool:
    """That delivery's lease has not ended."""
    lease = executor.leases.by_delivery.get(delivery)
    return (lease is not None and lease.message.id == message_id
            and lease.deadline_ms > executor.now_ms)
