"""PACK, CHUNK and DROP: making, installing and dropping a parcel (protocol.md, Moves).

Each name belongs to a *slot*, and a set of slots is a bit mask. A *parcel* carries the contents of
some slots to another shard. It is the snapshot of a temporary *scratch* machine, with a length
before each piece, and is sent in *chunks*. Its *label* names the source, the target, the log entry
that packed it, and the slots. A slot's *epoch* rises each time the slot changes its owner.

`machine.shards` has this shard's number, the map of all owners, the one outgoing `parcel`, and the
`incoming` ones. Shards are numbered from 1.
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
_LENGTH_BYTES = 4  # before each piece
_PARCELS_SINCE = Operation.PACK.row.since  # the target may be upgraded during a move
COUNTER_MAX = COUNTER_MASK - (1 << 40)  # leaves room to continue counting


def pack(machine: MachineState, slots: int, target: int, count: int, limit: int) -> Result:
    """Apply a PACK: move slots into a parcel of up to `limit` bytes for the shard `target`.

    If `count` is not 0, up to that many of `slots` are chosen. If it is 0, either all of `slots`
    are packed or none. The result has the packed slots, the parcel's size, and the obstacles that
    kept slots from moving.
    """
    this_shard = machine.shards
    all_shards = this_shard.map.shards
    if (
        not 1 <= target <= len(all_shards)
        or target == this_shard.number
        or all_shards[target - 1].is_removed
    ):
        # LIMIT is the general status for a broken rule.
        return LIMIT, b"the target is not another shard of this store"
    if this_shard.parcel is not None:  # the previous parcel has not been dropped yet
        return OK, moves.encode_packed(Packed(0, 0, [Obstacle(Reason.PARCEL)]))
    slots &= this_shard.owned
    if any(this_shard.map.epochs[slot] == EPOCH_MAX for slot in shards.slots_in(slots)):
        return LIMIT, b"the epochs of a slot are used up"
    # Find out what these slots hold, how large they are, and what keeps them from moving.
    survey = Survey(machine, slots)
    if count:
        slots, obstacles = survey.pick(count, limit)
    else:
        obstacles = survey.obstacles(slots, limit)
        if obstacles:
            slots = 0
    size = 0
    if slots:
        size = _make_parcel(machine, survey.contents(slots), target)
    return OK, moves.encode_packed(Packed(slots, size, obstacles))


def _make_parcel(machine: MachineState, contents: Contents, target: int) -> int:
    """Move the contents out of the machine into its outgoing parcel, and make the target the owner
    of their slots. Returns the parcel's size."""
    this_shard = machine.shards
    index = machine.executor.index
    # Cancel the waiting requests, and expand the stored replies that would be separated from their
    # leases.
    transfer.release(machine, contents)
    with _scratch(machine) as scratch:
        scratch.applied_index = scratch.executor.index = index
        scratch.time_ms = machine.time_ms
        scratch.state_version = machine.state_version
        transfer.copy(machine, scratch, contents)
        transfer.remove(machine, contents)
        losses = machine.executor.pager.losses
        if losses is not None:  # the log is being replayed to recover from disk damage
            losses.pack(scratch, contents.slots)  # removes the messages whose bodies are lost
        chunks = list(_chunks(encode_state(scratch, is_parcel=True)))
    new_epochs = tuple(
        (slot, this_shard.map.epochs[slot] + 1) for slot in shards.slots_in(contents.slots)
    )
    this_shard.parcel = Parcel(
        Label(
            this_shard.map.store_id,
            this_shard.number,
            target,
            index,
            machine.time_ms,
            sum(map(len, chunks)),
            _checksum(chunks),
            new_epochs,
        ),
        chunks,
    )
    this_shard.set_map(
        this_shard.number,
        this_shard.map.with_rows((slot, target, epoch) for slot, epoch in new_epochs),
    )
    return this_shard.parcel.label.size


def chunk(machine: MachineState, label: Label, number: int, data: bytes) -> Result:
    """Apply a CHUNK: store chunk `number` of a parcel, and install the parcel when it is complete.

    The result is the number of the next chunk that this shard needs, or INSTALLED. A chunk that is
    out of order is ignored.
    """
    this_shard = machine.shards
    refusal = this_shard.why_refused(label, machine.state_version)
    if refusal:
        return LIMIT, refusal
    if not this_shard.is_new(label):
        return OK, moves.encode_chunk_result(INSTALLED)
    parcel = this_shard.incoming.get(label.source)
    chunks = []
    if parcel is not None and parcel.label == label:
        chunks = parcel.chunks
    if number == len(chunks):
        chunks.append(data)
        this_shard.incoming[label.source] = Parcel(label, chunks)
    if len(chunks) < label.chunks:
        return OK, moves.encode_chunk_result(len(chunks))
    try:
        install(machine, this_shard.incoming.pop(label.source), label.slots)
    except MalformedError:
        return LIMIT, b"the parcel is damaged, or has a newer state version"
    return OK, moves.encode_chunk_result(INSTALLED)


