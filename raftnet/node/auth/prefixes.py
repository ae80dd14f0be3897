"""Keeps commands inside a token's prefix (docs/operating/security.md).

A token with a prefix may use only the queues and keys whose names start with it. A *receipt* names
a lease by its message id and delivery number, and is inside the prefix if the lease's queue is. In
a sharded store, each name belongs to a *slot*, and each slot to one shard. A delivery number
contains the slot of its queue.

The column `rule` of wire/operations.py says where a command has its names and receipts. They are
read with the functions that the machine's decoders use, so both read a command in the same way.
Each function takes time in proportion to its command, and raises MalformedError if it cannot read
the part that it needs.
"""

from collections.abc import Callable

from raftnet.machine.contents.leases import Lease
from raftnet.machine.machine import Machine
from raftnet.wire import commands, jobs, queuecommands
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
_JOB_KEY = Field.JOB_KEY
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
    """Return the longer of two prefixes, or None if no name can start with both.

    For example, b"mail" and b"mail/eu" give b"mail/eu".
    """
    if asked.startswith(prefix):
        return asked
    if prefix.startswith(asked):
        return prefix
    return None


def is_job_key_within(key: bytes, prefix: bytes) -> bool:
    """Return whether the key is that of a job's result, in a queue inside the prefix."""
    queue = jobs.queue_of_job_key(key)
    return bool(queue) and queue.startswith(prefix)


def confine(
    command: bytes, fields: tuple[Field, ...], prefix: bytes, find_lease: FindLease
) -> bytes | None:
    """Return the command to execute instead, or None if it names something outside the prefix.

    `fields` has the types of the command's fields, in order. A command that lists names is changed
    to list only those inside the prefix. A receipt from outside the prefix is changed so that it
    matches no lease.
    """
    offset = 1  # the first byte is the operation
    for field in fields:
        if field is _NAME:
            name, offset = take_name(command, offset)
            if not name.startswith(prefix):
                return None
        elif field is _RECEIPTS:  # always the last field
            receipts = [
                (message_id, _confine_delivery(delivery, prefix, find_lease))
                for message_id, delivery in queuecommands.take_receipts(command, offset)
            ]
            return command[:offset] + queuecommands.encode_receipts(receipts)
        elif field is _U64:  # skip a number
            offset += 8
        elif field is _TEXT:  # skip a text that is not a name
            _, offset = take_text(command, offset)
        elif field is _RESULT:  # skip a job's result: a flag byte, a length and the data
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
            offset += 1 + len(listed)  # a length byte, and the text
        elif field is _JOB_KEY:
            key, offset = take_name(command, offset)
            if not is_job_key_within(key, prefix):
                return None
        else:
            return None
    return command


def confine_condition(
    condition: TransactCondition, prefix: bytes, find_lease: FindLease
) -> TransactCondition | None:
    """Check one condition of a transaction, and return the condition to test instead.

    Return None if it names a queue or key outside the prefix. A condition on a lease names neither.
    If that lease is outside the prefix, the returned condition has a number that matches no lease.
    """
    if isinstance(condition, LeasedCondition):
        delivery = _confine_delivery(condition.delivery, prefix, find_lease)
        return LeasedCondition(condition.id, delivery)
    if condition[0].startswith(prefix):  # the other conditions begin with a name
        return condition
    return None


def _confine_delivery(delivery: int, prefix: bytes, find_lease: FindLease) -> int:
    """Return the delivery number to put in a receipt.

    The number is unchanged if its lease is inside the prefix. Otherwise it is replaced by one that
    makes the command fail: with MOVED if the lease belongs to another shard, and else with STALE.

    A number without a lease is replaced too, because a queue outside the prefix could get a lease
    with that number between this check and the execution of the command.
    """
    found = find_lease(delivery)
    if isinstance(found, Lease):
        if found.queue.startswith(prefix):
            return delivery
        return _NO_DELIVERY
    is_in_other_shard = found  # without a Lease, `find_lease` returns only this fact
    if is_in_other_shard:
        return MOVED_DELIVERY
    return _NO_DELIVERY


def lease_finder(machine: Machine) -> FindLease:
    """Return a function that looks up a lease by its delivery number.

    That function returns the Lease, or True if the number's slot is in another shard, or else a
    false value. After True, the receipt must get MOVED even if the slot arrives here before the
    command is executed, because the lease's queue was never compared with the prefix.
    """
    find_here = machine.executor.leases.by_delivery.get
    shards = machine.shards
    if not shards.number:  # the cluster is not sharded
        return find_here

    def find_in_shard(delivery: int) -> Lease | bool:
        """Return the lease, or else whether its slot is in another shard."""
        lease = find_here(delivery)
        if lease:
            return lease
        slot = slot_of_delivery(delivery)
        return slot is not None and not shards.is_here[slot]

    return find_in_shard


def read_within(machine: Machine, command: bytes, prefix: bytes) -> tuple[int, bytes]:
    """Execute the checked command of a READ, and return its status and payload.

    If the command lists queues, the result has only those inside the prefix. `command` begins with
    its length field.
    """
    if not prefix or command[_LENGTH_BYTES] != Operation.QUEUES:
        return machine.read(command)
    after, limit = commands.decode_queues(command[_LENGTH_BYTES:])
    after = max(after, _name_before(prefix))  # the listing skips the names before the prefix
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
