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
    serve again. An invalid MAP is refused with LIMIT, the general status for a broken rule.
    """
    this_shard = machine.shards
    if not this_shard.number:
        return _join(machine, number, given)
    if (number, given.store_id) != (this_shard.number, this_shard.map.store_id):
        return LIMIT, OTHER_SHARD
    if given.version > this_shard.map.version and len(given.shards) < len(this_shard.map.shards):
        return LIMIT, b"the list of shards cannot become shorter"
    # Refuse a map that misses a shard which is known here to be lost. (Old state versions do not
    # know lost shards, so for them `lost` returns an empty set.)
    if this_shard.lost(machine.state_version) - given.lost:
        return LIMIT, b"a shard was given up since this map was read: run the command again"
    merged = this_shard.map.merged(given, number)
    if resumes and this_shard.is_restored:
        if max(given.owners) > len(merged.shards):
            return LIMIT, b"the owner of a slot is not in the list of shards"
        merged = merged._replace(owners=given.owners, epochs=given.epochs)
        gone_slots = this_shard.owned & ~merged.slots_of(number)
        if gone_slots:
            _discard(machine, gone_slots)
            transfer.cut_links(machine, gone_slots)  # subscriptions and dead-letter settings
        this_shard.is_restored = False
    this_shard.set_map(number, merged)
    # Keep only the partly received parcels that can still be installed. A parcel's label lists its
    # slots and their epochs. `is_new` checks that those slots have not arrived or moved on since.
    lost_shards = this_shard.lost(machine.state_version)
    this_shard.incoming = {
        source: parcel
        for source, parcel in this_shard.incoming.items()
        if this_shard.is_new(parcel.label) and source not in lost_shards
    }
    return OK, b""


def _join(machine: MachineState, number: int, given: ShardMap) -> Result:
    """Make an unsharded cluster the shard `number`. Shard 1 keeps its data and owns every slot. Any
    other shard must be empty, and starts without slots."""
    executor = machine.executor
    this_shard = machine.shards
    # Start from a store's first map, in which shard 1 owns every slot. Merging `given` into it
    # below adds the moves since then, but never gives this shard a slot or takes one away.
    first_map = given._replace(owners=b"\1" * SLOTS, epochs=(0,) * SLOTS)
    if number > 1:
        if holds_names(executor):
            return IN_USE, b"the cluster holds queues, keys or schedules"
        # The cluster is empty, but may still have client sessions that belong to slots.
        _discard(machine, this_shard.owned)
        executor.tokens.clear()
        # A client resumes a watch from the index of the last change that it saw. Those indexes
        # include the shard's number, so the earlier ones are now invalid. Setting this field makes
        # the node forget the earlier changes, as it does when slots arrive.
        this_shard.received_index = executor.index
    this_shard.set_map(number, first_map.merged(given, number))
    this_shard.since_ms = machine.time_ms  # when the cluster became a shard
    return OK, b""


def _discard(machine: MachineState, slots: int) -> None:
    """Delete everything that the machine has in these slots."""
    contents = Survey(machine, slots).contents(slots)
    transfer.release(machine, contents)  # cancels waits, and expands stored lease replies
    transfer.remove(machine, contents)
