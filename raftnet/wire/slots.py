"""Slots: the part of the store that a name, a receipt, a command or a session belongs to
(protocol.md, Slots).

The columns `rule` and `served_by` of operations.py say where a command has its names and receipts.
Three numbers after the real slots stand for things that have no slot of their own.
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

COUNTER_BITS = 48  # of a delivery; the bits above them hold the slot plus one
COUNTER_MASK = (1 << COUNTER_BITS) - 1
MOVED_DELIVERY = COUNTER_MASK  # never given; its slot is NO_SHARD
INDEX_BITS = 45  # of the index of a read or watch; above them is the shard minus one
INDEX_MASK = (1 << INDEX_BITS) - 1

SESSION_MARK = b"\xf5RNS"
_HOME = Struct(">4sH")
HOME_BYTES = _HOME.size  # the mark and the home, with which a session id may begin
_SHARD_HOMES = 0x8000  # a home is a slot, or this plus the number of a shard

Subject = bytes | int  # a name, or a slot without a name

_FIELDS = {row.number: row.rule.fields or () for row in ROWS if row.served_by is ServedBy.OWNER}
_FIXED = {
    row.number: slot
    for row in ROWS
    for served_by, slot in ((ServedBy.FIRST, FIRST_SHARD), (ServedBy.ALL, EVERY_SLOT))
    if row.served_by is served_by
}
# The operations whose only subject is the name after the operation's number.
ONE_NAME = select(lambda row: _FIELDS.get(row.number) == (Field.NAME,))
_NAME_FIRST = frozenset(number for number, fields in _FIELDS.items() if fields[:1] == (Field.NAME,))
_WITH_RECEIPTS = frozenset(number for number, fields in _FIELDS.items() if Field.RECEIPTS in fields)
_RECEIPT_BYTES = 16


def root_of(name: bytes) -> bytes:
    """Return the name up to the first slash after its first byte, without a final `.dead`."""
    end = name.find(b"/", 1)
    return (name if end < 0 else name[:end]).removesuffix(b".dead")


def slot_of(subject: Subject) -> int:
    """Return the slot of a queue or key. A number is a slot already."""
    return subject if isinstance(subject, int) else crc32(root_of(subject)) % SLOTS


def subject_of_prefix(prefix: bytes) -> Subject:
    """Return the prefix if it contains a whole root, and else EVERY_SLOT."""
    return prefix if prefix.find(b"/", 1) > 0 else EVERY_SLOT


def first_delivery(queue: bytes) -> int:
    """Return the number that a shard adds to the deliveries of this queue."""
    return slot_of(queue) + 1 << COUNTER_BITS


def slot_of_delivery(delivery: int) -> int | None:
    """Return the slot of a receipt, or None if it is stale on every shard."""
    if delivery & COUNTER_MASK == MOVED_DELIVERY:
        return NO_SHARD
    if not delivery or delivery >> COUNTER_BITS > SLOTS:
        return None
    return (delivery >> COUNTER_BITS) - 1 if delivery > COUNTER_MASK else FIRST_SHARD


def subjects_of(command: bytes) -> list[Subject]:
    """Return the subjects of a command without its length, in order. Of a malformed command, which
    no shard executes, return those that can be read."""
    found: list[Subject] = []
    with suppress(MalformedError):
        if command and command[0] in LISTS:
            conditions, pieces = transactions.decode_list(command)
            for condition in conditions:
                found += (
                    _of_deliveries([condition.delivery])
                    if isinstance(condition, transactions.LeasedCondition)
                    else [condition[0]]
                )
        else:
            pieces = [command]
        for piece in pieces:
            found.extend(_of_fields(piece))
    return found


def single_slot(data: bytes, start: int) -> int | None:
    """Return the slot whose owner gets the valid command whose length ends at `start`. Returns
    None if the command has no such slot, or if its receipts may have to be split."""
    operation = data[start]
    if operation in _NAME_FIRST:  # `slot_of` is inlined, because each call comes here
        name = data[start + 2 : start + 2 + data[start + 1]]
        if (end := name.find(b"/", 1)) > 0:
            name = name[:end]
        return crc32(name.removesuffix(b".dead")) % SLOTS
    if operation in LISTS:  # the first command decides
        at = start + 5
        if operation == Operation.TRANSACT:
            for _ in range(int.from_bytes(data[start + 1 : at])):  # skip the conditions
                at += 4 + int.from_bytes(data[at : at + 4])
            at += 4
        return single_slot(data, at + 4) if at < len(data) else None
    command = data[start : start + int.from_bytes(data[start - 4 : start])]
    if operation in _WITH_RECEIPTS and len(command) - receipts_at(command) < 2 * _RECEIPT_BYTES:
        slot = slot_of_delivery(int.from_bytes(command[-8:]))
    else:
        subjects = subjects_of(command)
        if not subjects or operation in _WITH_RECEIPTS and subjects[1:]:
            return None
        slot = slot_of(subjects[0])
    return slot if slot is not None and slot <= FIRST_SHARD else None


def _of_fields(command: bytes) -> Iterator[Subject]:
    operation, offset = command[0] if command else 0, 1
    if operation in _FIXED:
        yield _FIXED[operation]
    for field in _FIELDS.get(operation, ()):
        if field in (Field.NAME, Field.NAME_OR_EMPTY):
            name, offset = take_name(command, offset, empty=field is Field.NAME_OR_EMPTY)
            if name:
                yield name
        elif field is Field.SETTINGS:
            yield from (
                value
                for value in queuecommands.decode_configure(command)[1].values()
                if value and isinstance(value, bytes)
            )
        elif field is Field.PREFIX:
            yield subject_of_prefix(take_text(command, offset)[0])
        elif field is Field.RECEIPTS:
            receipts = queuecommands.take_receipts(command, offset)
            yield from _of_deliveries([delivery for _, delivery in receipts])
        else:
            offset = _after(field, command, offset)


def _after(field: Field, command: bytes, offset: int) -> int:
    """Return the offset after a field that names nothing."""
    if field is Field.TEXT:
        return take_text(command, offset)[1]
    return offset + 8 if field is Field.U64 else take_counted(command, offset + 1)[1]


def _of_deliveries(deliveries: list[int]) -> list[int]:
    return [slot for slot in dict.fromkeys(map(slot_of_delivery, deliveries)) if slot is not None]


def receipts_at(command: bytes) -> int:
    """Return the offset of the receipts that end a valid command, or 0 if it has none."""
    fields, offset = _FIELDS.get(command[0], ()), 1
    if Field.RECEIPTS not in fields:
        return 0
    for field in fields[:-1]:
        offset = _after(field, command, offset)
    return offset


# --- session ids


def slot_session(slot: int, rest: bytes) -> bytes:
    """Return the id of a session that moves with a slot. `rest` is the id's last ten bytes."""
    return _HOME.pack(SESSION_MARK, slot) + rest


def shard_session(shard: int, rest: bytes) -> bytes:
    """Return the id of a session that stays on a shard."""
    return _HOME.pack(SESSION_MARK, _SHARD_HOMES + shard) + rest


def slot_of_session(session: bytes) -> int | None:
    """Return the slot that a session moves with, or None if it stays on its shard."""
    mark, home = _HOME.unpack_from(session)
    return home if mark == SESSION_MARK and home < SLOTS else None


def shard_of_session(session: bytes) -> int:
    """Return the shard that a session id names, or 0 if it names none."""
    mark, home = _HOME.unpack_from(session)
    return max(home - _SHARD_HOMES, 0) if mark == SESSION_MARK else 0
