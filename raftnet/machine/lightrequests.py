"""Light requests: the small requests that consumers and their producers send for each message.

A request is *light* if its work is small whatever the state is. It has acknowledgements of one
message each, a lease of a few messages, or such acknowledgements followed by such a lease. A small
enqueue that is alone in its request is light too, unless it goes to a topic. So is a transaction
of a few puts, deletes and acknowledgements, which a workflow sends for each step.

Estimating the work of such a request (cost.py) would take as long as executing it. So a node
executes it at once, and counts its work afterwards. The commands have their usual handlers, and the
reply and the state must equal those of the general path in machine.py.
"""

from struct import Struct
from struct import error as StructError

from raftnet.machine import cost
from raftnet.machine.clients import keptleases
from raftnet.machine.executor import Executor
from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import OK
from raftnet.machine.operations.queueoperations import ONE_ACK
from raftnet.wire import queueresults, requests
from raftnet.wire.operations import LISTS, Memory, Operation, select
from raftnet.wire.requests import REQUEST, REQUEST_HEAD_BYTES

BYTES_MAX = 2_048  # this also limits the number of commands, and the messages of an enqueue
WAITS = b""  # stands for the reply to a lease that waits

_ACK, _ACK_WITH = int(Operation.ACK), int(Operation.ACK_WITH)
_ENQUEUE, _LEASE = int(Operation.ENQUEUE), int(Operation.LEASE)
_TRANSACT = int(Operation.TRANSACT)
_IN_TRANSACTION = select(lambda row: row.memory in (Memory.PUTS, Memory.DELETES, Memory.STORES))
_TRANSACTION_PARTS_MAX = 4  # conditions, and also commands
_LEASES = cost.SIMPLE_LEASES
_ENQUEUES = select(lambda row: row.memory is Memory.ADDS)
_ACKS = select(lambda row: row.memory in (Memory.ACKS, Memory.STORES))
# A light request starts with one of these, or is an ENQUEUE of one message.
OPERATIONS = (_LEASES | _ACKS | _ENQUEUES | LISTS).difference([_ENQUEUE])

_LEASE_COUNT_MAX = (64).to_bytes(4)  # as encoded; big-endian numbers compare like their bytes
_COMMAND_WORK = 400
_MESSAGE_WORK = 250  # for each message that is added or leased
_LENGTH_BYTES = 4  # before each command
_unpack_length = Struct(">I").unpack_from

_ACK_AND_LEASE_WORK = 2 * _COMMAND_WORK + _MESSAGE_WORK
_ONE_MESSAGE = (1).to_bytes(4)  # the count of a lease
# Skips the number of commands, and the length, operation and number of receipts of the ACK.
_unpack_head_and_receipt = Struct(">16sQQ13xQQ").unpack_from
_DONE = (OK, queueresults.encode_outcomes_result(b"\0"))
# In a reply, these bytes lie between the sequence number and the second of two results.
_TWO_WITH_DONE = requests.encode_reply_results(0, [_DONE, (OK, b"")])[8:-5]
# Packs the sequence number, those bytes, and the length and status of the second result.
_pack_done_and_head = Struct(f">Q{len(_TWO_WITH_DONE)}sIB").pack


def _is_light_transaction(command: bytes) -> bool:
    """Return whether a TRANSACT has only a few parts, and only light commands. Its handler checks
    the rest, and executes nothing if the counts or lengths are wrong."""
    try:
        (condition_count,) = _unpack_length(command, 1)
        if condition_count > _TRANSACTION_PARTS_MAX:
            return False
        offset = 1 + _LENGTH_BYTES
        for _ in range(condition_count):
            offset += _LENGTH_BYTES + _unpack_length(command, offset)[0]
        (command_count,) = _unpack_length(command, offset)
        if command_count > _TRANSACTION_PARTS_MAX:
            return False
        offset += _LENGTH_BYTES
        for _ in range(command_count):
            if command[offset + _LENGTH_BYTES] not in _IN_TRANSACTION:
                return False
            offset += _LENGTH_BYTES + _unpack_length(command, offset)[0]
    except IndexError, StructError:
        return False
    return offset == len(command)


