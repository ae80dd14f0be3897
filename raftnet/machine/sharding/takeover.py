"""TAKE_OVER: the command that gives a shard the slots of a lost one (protocol.md, Lost shards).

Each name belongs to a *slot*, and the *map* has the owner and the *epoch* of each slot. The epoch
rises with each change of owner. A shard is *lost* if an operator has given it up. A *parcel* holds
the contents of slots that are moving, and its source keeps it until the target has installed it.
"""

from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import EMPTY, LIMIT, OK, Result
from raftnet.machine.sharding.parcels import COUNTER_MAX, install
from raftnet.wire.shards import Takeover, encode_take_over_result, set_of


def take_over(machine: MachineState, takeover: Takeover) -> Result:
    """Apply a TAKE_OVER: become the owner of some slots of a lost shard.

    If this shard still has a parcel for the lost shard, the contents of those slots are installed
    from it. New message ids, delivery numbers and key versions continue from at least
    `takeover.counter`, so that they do not repeat those of the lost shard. The result is the
    highest of those three counters.

    The command does nothing unless the map and the parcel are as its sender saw them, so one that
    arrives late cannot give a slot a second owner.
    """
    this_shard = machine.shards
    executor = machine.executor
    # `pack_index` identifies the parcel to take back, by the log entry that packed it; 0 means
    # none. Each row is (slot to take over, its new epoch).
    counter, pack_index, seen_map, rows = takeover
    if seen_map != this_shard.map:
        return EMPTY, b""
    parcel = None
    if pack_index:
        parcel = this_shard.parcel
        if parcel is None or parcel.label.entry != pack_index:
            return EMPTY, b""

    lost_shards = this_shard.map.lost
    target_is_alive = parcel is not None and parcel.label.target not in lost_shards
    # Some other shard must be lost, and this one must not be. If a parcel is taken back, its target
    # must be among the lost ones. All three cases share one text.
    if not lost_shards or this_shard.number in lost_shards or target_is_alive:
        return LIMIT, b"the other shard was not given up as lost"
    if counter > COUNTER_MAX:
        return LIMIT, b"the counter is too high"
    if any(this_shard.is_here[slot] or epoch <= seen_map.epochs[slot] for slot, epoch in rows):
        return LIMIT, b"a slot is here already, or its epoch does not rise"

    if parcel is not None:
        returning_slots = parcel.label.slots & set_of(slot for slot, _ in rows)
        if returning_slots:
            install(machine, parcel, returning_slots)
        this_shard.parcel = None
    if rows:
        new_map = seen_map.with_rows((slot, this_shard.number, epoch) for slot, epoch in rows)
        this_shard.set_map(this_shard.number, new_map)
        this_shard.received_index = executor.index  # tells the node that this entry has added slots
    executor.next_message_id = max(executor.next_message_id, counter)
    executor.leases.next_delivery = max(executor.leases.next_delivery, counter)
    # `kv.version` is the last number that was used, whereas the other two are the next to use.
    executor.kv.version = max(executor.kv.version, counter - 1)
    return OK, encode_take_over_result(
        max(executor.next_message_id, executor.leases.next_delivery, executor.kv.version)
    )
