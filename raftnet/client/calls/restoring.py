"""Deciding who owns each slot after shards were restored from backups (design.md, Sharding).

A slot belongs to the first of: the shard that was not restored and claims it; the target of a
parcel that can still be installed; the restored shard that claimed it last; a restored shard, where
it starts empty.
"""

from collections import defaultdict

from raftnet.wire.shards import ShardMap, View, set_of
from raftnet.wire.slots import SLOTS
from raftnet.wire.text.shards import describe_slots

# The lost cluster may have packed a slot once more, and a client may have seen that row.
_EPOCH_STEP = 2


def differ(first: dict[int, View], second: dict[int, View]) -> bool:
    """Return whether a move went on between two looks. The views of one look are not of one moment,
    so a slot that moves meanwhile could seem to have no owner."""
    def rows(views: dict[int, View]) -> dict[int, tuple]:
        return {number: (view.map.epochs, view.parcel) for number, view in views.items()}

    return rows(first) != rows(second)


def plan(views: dict[int, View], newest: ShardMap) -> tuple[dict[int, ShardMap], list[str]]:
    """Return the map that resumes each restored shard, and a text for each kind of loss. `newest`
    is the merge of all maps."""
    restored = [number for number, view in sorted(views.items()) if view.is_restored]
    on_their_way = {
        slot: (label.source, epoch) for view in views.values() if (label := view.parcel)
        and label.target in views and all(
            newest.epochs[slot] == epoch > views[label.target].map.epochs[slot]
            for slot, epoch in label.rows)
        for slot, epoch in label.rows}
    rows: dict[int, list[tuple[int, int, int]]] = {number: [] for number in restored}
    losses: defaultdict[str, list[int]] = defaultdict(list)
    for slot in range(SLOTS):
        claims = sorted((not view.is_restored, view.map.epochs[slot], number)
                        for number, view in views.items() if view.map.owners[slot] == view.number)
        owner, epoch = newest.owners[slot], newest.epochs[slot]
        if claims and claims[-1][0]:
            _, epoch, owner = claims[-1]
        elif slot not in on_their_way:
            owner = claims[-1][2] if claims else owner if owner in restored else restored[0]
            if not claims:
                losses[f"shard {owner} starts empty in"].append(slot)
            elif claims[-1][1] < epoch:
                losses[f"shard {owner} has only the backup's data in"].append(slot)
            epoch += _EPOCH_STEP
        for number in restored:
            is_awaited = slot in on_their_way and number == owner
            rows[number].append((slot, on_their_way[slot][0], epoch - 1) if is_awaited
                                else (slot, owner, epoch))
            if views[number].map.owners[slot] == number and (owner != number or is_awaited):
                losses[f"shard {number} deletes its outdated copy of"].append(slot)
    return ({number: newest.with_rows(rows[number]) for number in restored},
            [f"{text} {len(slots)} slot{'s' * (len(slots) > 1)} "
             f"({describe_slots(set_of(slots))})" for text, slots in losses.items()])
