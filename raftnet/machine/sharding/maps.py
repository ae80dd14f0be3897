"""MAP: the command that makes a cluster a shard, or gives it a newer map (protocol.md, Shards).

A store consists of clusters, its *shards*, which are numbered from 1; an unsharded cluster has the
number 0. Each name belongs to a *slot*, and a set of slots is a bit mask. The *map* lists the
shards, and has the owner and the *epoch* of each slot. The epoch rises with each change of owner.
Slots move between shards in *parcels*. A shard is *lost* if an operator has given it up.
"""

from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import IN_USE, LIMIT, OK, Result
from raftnet.machine.sharding import transfer
from raftnet.machine.sharding.survey import Survey
from raftnet.machine.sharding.table import OTHER_SHARD, holds_names
from raftnet.wire.shards import ShardMap
from raftnet.wire.slots import SLOTS


def follow(machine: MachineState, number: int, given: ShardMap, resumes: bool) -> Result:
    """Apply a MAP: merge the `given` map into that of this shard, which has this `number`.

    An unsharded cluster becomes that shard. With `resumes`, a shard that was restored from a backup
    accepts the given owners of all slots, discards the slots that it no longer owns, and starts to
    serve again.
    """
    table = machine.shards
    if not table.number:
        return _join(machine, number, given)
    if (number, given.store_id) != (table.number, table.map.store_id):
        return LIMIT, OTHER_SHARD
    if given.version > table.map.version and len(given.shards) < len(table.map.shards):
        return LIMIT, b"the list of shards cannot become shorter"
    if table.lost(machine.state_version) - given.lost:  # a difference of two sets
        return LIMIT, b"a shard was given up since this map was read: run the command again"
    merged = table.map.merged(given, number)
    if resumes and table.is_restored:
        if max(given.owners) > len(merged.shards):
            return LIMIT, b"the owner of a slot is not in the list of shards"
        merged = merged._replace(owners=given.owners, epochs=given.epochs)
        gone_slots = table.owned & ~merged.slots_of(number)
        if gone_slots:
            _discard(machine, gone_slots)
            transfer.cut_links(machine, gone_slots)  # subscriptions and dead-letter settings
        table.is_restored = False
    table.set_map(number, merged)
    # Drop the partly received parcels that can no longer be installed.
    lost_shards = table.lost(machine.state_version)
    table.incoming = {
        source: parcel
        for source, parcel in table.incoming.items()
        if table.is_new(parcel.label) and source not in lost_shards
    }
    return OK, b""


def _join(machine: MachineState, number: int, given: ShardMap) -> Result:
    """Make an unsharded cluster the shard `number`. Shard 1 keeps its data and owns every slot. Any
    other shard must be empty, and starts without slots."""
    executor = machine.executor
    table = machine.shards
    # In a store's first map, shard 1 owns every slot.
    first_map = given._replace(owners=b"\1" * SLOTS, epochs=(0,) * SLOTS)
    if number > 1:
        if holds_names(executor):
            return IN_USE, b"the cluster holds queues, keys or schedules"
        _discard(machine, table.owned)  # only client sessions that belong to slots are left
        executor.tokens.clear()
        # A shard's number is part of its watch indexes, so no watch may resume from before.
        table.received_index = executor.index
    table.set_map(number, first_map.merged(given, number))
    table.since_ms = machine.time_ms
    return OK, b""


def _discard(machine: MachineState, slots: int) -> None:
    """Delete everything that the machine has in these slots."""
    contents = Survey(machine, slots).contents(slots)
    transfer.release(machine, contents)  # ends waiting requests, and references to leases
    transfer.remove(machine, contents)
