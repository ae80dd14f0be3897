"""Slots: the part of the store that a name, a receipt, a command or a session belongs to
(protocol.md, Slots).

A *slot* is one of 1,024 groups of names, and the unit that a shard owns and moves. A name's slot is
computed from its *root*: `mail`, `mail.dead` and `mail/jobs/7` all have the root `mail`. Three
numbers after the real slots stand for things without a slot of their own: FIRST_SHARD (served by
the first shard), EVERY_SLOT (concerns all shards) and NO_SHARD (served by none).

The *subjects* of a command decide which shard executes it. They are its queue and key names, and
the slots of its receipts. A *receipt* is a message id and a *delivery number*, whose high bits
have the queue's slot. _FIELDS has the kinds of each operation's arguments (operations.py). A *list*
is a command that contains other commands: EXECUTE, or TRANSACT, which also has conditions.

A client's session id may begin with a mark and a *home*. The home is either the slot that the
session moves with, or _SHARD_HOMES plus the number of the shard that it stays on.
"""

from collections.abc import Iterator
from contextlib import suppress
from struct import Struct
from zlib import crc32

from raftnet.errors import MalformedError
from raftnet.wire import queuecommands, transactions
from raftnet.wire.fields import take_counted, take_name, take_text
from raftnet.wire.operations import LISTS, ROWS, Field, Operation, ServedBy, select

SLOTS = 1_024
FIRST_SHARD = SLOTS  # tokens, and receipts from before the cluster was sharded
EVERY_SLOT = SLOTS + 1  # a listing without a whole root
NO_SHARD = SLOTS + 2  # a receipt that every shard answers with MOVED

# A delivery number has a counter in its low bits, and the slot plus one in the bits above them.
COUNTER_BITS = 48
COUNTER_MASK = (1 << COUNTER_BITS) - 1
MOVED_DELIVERY = COUNTER_MASK  # no real delivery has this counter; its slot is NO_SHARD
# An acknowledgement that changes nothing, because every shard answers it with MOVED.
DUMMY_COMMAND = queuecommands.encode_ack([(0, MOVED_DELIVERY)])
# The index of a read or watch has the log index in its low bits, and the shard minus one above.
INDEX_BITS = 45
INDEX_MASK = (1 << INDEX_BITS) - 1

SESSION_MARK = b"\xf5RNS"
_HOME = Struct(">4sH")
HOME_BYTES = _HOME.size  # the mark and the home, with which a session id may begin
_SHARD_HOMES = 0x8000  # a home is a slot, or this plus the number of a shard

Subject = bytes | int  # a name, or a slot without a name

# The arguments of each operation that is executed by the owner of its subjects.
_FIELDS = {row.number: row.rule.fields or () for row in ROWS if row.served_by is ServedBy.OWNER}
# The slot of each operation for which it does not depend on the arguments.
_FIXED_SLOTS = {row.number: FIRST_SHARD for row in ROWS if row.served_by is ServedBy.FIRST}
_FIXED_SLOTS |= {row.number: EVERY_SLOT for row in ROWS if row.served_by is ServedBy.ALL}
# The operations whose only subject is the name after the operation's number.
ONE_NAME = select(lambda row: _FIELDS.get(row.number) == (Field.NAME,))
_NAME_FIRST = frozenset(number for number, fields in _FIELDS.items() if fields[:1] == (Field.NAME,))
_WITH_RECEIPTS = frozenset(number for number, fields in _FIELDS.items() if Field.RECEIPTS in fields)
_RECEIPT_BYTES = 16


def root_of(name: bytes) -> bytes:
    """Return the name up to the first slash after its first byte, without a final `.dead`."""
    end = name.find(b"/", 1)
    if end > 0:
        name = name[:end]
    return name.removesuffix(b".dead")


def slot_of(subject: Subject) -> int:
    """Return the slot of a queue or key. A number is a slot already."""
    if isinstance(subject, int):
        return subject
    return crc32(root_of(subject)) % SLOTS


def subject_of_prefix(prefix: bytes) -> Subject:
    """Return the subject of a listing of the names with this prefix.

    A prefix such as `mail/` contains a whole root, so all those names are in one slot, and the
    prefix is the subject. Names that start with just `mail` may be in any slot: EVERY_SLOT.
    """
    if prefix.find(b"/", 1) > 0:
        return prefix
    return EVERY_SLOT


def first_delivery(queue: bytes) -> int:
    """Return the base of a queue's delivery numbers in a sharded store.

    A shard counts its deliveries, and a delivery number is this base plus that count. The base has
    the queue's slot plus one in its high bits, because 0 there means an unsharded cluster.
    """
    return (slot_of(queue) + 1) << COUNTER_BITS


def slot_of_delivery(delivery: int) -> int | None:
    """Return the slot in a receipt's delivery number, or None if no shard can have issued it.

    The number has a counter in its low bits, and the slot plus one in the bits above them.
    """
    if delivery & COUNTER_MASK == MOVED_DELIVERY:  # a reserved value, which gets the status MOVED
        return NO_SHARD
    slot_plus_one = delivery >> COUNTER_BITS
    if not delivery or slot_plus_one > SLOTS:
        return None
    if slot_plus_one > 0:
        return slot_plus_one - 1
    return FIRST_SHARD  # the delivery is from before the cluster was sharded


