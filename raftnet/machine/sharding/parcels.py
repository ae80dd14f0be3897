"""PACK, CHUNK and DROP: making, installing and dropping a parcel (protocol.md, Moves).

A parcel is the snapshot of a scratch machine, with a length before each piece.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from zlib import crc32

from raftnet.errors import MalformedError
from raftnet.machine.contents import eventcounts
from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import (
    EMPTY,
    LIMIT,
    OK,
    Result,
)
from raftnet.machine.sharding import times, transfer
from raftnet.machine.sharding.survey import Contents, Survey
from raftnet.machine.sharding.table import Parcel
from raftnet.machine.snapshot.pieces import PieceLoader, encode_state
from raftnet.wire import fields, moves, shards
from raftnet.wire.moves import INSTALLED, Obstacle, Packed, Reason
from raftnet.wire.operations import Operation
from raftnet.wire.shards import CHUNK_BYTES, EPOCH_MAX, Label
from raftnet.wire.slots import COUNTER_MASK, first_delivery

_NO_LIMIT = 1 << 64
_PARCELS_SINCE = Operation.PACK.row.since  # the target may be upgraded during a move
COUNTER_MAX = COUNTER_MASK - (1 << 40)  # leaves room to continue counting


def pack(machine: MachineState, slots: int, target: int, count: int, limit: int) -> Result:
    """Apply a PACK."""
    table = machine.shards
    listed = table.map.shards
    if not 1 <= target <= len(listed) or target == table.number or listed[target - 1].is_removed:
        return LIMIT, b"the target is not another shard of this store"
    if table.parcel is not None:
        return OK, moves.encode_packed(Packed(0, 0, [Obstacle(Reason.PARCEL)]))
    slots &= table.owned
    if any(table.map.epochs[slot] == EPOCH_MAX for slot in shards.slots_in(slots)):
        return LIMIT, b"the epochs of a slot are used up"
    survey = Survey(machine, slots)
    if count:
        slots, obstacles = survey.pick(count, limit)
    elif obstacles := survey.obstacles(slots, limit):
        slots = 0
    size = _make_parcel(machine, survey.contents(slots), target) if slots else 0
    return OK, moves.encode_packed(Packed(slots, size, obstacles))


def _make_parcel(machine: MachineState, contents: Contents, target: int) -> int:
    """Replace the contents by a parcel, give their slots to the target, and return the size."""
    table, index = machine.shards, machine.executor.index
    transfer.release(machine, contents)
    with _scratch(machine) as scratch:
        scratch.applied_index = scratch.executor.index = index
        scratch.time_ms, scratch.state_version = machine.time_ms, machine.state_version
        transfer.copy(machine, scratch, contents)
        transfer.remove(machine, contents)
        if (losses := machine.executor.pager.losses) is not None:
            losses.pack(scratch, contents.slots)
        chunks = list(_chunks(encode_state(scratch, is_parcel=True)))
    rows = tuple((slot, table.map.epochs[slot] + 1) for slot in shards.slots_in(contents.slots))
    table.parcel = Parcel(
        Label(
            table.map.store_id,
            table.number,
            target,
            index,
            machine.time_ms,
            sum(map(len, chunks)),
            _checksum(chunks),
            rows,
        ),
        chunks,
    )
    table.set_map(table.number, table.map.with_rows((slot, target, epoch) for slot, epoch in rows))
    return table.parcel.label.size


def chunk(machine: MachineState, label: Label, number: int, data: bytes) -> Result:
    """Apply a CHUNK."""
    table = machine.shards
    if refusal := table.why_refused(label, machine.state_version):
        return LIMIT, refusal
    if not table.is_new(label):
        return OK, moves.encode_chunk_result(INSTALLED)
    parcel = table.incoming.get(label.source)
    chunks = parcel.chunks if parcel is not None and parcel.label == label else []
    if number == len(chunks):
        chunks.append(data)
        table.incoming[label.source] = Parcel(label, chunks)
    if len(chunks) < label.chunks:
        return OK, moves.encode_chunk_result(len(chunks))
    try:
        install(machine, table.incoming.pop(label.source), label.slots)
    except MalformedError:
        return LIMIT, b"the parcel is damaged, or has a newer state version"
    return OK, moves.encode_chunk_result(INSTALLED)


def install(machine: MachineState, parcel: Parcel, slots: int) -> None:
    """Add these slots of the parcel, and cut their links with its other slots. Raises
    MalformedError, with nothing changed."""
    table, label, index = machine.shards, parcel.label, machine.executor.index
    if _checksum(parcel.chunks) != label.checksum:
        raise MalformedError("the checksum does not match")
    with _scratch(machine) as scratch:
        scratch.executor.pager = machine.executor.pager
        scratch.executor.pager.expect(machine.executor.queues.by_name.values(), label.size)
        loader = PieceLoader(scratch)
        for piece in _pieces(parcel.chunks):
            loader.feed(piece)
        loader.finish()
        survey = Survey(scratch, label.slots)
        if (
            not _PARCELS_SINCE <= scratch.state_version <= machine.state_version
            or not _can_move(scratch)
            or survey.obstacles(label.slots, _NO_LIMIT)
        ):
            raise MalformedError("no PACK has made this parcel")
        if others := label.slots & ~slots:
            transfer.release(scratch, survey.contents(others))
            transfer.cut_links(scratch, others)
            survey = Survey(scratch, slots)
        contents = survey.contents(slots)
        times.shift(scratch, contents, machine.time_ms, index)
        transfer.copy(scratch, machine, contents)
    for name in contents.queues:
        eventcounts.begin(machine.executor.queues.by_name[name])
    table.set_map(
        table.number,
        table.map.with_rows(
            (slot, table.number, epoch) for slot, epoch in label.rows if slots >> slot & 1
        ),
    )
    table.received_index = index


def _can_move(scratch: MachineState) -> bool:
    """Return whether a loaded parcel keeps the rules that a snapshot need not keep."""
    executor = scratch.executor
    return (
        not executor.waits.pending
        and max(executor.next_message_id, executor.leases.next_delivery, executor.kv.version)
        <= COUNTER_MAX
        and all(
            delivery & ~COUNTER_MASK == first_delivery(lease.queue)
            for delivery, lease in executor.leases.by_delivery.items()
        )
    )


def drop(machine: MachineState, label: Label) -> Result:
    """Apply a DROP."""
    table, losses = machine.shards, machine.executor.pager.losses
    # A parcel that was packed again without its lost messages has another size and checksum.
    was_repacked = (
        losses is not None
        and table.parcel is not None
        and table.parcel.label[:4] == label[:4]
        and losses.packed.pop(label.entry, None)
    )
    if table.parcel is None or table.parcel.label != label and not was_repacked:
        return EMPTY, b""
    table.parcel = None
    return OK, b""


@contextmanager
def _scratch(machine: MachineState) -> Iterator[MachineState]:
    scratch = MachineState(machine.executor.config, machine.wire_config)
    try:
        yield scratch
    finally:
        scratch.executor.release()


def _chunks(pieces: Iterator[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for piece in pieces:
        buffer += fields.encode_counted(piece)
        while len(buffer) > CHUNK_BYTES:
            yield bytes(buffer[:CHUNK_BYTES])
            del buffer[:CHUNK_BYTES]
    yield bytes(buffer)


def _pieces(chunks: list[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= (end := 4 + int.from_bytes(buffer[:4])):
            yield bytes(buffer[4:end])
            del buffer[:end]


def _checksum(chunks: list[bytes]) -> int:
    checksum = 0
    for chunk in chunks:
        checksum = crc32(chunk, checksum)
    return checksum