def install(machine: MachineState, parcel: Parcel, slots: int) -> None:
    """Add the parcel's contents in `slots` to the machine, which becomes the owner of those slots.

    Subscriptions and dead-letter settings that name queues in the parcel's other slots are removed.
    Raises MalformedError, with nothing changed, if the parcel is invalid.
    """
    this_shard = machine.shards
    label = parcel.label
    log_index = machine.executor.index
    if _checksum(parcel.chunks) != label.checksum:
        raise MalformedError("the checksum does not match")
    with _scratch(machine) as scratch:
        # Load the parcel. Its bodies are paged to disk if the shard's backlog will be large.
        scratch.executor.pager = machine.executor.pager
        scratch.executor.pager.expect(machine.executor.queues.by_name.values(), label.size)
        loader = PieceLoader(scratch)
        for piece in _pieces(parcel.chunks):
            loader.feed(piece)
        loader.finish()
        survey = Survey(scratch, label.slots)  # lists the queues, keys and sessions of each slot
        # Check that a PACK could have made it. An obstacle is a reason why slots cannot move.
        if (
            not _PARCELS_SINCE <= scratch.state_version <= machine.state_version
            or not _is_valid_parcel(scratch)
            or survey.obstacles(label.slots, _NO_LIMIT)
        ):
            raise MalformedError("no PACK has made this parcel")
        other_slots = label.slots & ~slots
        if other_slots:
            # Those slots are left out, so detach their contents from the slots that are installed.
            # `release` ends their waiting requests, and `cut_links` removes the subscriptions and
            # settings that name them. Both change `scratch`, so it has to be surveyed again.
            transfer.release(scratch, survey.contents(other_slots))
            transfer.cut_links(scratch, other_slots)
            survey = Survey(scratch, slots)
        contents = survey.contents(slots)
        # Convert the times to this shard's clock, and the log indexes in histories to its log.
        times.shift(scratch, contents, machine.time_ms, log_index)
        transfer.copy(scratch, machine, contents)
    for name in contents.queues:
        eventcounts.begin(machine.executor.queues.by_name[name])  # reset its statistics
    # `label.rows` has (slot, new epoch) for each slot of the parcel.
    new_rows = (
        (slot, this_shard.number, epoch) for slot, epoch in label.rows if (slots >> slot) & 1
    )
    this_shard.set_map(this_shard.number, this_shard.map.with_rows(new_rows))
    this_shard.received_index = log_index  # tells the node that this entry has added slots


def _is_valid_parcel(scratch: MachineState) -> bool:
    """Return whether a loaded parcel obeys the rules that apply to parcels but not to other
    snapshots: no request waits, the counters can still rise, and each delivery number contains the
    slot of its queue."""
    executor = scratch.executor
    if executor.waits.pending:
        return False
    highest = max(executor.next_message_id, executor.leases.next_delivery, executor.kv.version)
    if highest > COUNTER_MAX:
        return False
    # A delivery number is a counter, with high bits that identify the slot. `first_delivery`
    # returns just those high bits for a queue.
    return all(
        (delivery & ~COUNTER_MASK) == first_delivery(lease.queue)
        for delivery, lease in executor.leases.by_delivery.items()
    )


def drop(machine: MachineState, label: Label) -> Result:
    """Apply a DROP: forget the outgoing parcel with this label. Returns EMPTY if there is none."""
    this_shard = machine.shards
    if this_shard.parcel is None:
        return EMPTY, b""
    # `losses` is set while the log is replayed to recover from disk damage. Such a replay leaves
    # messages with unreadable bodies out of the parcel, so the parcel's size and checksum differ
    # from those in the DROP. Then compare only the label's first four fields, which identify the
    # store, the source, the target and the log entry.
    losses = machine.executor.pager.losses
    was_repacked = False
    if losses is not None and this_shard.parcel.label[:4] == label[:4]:
        # `packed` has the messages that were left out, by log entry. The target received them in
        # the original parcel, so they no longer count as lost.
        was_repacked = bool(losses.packed.pop(label.entry, None))
    if this_shard.parcel.label != label and not was_repacked:
        return EMPTY, b""
    this_shard.parcel = None
    return OK, b""


@contextmanager
def _scratch(machine: MachineState) -> Iterator[MachineState]:
    """Provide an empty machine with the same configuration, and release it afterwards."""
    scratch = MachineState(machine.executor.config, machine.wire_config)
    try:
        yield scratch
    finally:
        scratch.executor.release()


def _chunks(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Join the pieces of a snapshot, each with its length, and cut them into chunks."""
    buffer = bytearray()
    for piece in pieces:
        buffer += fields.encode_counted(piece)
        while len(buffer) > CHUNK_BYTES:
            yield bytes(buffer[:CHUNK_BYTES])
            del buffer[:CHUNK_BYTES]
    yield bytes(buffer)


def _pieces(chunks: list[bytes]) -> Iterator[bytes]:
    """Yield the pieces of the snapshot in these chunks; the reverse of `_chunks`."""
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while True:
            end = _LENGTH_BYTES + int.from_bytes(buffer[:_LENGTH_BYTES])
            if len(buffer) < end:  # the piece, or its length, continues in the next chunk
                break
            yield bytes(buffer[_LENGTH_BYTES:end])
            del buffer[:end]


def _checksum(chunks: list[bytes]) -> int:
    checksum = 0
    for chunk in chunks:
        checksum = crc32(chunk, checksum)
    return checksum