def subjects_of(command: bytes) -> list[Subject]:
    """Return the subjects of a command, in order. The command is given without its length.

    For a malformed command, which no shard executes, return the subjects that can be read.
    """
    subjects: list[Subject] = []
    with suppress(MalformedError):
        if command and command[0] in LISTS:
            conditions, single_commands = transactions.decode_list(command)
            for condition in conditions:
                if isinstance(condition, transactions.LeasedCondition):
                    subjects += _slots_of_deliveries([condition.delivery])
                else:
                    subjects += [condition[0]]  # the name of its key or queue
        else:
            single_commands = [command]
        for single_command in single_commands:
            subjects.extend(_subjects_in_arguments(single_command))
    return subjects


def single_slot(data: bytes, start: int) -> int | None:
    """Return the one slot that decides to which shard a client sends a command.

    The command must be valid. Its operation is `data[start]`, and the 4 bytes before that are its
    length.

    The first name decides, and in a list the first command, without a look at the others. Receipts
    decide only if all are of one slot. Return None if no slot decides.
    """
    operation = data[start]
    if operation in _NAME_FIRST:  # the first argument is a name
        # This is `slot_of`, inlined because it runs for every request. After the operation come
        # the name's length (1 byte) and the name.
        name = data[start + 2 : start + 2 + data[start + 1]]
        root_end = name.find(b"/", 1)  # a leading slash is part of the root
        if root_end > 0:
            name = name[:root_end]
        return crc32(name.removesuffix(b".dead")) % SLOTS

    if operation in LISTS:
        # The first command in the list decides. Every count and length has 4 bytes.
        offset = start + 5  # after the operation and the first count
        if operation == Operation.TRANSACT:
            condition_count = int.from_bytes(data[start + 1 : offset])
            for _ in range(condition_count):  # skip each condition and its length
                offset += 4 + int.from_bytes(data[offset : offset + 4])
            offset += 4  # skip the count of commands
        if offset < len(data):
            return single_slot(data, offset + 4)  # the first command, after its length
        return None  # the list has no commands

    length = int.from_bytes(data[start - 4 : start])
    command = data[start : start + length]
    if operation in _WITH_RECEIPTS and len(command) - receipts_at(command) < 2 * _RECEIPT_BYTES:
        # The receipts are the last argument, and there is only one. So the command's last 8 bytes
        # are that receipt's delivery number.
        slot = slot_of_delivery(int.from_bytes(command[-8:]))
    else:
        subjects = subjects_of(command)
        if not subjects or (operation in _WITH_RECEIPTS and len(subjects) > 1):
            return None
        slot = slot_of(subjects[0])
    if slot is None or slot > FIRST_SHARD:  # EVERY_SLOT and NO_SHARD have no single owner
        return None
    return slot


def _subjects_in_arguments(command: bytes) -> Iterator[Subject]:
    """Yield the subjects of a command that is not a list. Raises MalformedError."""
    if not command:
        return
    operation = command[0]
    offset = 1
    if operation in _FIXED_SLOTS:  # FIRST_SHARD or EVERY_SLOT, whatever the arguments are
        yield _FIXED_SLOTS[operation]
    for field in _FIELDS.get(operation, ()):
        if field in (Field.NAME, Field.NAME_OR_EMPTY):
            name, offset = take_name(command, offset, empty=field is Field.NAME_OR_EMPTY)
            if name:
                yield name
        elif field is Field.SETTINGS:
            _, settings = queuecommands.decode_configure(command)
            for value in settings.values():
                if value and isinstance(value, bytes):  # the name of a dead-letter queue
                    yield value
        elif field is Field.PREFIX:
            prefix, _ = take_text(command, offset)
            yield subject_of_prefix(prefix)
        elif field is Field.RECEIPTS:
            receipts = queuecommands.take_receipts(command, offset)
            yield from _slots_of_deliveries([delivery for _, delivery in receipts])
        else:
            offset = _skip_field(field, command, offset)


def _skip_field(field: Field, command: bytes, offset: int) -> int:
    """Return the offset after the field at `offset`, which is a TEXT, a U64 or a RESULT."""
    if field is Field.TEXT:
        return take_text(command, offset)[1]
    if field is Field.U64:
        return offset + 8
    return take_counted(command, offset + 1)[1]  # a RESULT is a flag and counted bytes


def _slots_of_deliveries(deliveries: list[int]) -> list[int]:
    """Return the distinct slots of these delivery numbers, in order. Skip invalid numbers."""
    distinct_slots = dict.fromkeys(map(slot_of_delivery, deliveries))
    return [slot for slot in distinct_slots if slot is not None]


def receipts_at(command: bytes) -> int:
    """Return the offset of the receipts that end a valid command, or 0 if it has none."""
    fields = _FIELDS.get(command[0], ())
    if Field.RECEIPTS not in fields:
        return 0
    offset = 1  # after the operation
    for field in fields[:-1]:  # the receipts are the last field
        offset = _skip_field(field, command, offset)
    return offset


# --- session ids


def slot_session(slot: int, rest: bytes) -> bytes:
    """Return the id of a session that moves with a slot. `rest` is the id's last ten bytes."""
    return _HOME.pack(SESSION_MARK, slot) + rest


def shard_session(shard: int, rest: bytes) -> bytes:
    """Return the id of a session that stays on a shard. `rest` is the id's last ten bytes."""
    return _HOME.pack(SESSION_MARK, _SHARD_HOMES + shard) + rest


def slot_of_session(session: bytes) -> int | None:
    """Return the slot that a session moves with, or None if it stays on its shard."""
    mark, home = _HOME.unpack_from(session)
    if mark == SESSION_MARK and home < SLOTS:
        return home
    return None


def shard_of_session(session: bytes) -> int:
    """Return the shard that a session id names, or 0 if it names none."""
    mark, home = _HOME.unpack_from(session)
    if mark == SESSION_MARK and home > _SHARD_HOMES:
        return home - _SHARD_HOMES
    return 0
