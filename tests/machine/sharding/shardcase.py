"""Machines that are the shards of one store, with moves done by hand."""

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.state import StateLoader, encode_state
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands, moves, requests, shards
from raftnet.wire.commands import Status
from raftnet.wire.moves import INSTALLED
from raftnet.wire.operations import STATE_VERSION
from raftnet.wire.requests import NO_SESSION
from raftnet.wire.shards import Shard, ShardMap
from raftnet.wire.slots import slot_of

THREE_SHARDS = ShardMap(
    b"s" * 16,
    1,
    tuple(Shard(bytes((number,)) * 16, (f"host{number}:5001",)) for number in (1, 2, 3)),
)
NO_LIMIT = 1 << 40
EMPTY_PARCEL_BYTES = 512


def apply(machine, *bodies, after_ms=0):
    """Apply one entry with these requests."""
    payload = commands.encode_batch(machine.time_ms + after_ms, list(bodies))
    return machine.apply(encode_entry(machine.applied_index + 1, 1, EntryKind.BATCH, payload))


def ask(machine, *pieces, session=NO_SESSION, first=1):
    """Return the reply to a request, or None if it waits."""
    (body,) = apply(machine, requests.encode_request(session, first, 0, list(pieces))).replies
    return body and requests.decode_reply(body)


def do(machine, command, **options):
    """Return the status and payload of one command."""
    reply = ask(machine, command, **options)
    if reply.first_message_id is not None:
        return Status.OK, commands.encode_enqueue_result(reply.first_message_id)
    return reply.results[0]


def payload_of(machine, command):
    status, payload = do(machine, command)
    assert status == Status.OK, (Status(status), payload)
    return payload


def new_shard(number, time_ms=0, wire=None, **limits):
    machine = Machine(MachineConfig(**limits), wire or WireConfig())
    machine.state_version, machine.time_ms = STATE_VERSION, time_ms
    if number:
        join(machine, number)
    return machine


def join(machine, number):
    payload_of(machine, shards.encode_map_command(number, THREE_SHARDS))


def pack(source, names, target, count=0, limit=NO_LIMIT):
    slots = shards.set_of(map(slot_of, names))
    return moves.decode_packed(payload_of(source, moves.encode_pack(slots, target, count, limit)))


def sizes_of(machine, slots=shards.ALL_SLOTS):
    status, payload = machine.read(moves.encode_sizes(slots))
    assert status == Status.OK, (Status(status), payload)
    return moves.decode_sizes_result(payload)


def send_chunk(parcel, target, number=0):
    return moves.decode_chunk_result(
        payload_of(target, moves.encode_chunk(parcel.label, number, parcel.chunks[number]))
    )


def deliver(source, target):
    """Install and drop the source's parcel, and return it."""
    parcel, number = source.shards.parcel, 0
    while number != INSTALLED:
        number = send_chunk(parcel, target, number)
    payload_of(source, moves.encode_drop(parcel.label))
    return parcel


def move(source, target, *names):
    assert not pack(source, names, target.shards.number).obstacles
    return deliver(source, target)


def reloaded(machine, config=None, pager=None):
    """Return the machine that this one's snapshot loads into."""
    loader = StateLoader(config or machine.executor.config, machine.wire_config, pager)
    for piece in encode_state(machine):
        loader.feed(piece)
    return loader.finish()
