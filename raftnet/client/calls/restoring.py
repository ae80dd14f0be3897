"""Deciding who owns each slot after shards were restored or lost (sharding.md, Sharding).

- A *slot* is a hash bucket of names. A map has one *row* for each slot: (slot, owner, epoch). The
  *epoch* rises by one with each move, so the row with the higher epoch is the newer one.
- A *view* is what one shard knows about the store, including its own map.
- A *parcel* is the data of an unfinished move. Its *label* has the source, the target, and the new
  epoch of each slot. The move ends when the target *installs* the parcel.
- A *restored* shard was started from a backup. A *lost* shard was given up by the operator.

The same views always give the same owners. A slot belongs to the first of these that exists:

1. a shard that was not restored, and still serves the slot;
2. the target of a parcel that can still be installed;
3. the shard with the newest copy, in a backup or in a parcel for a lost shard;
4. a shard on which the slot starts empty.
"""

from collections import defaultdict
from typing import NamedTuple

from raftnet.wire.shards import ShardMap, View, set_of
from raftnet.wire.slots import SLOTS
from raftnet.wire.text.describevalues import describe_slots

# A reassigned slot's epoch rises by two, because the lost cluster may have packed the slot once
# more, and a client may have seen that row.
_EPOCH_STEP = 2
_LISTED_MAX = 60  # characters; a longer list of slots is only counted


class _Copy(NamedTuple):
    """The data of a slot on the shard with the number `shard`. Copies compare as tuples, and the
    greatest one wins."""

    is_served: bool
    epoch: int
    shard: int
    is_in_parcel: bool = False


def differ(first: dict[int, View], second: dict[int, View]) -> bool:
    """Return whether a move has advanced between two readings of all shards' views. The shards are
    not read at the same moment, so a slot that moves meanwhile could seem to have no owner."""

    def progress(views: dict[int, View]) -> dict[int, tuple]:
        return {
            number: (view.map.version, view.map.epochs, view.parcel, view.is_restored)
            for number, view in views.items()
        }

    return progress(first) != progress(second)


def plan(views: dict[int, View], newest: ShardMap) -> tuple[dict[int, ShardMap], list[str]]:
    """Return the new map of each shard, and a text for each kind of loss. `views` has each shard's
    view by its number, and `newest` is the merge of all their maps."""
    restored = [number for number, view in sorted(views.items()) if view.is_restored]
    # The heirs are the shards that get the slots of which no copy is left.
    if newest.lost:  # the set of lost shards; their slots are spread over all that remain
        heirs = [number for number in sorted(views) if not newest.shards[number - 1].is_removed]
    else:  # only a restore has lost data, and the first restored shard takes these slots
        heirs = restored[:1]
    in_transit = _slots_in_transit(views, newest)  # the source shard of each such slot
    copies = _copies(views, newest.lost)  # for each slot, the remaining copies of its data
    rows: dict[int, list[tuple[int, int, int]]] = {number: [] for number in views}
    # Maps a text such as "shard 2 starts empty in {}" to the slots that it applies to.
    losses: defaultdict[str, list[int]] = defaultdict(list)

    for slot in range(SLOTS):
        best = max(copies[slot], default=None)  # a copy that is being served, or else the newest
        owner = newest.owners[slot]
        epoch = newest.epochs[slot]
        if best and best.is_served:
            owner = best.shard
            epoch = best.epoch
        elif slot not in in_transit:
            if best:
                owner = best.shard
            elif owner not in restored:  # no copy is left; a restored owner keeps the empty slot
                owner = heirs[slot % len(heirs)]
            loss = _describe_loss(owner, best, epoch)
            if loss:
                losses[loss].append(slot)
            # Add two, to beat even a row from one further move that only a client has seen.
            epoch += _EPOCH_STEP

        for number, view in views.items():
            # A parcel's target keeps the row from before the move, until it installs the parcel.
            awaits_parcel = slot in in_transit and number == owner
            if awaits_parcel:
                rows[number].append((slot, in_transit[slot], epoch - 1))
            else:
                rows[number].append((slot, owner, epoch))
            is_in_backup = view.is_restored and view.map.owners[slot] == number
            if is_in_backup and (owner != number or awaits_parcel):
                losses[f"shard {number} deletes its outdated copy of {{}}"].append(slot)

    maps = {number: newest.with_rows(shard_rows) for number, shard_rows in rows.items()}
    loss_texts = [text.format(_counted(slots)) for text, slots in losses.items()]
    return maps, loss_texts


def _describe_loss(owner: int, best: _Copy | None, newest_epoch: int) -> str:
    """Return what is lost if `owner` continues with the copy `best` of a slot, or "" if nothing is.

    `best` is None if no copy is left. A copy from before the slot's last move has an epoch below
    `newest_epoch`. The text has {} where the caller inserts the slots.
    """
    if not best:
        return f"shard {owner} starts empty in {{}}"
    if best.is_in_parcel:
        return (
            f"shard {owner} takes back {{}} from an unfinished move: if the lost shard "
            "served them, messages may be delivered again"
        )
    if best.epoch < newest_epoch:
        return f"shard {owner} has only the backup's data in {{}}"
    return ""


def _slots_in_transit(views: dict[int, View], newest: ShardMap) -> dict[int, int]:
    """Return the source shard of each slot that is in a parcel that can still be installed."""
    sources = {}
    for view in views.values():
        label = view.parcel
        if not label or label.target not in views:
            continue
        # The parcel must be the newest move of all its slots, and its target must not have it yet.
        target_epochs = views[label.target].map.epochs
        can_be_installed = all(
            epoch == newest.epochs[slot] and epoch > target_epochs[slot]
            for slot, epoch in label.rows
        )
        if can_be_installed:
            for slot, _ in label.rows:
                sources[slot] = label.source
    return sources


def _copies(views: dict[int, View], lost: set[int]) -> list[list[_Copy]]:
    """Return a list of the remaining copies of each slot's data. A shard has a copy if its own map
    names it as the owner, or if the slot is in its parcel for a lost shard."""
    copies: list[list[_Copy]] = [[] for _ in range(SLOTS)]
    for shard_number, view in views.items():
        for slot, owner in enumerate(view.map.owners):
            # `view.number` is `shard_number`, or 0 if the shard has not joined the store yet.
            if owner == view.number:
                is_served = not view.is_restored
                copies[slot].append(_Copy(is_served, view.map.epochs[slot], shard_number))
        if view.parcel is not None and view.parcel.target in lost:
            for slot, epoch in view.parcel.rows:
                # The label has the epoch after the move, but the data is from before it.
                copy = _Copy(
                    is_served=False, epoch=epoch - 1, shard=shard_number, is_in_parcel=True
                )
                copies[slot].append(copy)
    return copies


def _counted(slots: list[int]) -> str:
    """Return a text such as "3 slots", followed by their numbers if that list is short."""
    listed = describe_slots(set_of(slots))
    text = f"{len(slots)} slot"
    if len(slots) > 1:
        text += "s"
    if len(listed) <= _LISTED_MAX:
        text += f" ({listed})"
    return text
