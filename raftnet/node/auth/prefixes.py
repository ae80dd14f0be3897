"""Keeps commands inside a token's prefix (docs/security.md).

A token with a prefix may use only the queues and keys whose names start with it. A *receipt* names
a lease by its message id and delivery number, and is inside the prefix if the lease's queue is.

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

# Returns the lease with this delivery number, or True if only another shard can know. None and
# False mean that there is no such lease.
FindLease = Callable[[int], Lease | bool | None]

# Looking a member up in an enum class is slow.
_NAME = Field.NAME
_NAME_OR_EMPTY = Field.NAME_OR_EMPTY
_PREFIX = Field.PREFIX
_RECEIPTS = Field.RECEIPTS
_SETTINGS = Field.SETTINGS
_TEXT = Field.TEXT
_U64 = Field.U64
_RESULT = Field.RESULT
_NO_DELIVERY = 0  # no lease gets this number, so a receipt with it is STALE
_LENGTH_BYTES = 4  # of the length field before a command


def narrowed(asked: bytes, prefix: bytes) -> bytes | None:
    """Return the prefix of the names that start with both, or None if there are no such names."""
    if asked.startswith(prefix):
        return asked
    if prefix.startswith(asked):
        return prefix
    return None


def confine(
    command: bytes, fields: tuple[Field, ...], prefix: bytes, find_lease: FindLease
) -> bytes | None:
    """Return the command to execute instead, or None if it names something outside the prefix.

    `fields` is the layout of the command. A listing is narrowed to the prefix, and a receipt from
    outside the prefix is made stale.
    """
    offset = 1  # after the operation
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
            _, settings = queuecommands.decode_configure(command)
            for value in settings.values():  # a value of bytes is the name of another queue
                if isinstance(value, bytes) and value and not value.startswith(prefix):
                    return None
        elif field is _PREFIX:
            asked, end = take_text(command, offset)
            listed = narrowed(asked, prefix)
            if listed is None:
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
    if condition[0].startswith(prefix):  # the other conditions begin with a name
        return condition
    return None


def _own_delivery(delivery: int, prefix: bytes, find_lease: FindLease) -> int:
    """Return the delivery number to put in a receipt: unchanged if its lease is inside the prefix,
    and otherwise one that makes the receipt STALE, or MOVED if it belongs to another shard.

    A lease that does not exist counts as outside, because any queue may get that number before the
    command is executed.
    """
    lease = find_lease(delivery)
    if isinstance(lease, Lease):
        if lease.queue.startswith(prefix):
            return delivery
        return _NO_DELIVERY
    if lease:  # only another shard can know
        return MOVED_DELIVERY
    return _NO_DELIVERY


def lease_finder(machine: Machine) -> FindLease:
    """Return a function that looks up leases in this machine (see FindLease).

    A receipt whose slot is not in this shard must get MOVED even if the slot arrives before the
    command is executed, because its queue was not checked.
    """
    find_here = machine.executor.leases.by_delivery.get
    shards = machine.shards
    if not shards.number:  # the cluster is not sharded
        return find_here

    def find_in_shard(delivery: int) -> Lease | bool:
        lease = find_here(delivery)
        if lease:
            return lease
        slot = slot_of_delivery(delivery)
        return slot is not None and not shards.is_here[slot]

    return find_in_shard


def read_within(machine: Machine, command: bytes, prefix: bytes) -> tuple[int, bytes]:
    """Execute a checked READ as `Machine.read` does, but list only the queues inside the prefix."""
    if not prefix or command[_LENGTH_BYTES] != Operation.QUEUES:
        return machine.read(command)
    after, limit = commands.decode_queues(command[_LENGTH_BYTES:])
    after = max(after, _name_before(prefix))
    status, payload = machine.read(commands.encode_queues(after, limit))
    if status != Status.OK:
        return status, payload
    queues = commands.decode_queue_list(payload)
    inside = [(name, ready) for name, ready in queues if name.startswith(prefix)]
    return status, commands.encode_queue_list(inside)


def _name_before(prefix: bytes) -> bytes:
    """Return the last possible name that sorts before the prefix."""
    last_byte = prefix[-1]
    if last_byte == 0:
        return prefix[:-1]
    # Decrement the last byte, and pad the name to the maximum length with the highest byte.
    return (prefix[:-1] + bytes([last_byte - 1])).ljust(TEXT_BYTES_MAX, b"\xff")
