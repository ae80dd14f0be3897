"""Keeps commands inside a token's prefix (docs/security.md).

The column `rule` of wire/operations.py says where a command has its names and receipts. They are
read with the functions that the machine's decoders use, so both read a command in the same way.
Each function takes time in proportion to its command, and raises MalformedError if it cannot read
the part that it needs.
"""

from collections.abc import Callable

from raftnet.machine.contents.leases import Lease
from raftnet.machine.machine import Machine
from raftnet.wire import commands, queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.fields import (
    TEXT_BYTES_MAX,
    encode_text,
    take_counted,
    take_name,
    take_text,
)
from raftnet.wire.operations import Field, Operation
from raftnet.wire.slots import MOVED_DELIVERY, slot_of_delivery
from raftnet.wire.transactions import LeasedCondition, TransactCondition

# Returns the lease with this delivery number. True: only another shard can know.
FindLease = Callable[[int], Lease | bool | None]

# Looking a member up in an enum class is slow.
_NAME, _NAME_OR_EMPTY, _PREFIX = Field.NAME, Field.NAME_OR_EMPTY, Field.PREFIX
_RECEIPTS, _SETTINGS, _TEXT, _U64 = Field.RECEIPTS, Field.SETTINGS, Field.TEXT, Field.U64
_RESULT = Field.RESULT
_NO_DELIVERY = 0  # never given, so a receipt with it is STALE
_LENGTH_BYTES = 4  # before a command


def narrowed(asked: bytes, prefix: bytes) -> bytes | None:
    """Return the prefix of the names that start with both, or None if there are no such names."""
    if asked.startswith(prefix):
        return asked
    return prefix if prefix.startswith(asked) else None


def confine(
    command: bytes, fields: tuple[Field, ...], prefix: bytes, find_lease: FindLease
) -> bytes | None:
    """Return the command to execute instead, or None if it names something outside the prefix."""
    offset = 1
    for field in fields:
        if field is _NAME:
            name, offset = take_name(command, offset)
            if not name.startswith(prefix):
                return None
        elif field is _RECEIPTS:
            receipts = [
                (message_id, _own_delivery(delivery, prefix, find_lease))
                for message_id, delivery in queuecommands.take_receipts(command, offset)
            ]
            return command[:offset] + queuecommands.encode_receipts(receipts)
        elif field is _U64:
            offset += 8
        elif field is _TEXT:
            _, offset = take_text(command, offset)
        elif field is _RESULT:
            _, offset = take_counted(command, offset + 1)
        elif field is _NAME_OR_EMPTY:
            name, offset = take_text(command, offset)
            if name and not name.startswith(prefix):
                return None
        elif field is _SETTINGS:
            for value in queuecommands.decode_configure(command)[1].values():
                if isinstance(value, bytes) and value and not value.startswith(prefix):
                    return None
        elif field is _PREFIX:
            asked, end = take_text(command, offset)
            if (listed := narrowed(asked, prefix)) is None:
                return None
            command = command[:offset] + encode_text(listed) + command[end:]
            offset += 1 + len(listed)
        else:
            return None
    return command


def confine_condition(
    condition: TransactCondition, prefix: bytes, find_lease: FindLease
) -> TransactCondition | None:
    """Return the condition to test instead, or None if it names something outside the prefix."""
    if isinstance(condition, LeasedCondition):
        return LeasedCondition(condition.id, _own_delivery(condition.delivery, prefix, find_lease))
    return condition if condition[0].startswith(prefix) else None


def _own_delivery(delivery: int, prefix: bytes, find_lease: FindLease) -> int:
    """Return the number if its lease is inside the prefix. A lease that does not exist counts as
    outside, because any queue may get that number before the command is executed."""
    lease = find_lease(delivery)
    if isinstance(lease, Lease):
        return delivery if lease.queue.startswith(prefix) else _NO_DELIVERY
    return MOVED_DELIVERY if lease else _NO_DELIVERY


def lease_finder(machine: Machine) -> FindLease:
    """Return the FindLease of a machine. A receipt whose slot is not here must get MOVED even if
    the slot arrives before the command is executed, because its queue was not checked."""
    find, shards = machine.executor.leases.by_delivery.get, machine.shards
    if not shards.number:
        return find
    return lambda delivery: (
        find(delivery)
        or ((slot := slot_of_delivery(delivery)) is not None and not shards.is_here[slot])
    )


def read_within(machine: Machine, command: bytes, prefix: bytes) -> tuple[int, bytes]:
    """Execute a checked READ as `Machine.read` does, but list only the queues inside the prefix."""
    if not prefix or command[_LENGTH_BYTES] != Operation.QUEUES:
        return machine.read(command)
    after, limit = commands.decode_queues(command[_LENGTH_BYTES:])
    status, payload = machine.read(commands.encode_queues(max(after, _name_before(prefix)), limit))
    if status != Status.OK:
        return status, payload
    queues = commands.decode_queue_list(payload)
    return status, commands.encode_queue_list([row for row in queues if row[0].startswith(prefix)])


def _name_before(prefix: bytes) -> bytes:
    """Return the last possible name that sorts before the prefix."""
    if not prefix[-1]:
        return prefix[:-1]
    return (prefix[:-1] + bytes((prefix[-1] - 1,))).ljust(TEXT_BYTES_MAX, b"\xff")
