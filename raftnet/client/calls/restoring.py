"""Deciding who owns each slot after shards were restored or lost (design.md, Sharding).

A slot belongs to the first of: the shard that was not restored and claims it; the target of a
parcel that can still be installed; the shard with the newest copy, in a backup or in a parcel for a
lost shard; a shard where it starts empty. The same views always give the same owners.
"""

from collections import defaultdict
from typing import NamedTuple

from raftnet.wire.shards import ShardMap, View, set_of
from raftnet.wire.slots import SLOTS
from raftnet.wire.text.shards import describe_slots

# The lost cluster may have packed a slot once more, and a client may have seen that row.
_EPOCH_STEP = 2
_LISTED_MAX = 60  # characters; a longer list of slots is only counted


class _Copy(NamedTuple):
    """The data of a slot on one shard. The greatest one wins."""

    is_served: bool
    epoch: int
    number: int
    is_in_parcel: bool = False


def differ(first: dict[int, View], second: dict[int, View]) -> bool:
    """Return whether a move went on between two looks. The views of one look are not of one moment,
    so a slot that moves meanwhile could seem to have no owner."""

    def rows(views: dict[int, View]) -> dict[int, tuple]:
        return {
            number: (view.map.version, view.map.epochs, view.parcel, view.is_restored)
            for number, view in views.items()
        }

    return rows(first) != rows(second)


def plan(views: dict[int, View], newest: ShardMap) -> tuple[dict[int, ShardMap], list[str]]:
    """Return the new map of each shard, and a text for each kind of loss. `newest` is the merge of
    all maps."""
    restored = [number for number, view in sorted(views.items()) if view.is_restored]
    heirs = (
        restored[:1]
        if not newest.lost
        else [number for number in sorted(views) if not newest.shards[number - 1].is_removed]
    )
    on_their_way, copies = _on_their_way(views, newest), _copies(views, newest.lost)
    rows: dict[int, list[tuple[int, int, int]]] = {number: [] for number in views}
    losses: defaultdict[str, list[int]] = defaultdict(list)
    for slot in range(SLOTS):
        best = max(copies[slot], default=None)
        owner, epoch = newest.owners[slot], newest.epochs[slot]
        if best and best.is_served:
            owner, epoch = best.number, best.epoch
        elif slot not in on_their_way:
            if best or owner not in restored:
                owner = best.number if best else heirs[slot % len(heirs)]
            if not best:
                losses[f"shard {owner} starts empty in {{}}"].append(slot)
            elif best.is_in_parcel:
                losses[
                    f"shard {owner} takes back {{}} from an unfinished move: if the lost shard "
                    "served them, messages may be delivered again"
                ].append(slot)
            elif best.epoch < epoch:
                losses[f"shard {owner} has only the backup's data in {{}}"].append(slot)
            epoch += _EPOCH_STEP
        for number, view in views.items():
            is_awaited = slot in on_their_way and number == owner
            rows[number].append(
                (slot, on_their_way[slot], epoch - 1) if is_awaited else (slot, owner, epoch)
            )
            had_it = view.is_restored and view.map.owners[slot] == number
            if had_it and (owner != number or is_awaited):
                losses[f"shard {number} deletes its outdated copy of {{}}"].append(slot)
    return (
        {number: newest.with_rows(its) for number, its in rows.items()},
        [text.format(_counted(slots)) for text, slots in losses.items()],
    )


def _on_their_way(views: dict[int, View], newest: ShardMap) -> dict[int, int]:
    """Return the source of each slot that is in a parcel that can still be installed."""
    return {
        slot: label.source
        for view in views.values()
        if (label := view.parcel)
        and label.target in views
        and all(
            newest.epochs[slot] == epoch > views[label.target].map.epochs[slot]
            for slot, epoch in label.rows
        )
        for slot, _ in label.rows
    }


def _copies(views: dict[int, View], lost: set[int]) -> list[list[_Copy]]:
    """Return the copies of each slot."""
    copies: list[list[_Copy]] = [[] for _ in range(SLOTS)]
    for number, view in views.items():
        for slot, owner in enumerate(view.map.owners):
            if owner == view.number:
                copies[slot].append(_Copy(not view.is_restored, view.map.epochs[slot], number))
        if view.parcel is not None and view.parcel.target in lost:
            for slot, epoch in view.parcel.rows:
                copies[slot].append(_Copy(False, epoch - 1, number, True))
    return copies


def _counted(slots: list[int]) -> str:
    listed = describe_slots(set_of(slots))
    return f"{len(slots)} slot{'s' * (len(slots) > 1)}" + (
        f" ({listed})" if len(listed) <= _LISTED_MAX else ""
    )