def _commands_of(body: bytes, count: int, executor: Executor) -> list[bytes] | None:
    """Return the commands of a REQUEST whose head announces `count` of them.

    Returns None if the request is not light, or if its lengths do not add up.
    """
    commands = []
    end, size = REQUEST_HEAD_BYTES, len(body)
    while end + _LENGTH_BYTES < size:
        start = end + _LENGTH_BYTES
        end = start + _unpack_length(body, end)[0]
        command = body[start:end]
        operation = body[start]
        is_one_ack = operation == _ACK and end - start == ONE_ACK.size
        if not is_one_ack:
            if len(command) < 2:
                return None
            name_end = 2 + command[1]
            if operation in _LEASES:
                if end != size or command[name_end : name_end + 4] > _LEASE_COUNT_MAX:
                    return None
            elif count == 1 and operation in _ENQUEUES:
                queue = executor.queues.by_name.get(command[2:name_end])
                if queue is not None and queue.subscribers:
                    return None
            elif count == 1 and operation == _TRANSACT:
                if not _is_light_transaction(command):
                    return None
            elif operation != _ACK_WITH:
                return None
        commands.append(command)
    return commands if end == size and len(commands) == count else None


def perform(state: MachineState, body: bytes) -> tuple[bytes, int] | None:
    """Execute the next REQUEST of a session that does not wait, and store its reply there.

    Returns the reply or WAITS, and the work that the request has taken. Returns None, with nothing
    done, if the request is not light.
    """
    session_id, first_sequence, acknowledged, count = REQUEST.unpack_from(body)
    commands = _commands_of(body, count, state.executor)
    if commands is None:
        return None
    executor, session = state.executor, state.sessions.by_id[session_id]
    next_id, next_delivery = executor.next_message_id, executor.leases.next_delivery
    operation = commands[-1][0]  # only the last command can be other than an acknowledgement
    is_lease = operation in _LEASES
    executor.may_be_due = True
    executor.begin_request()
    if is_lease and count == 1:
        result = executor.begin_wait(commands[0], session_id, first_sequence, state.time_ms)
        if result is None:
            state.sessions.step_to_wait(session_id, session, acknowledged, state.time_ms)
            return WAITS, _COMMAND_WORK
        results = [result]
    else:
        results = list(map(executor.perform, commands))

    status, payload = results[-1]
    added = executor.next_message_id - next_id
    if operation == _ENQUEUE and status == OK and added == 1:
        reply = kept = requests.encode_reply_enqueued(first_sequence, 1, next_id)
    else:
        reply = kept = requests.encode_reply_results(first_sequence, results)
        if is_lease and status == OK:
            kept = keptleases.keep_last(reply, len(reply) - len(payload), operation != _LEASE)
    state.sessions.step(session_id, session, acknowledged, kept, state.time_ms, count)

    if operation == _TRANSACT:
        count = _TRANSACTION_PARTS_MAX
    messages = added + executor.leases.next_delivery - next_delivery
    return reply, count * _COMMAND_WORK + messages * _MESSAGE_WORK + len(reply) // cost.REPLY_BYTES


def ack_and_lease(state: MachineState, body: bytes) -> tuple[bytes, int] | None:
    """As `perform`, for the most frequent request: an ACK of one message, and a lease of the next.

    Returns None, with nothing done, for any other request, and if the receipt is stale.
    """
    if not cost.is_ack_and_lease(body):
        return None
    session_id, first_sequence, acknowledged, message_id, delivery = _unpack_head_and_receipt(body)
    executor, command = state.executor, body[cost.LEASE_AFTER_ACK_AT :]
    lease = executor.deliveries.held(message_id, delivery)
    if lease is None or not command.startswith(_ONE_MESSAGE, 2 + command[1]):  # after the name
        return None
    executor.may_be_due = True
    executor.begin_request()
    executor.deliveries.acknowledge(lease)
    executor.settle_touched()
    status, payload = executor.queue_operations.lease_plain(command) or executor.perform(command)

    before = _pack_done_and_head(first_sequence, _TWO_WITH_DONE, 1 + len(payload), status)
    reply = kept = before + payload
    if status == OK:
        kept = keptleases.keep_last(reply, len(before), command[0] != _LEASE)
    sessions = state.sessions
    sessions.step(session_id, sessions.by_id[session_id], acknowledged, kept, state.time_ms, 2)
    return reply, _ACK_AND_LEASE_WORK + len(reply) // cost.REPLY_BYTES
