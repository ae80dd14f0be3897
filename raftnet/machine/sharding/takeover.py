"""TAKE_OVER: the command that gives a shard the slots of a lost one (protocol.md, Lost shards)."""

from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import EMPTY, LIMIT, OK, Result
from raftnet.machine.sharding.parcels import COUNTER_MAX, install
from raftnet.wire.shards import Takeover, encode_take_over_result, set_of


def take_over(machine: MachineState, takeover: Takeover) -> Result:
    """Apply a TAKE_OVER. It does nothing unless the map and the parcel are as its sender saw them,
    so one that arrives late cannot give a slot a second owner."""
    table, executor = machine.shards, machine.executor
    counter, entry, seen, rows = takeover
    parcel, lost = table.parcel if entry else None, table.map.lost
    if seen != table.map or entry != (parcel.label.entry if parcel else 0):
        return EMPTY, b""
    if not lost or table.number in lost or parcel and parcel.label.target not in lost:
        return LIMIT, b"the other shard was not given up as lost"
    if counter > COUNTER_MAX:
        return LIMIT, b"the counter is too high"
    if any(table.is_here[slot] or epoch <= seen.epochs[slot] for slot, epoch in rows):
        return LIMIT, b"a slot is here already, or its epoch does not rise"
    if parcel is not None:
        if returning := parcel.label.slots & set_of(slot for slot, _ in rows):
            install(machine, parcel, returning)
        table.parcel = None
    if rows:
        table.set_map(
            table.number, seen.with_rows((slot, table.number, epoch) for slot, epoch in rows)
        )
        table.received_index = executor.index
    executor.next_message_id = max(executor.next_message_id, counter)
    executor.leases.next_delivery = max(executor.leases.next_delivery, counter)
    executor.kv.version = max(executor.kv.version, counter - 1)
    return OK, encode_take_over_result(
        max(executor.next_message_id, executor.leases.next_delivery, executor.kv.version)
    )
