"""The choice of the slots that `shards rebalance` and `shards remove` move. No I/O.

A plan first gives each shard its share of the slots. For a rebalance, it then exchanges large slots
for small ones until the data is even too. Only the difference from today's owners is moved.
"""

from collections.abc import Callable, Collection, Iterable
from functools import reduce
from itertools import accumulate
from typing import NamedTuple

from raftnet.wire.moves import Load, SlotLoad
from raftnet.wire.shards import set_of, slots_in
from raftnet.wire.slots import SLOTS

# Two shards are uneven if their sizes differ by this part of the sum. Once anything has to move,
# the second figure applies, so that a repeated rebalance finds nothing to do.
_UNEVEN, _STILL_UNEVEN = 0.2, 0.04
_GAP_BYTES_MIN = 1024 * 1024  # a smaller difference is not worth a pause


class Group(NamedTuple):
    """Linked slots, which can only move together; usually a single slot."""

    slots: int
    owner: int
    load: Load = Load()
    name: bytes = b""  # in its largest slot
    old_lease: bytes = b""  # as in SlotLoad


Plan = dict[Group, int]  # the new owners
MayMove = Callable[[Group, int], bool]  # to that shard


def group_of(slots: int, owner: int, rows: Collection[SlotLoad]) -> Group:
    """Return these slots as one group. `rows` are those of them that are not empty."""
    return Group(
        slots,
        owner,
        reduce(Load.plus, (row.load for row in rows), Load()),
        max([(row.load.size, row.name) for row in rows], default=(0, b""))[1],
        max([row.old_lease for row in rows], default=b""),
    )


def groups_of(slots: int, owner: int, rows: Iterable[SlotLoad]) -> list[Group]:
    """Return the groups of a shard's slots, the highest first."""
    linked: dict[int, list[SlotLoad]] = {}
    for row in rows:
        if slots >> row.slot & 1:
            linked.setdefault(row.group, []).append(row)
    groups = [group_of(set_of(row.slot for row in some), owner, some) for some in linked.values()]
    empty = slots - sum(group.slots for group in groups)
    return sorted(groups + [Group(1 << slot, owner) for slot in slots_in(empty)], reverse=True)


def surplus_of(groups: list[Group], staying: list[int]) -> dict[int, int]:
    """Return how many slots each shard has above its share."""
    counts = dict.fromkeys(sorted({*staying, *(group.owner for group in groups)}), 0)
    for group in groups:
        counts[group.owner] += group.slots.bit_count()
    share, extra = divmod(SLOTS, len(staying))
    for place, number in enumerate(sorted(staying, key=lambda number: -counts[number])):
        counts[number] -= share + (place < extra)
    return counts


def plan(
    groups: list[Group],
    staying: list[int],
    leaving: int | None,
    may_move: MayMove,
    shares_data: bool,
) -> Plan:
    """Return the moves that empty the shard `leaving`, or else those that even out all shards."""
    surplus, owners = surplus_of(groups, staying), {group: group.owner for group in groups}
    target = 0
    for group in groups:
        source, count = group.owner, group.slots.bit_count()
        must_go = source not in staying
        if leaving not in (None, source) or not must_go and surplus[source] < count:
            continue
        targets = [
            number
            for number in staying
            if (must_go or surplus[number] <= -count) and may_move(group, number)
        ]
        if targets:
            if target not in targets or surplus[target] >= 0:  # runs of slots keep the map short
                target = min(targets, key=surplus.__getitem__)
            owners[group] = target
            surplus[source] -= count
            surplus[target] += count
    if shares_data:
        uneven = _STILL_UNEVEN if target else _UNEVEN
        while _exchange(owners, staying, uneven, may_move):
            uneven = _STILL_UNEVEN
    return {group: owner for group, owner in owners.items() if owner != group.owner}


def _exchange(owners: Plan, staying: list[int], uneven: float, may_move: MayMove) -> bool:
    """Let the smallest shard get a large group for as many of its smallest slots, if that makes it
    more even with a larger shard. Returns whether there was such a group."""

    def held(by: int, to: int) -> list[Group]:
        return [
            group
            for group, owner in owners.items()
            if owner == by and (to == group.owner or may_move(group, to))
        ]

    sizes = dict.fromkeys(staying, 0)
    for group, owner in owners.items():
        sizes[owner] = sizes.get(owner, 0) + group.load.size
    small, *others = sorted(staying, key=sizes.__getitem__)
    for large in reversed(others):
        gap = sizes[large] - sizes[small]
        if gap <= max(uneven * (sizes[large] + sizes[small]), _GAP_BYTES_MIN):
            break
        back = sorted(
            (group for group in held(small, large) if group.slots.bit_count() == 1),
            key=lambda group: (group.load.size, group.owner != large),
        )
        returned = [0, *accumulate(group.load.size for group in back)]
        gaps = {
            group: gap - 2 * (group.load.size - returned[count])
            for group in held(large, small)
            if (count := group.slots.bit_count()) <= len(back)
        }
        better = [group for group, left in gaps.items() if abs(left) < gap - gap // SLOTS]
        if better:  # one that reverses the difference moves more than needed, so it comes last
            best = min(better, key=lambda group: (gaps[group] < 0, abs(gaps[group])))
            owners.update(dict.fromkeys(back[: best.slots.bit_count()], large))
            owners[best] = small
            return True
    return False
