"""The choice of the slots that `shards rebalance` and `shards remove` move. No I/O.

A plan first gives each shard its share of the slots. For a rebalance, it then exchanges large slots
for small ones until the data is even too. Only the difference from today's owners is moved.

- A *slot* is one of the SLOTS hash buckets of names that shards own. A set of slots is an integer
  with one bit for each slot.
- A *group* is a set of slots that can only move together, because their queues are *linked* by a
  subscription or a dead-letter setting. Most groups have one slot.
- A *load* is the size and memory that some slots' data needs.
- Shards are given by their numbers; `staying` lists those that remain in the store.
"""

from collections.abc import Callable, Collection, Iterable
from functools import reduce
from itertools import accumulate
from typing import NamedTuple

from raftnet.wire.moves import Load, SlotLoad
from raftnet.wire.shards import set_of, slots_in
from raftnet.wire.slots import SLOTS

# Two shards are uneven if their sizes differ by this fraction of their sum. The second figure
# applies once anything has to move.
_UNEVEN = 0.2
_STILL_UNEVEN = 0.04
_GAP_BYTES_MIN = 1024 * 1024  # a smaller difference is not worth a pause


class Group(NamedTuple):
    """Linked slots, which can only move together; usually a single slot."""

    slots: int
    owner: int
    load: Load = Load()
    name: bytes = b""  # a queue or key in the group's largest slot, for messages
    old_lease: bytes = b""  # a queue with a lease from before the cluster was sharded, or empty


Plan = dict[Group, int]  # the new owner of each group
MayMove = Callable[[Group, int], bool]  # whether the group may move to the shard with this number


def group_of(slots: int, owner: int, rows: Collection[SlotLoad]) -> Group:
    """Return these slots as one group. `rows` has the load of each slot that is not empty.

    For use in errors, the group also gets two names. One is the largest queue or key in its largest
    slot. The other is a queue that cannot move yet, because it has a lease from before the cluster
    was sharded.
    """
    total_load = reduce(Load.plus, (row.load for row in rows), Load())
    _, largest_name = max([(row.load.size, row.name) for row in rows], default=(0, b""))
    # `row.old_lease` is the name of such a queue, or empty. Take any that is not empty.
    leased_queue = max([row.old_lease for row in rows], default=b"")
    return Group(slots, owner, total_load, largest_name, leased_queue)


def groups_of(slots: int, owner: int, rows: Iterable[SlotLoad]) -> list[Group]:
    """Divide a shard's slots into groups, and return these with the highest slots first. A slot
    that has no row is empty, and forms its own group."""
    rows_by_group: dict[int, list[SlotLoad]] = {}  # the rows of linked slots have the same `group`
    for row in rows:
        if slots & (1 << row.slot):
            rows_by_group.setdefault(row.group, []).append(row)
    groups = []
    empty_slots = slots
    for linked_rows in rows_by_group.values():
        linked_slots = set_of(row.slot for row in linked_rows)
        groups.append(group_of(linked_slots, owner, linked_rows))
        empty_slots -= linked_slots  # clears their bits
    groups += [Group(1 << slot, owner) for slot in slots_in(empty_slots)]
    return sorted(groups, reverse=True)


def surplus_of(groups: list[Group], staying: list[int]) -> dict[int, int]:
    """Return how many slots each shard has above its share; a negative number if it lacks slots.
    A shard that is not staying has no share."""
    owners = {group.owner for group in groups}
    counts = dict.fromkeys(sorted(owners.union(staying)), 0)
    for group in groups:
        counts[group.owner] += group.slots.bit_count()
    share, remainder = divmod(SLOTS, len(staying))
    fullest_first = sorted(staying, key=lambda number: -counts[number])
    for number in staying:
        counts[number] -= share
    for number in fullest_first[:remainder]:  # these shards may keep one slot more
        counts[number] -= 1
    return counts


def plan(
    groups: list[Group],
    staying: list[int],
    leaving: int | None,
    may_move: MayMove,
    shares_data: bool,
) -> Plan:
    """Return the new owner of each group that should move.

    The moves empty the shard `leaving` or, if that is None, give all shards the same number of
    slots. With `shares_data`, they also even out the amount of data. `may_move(group, target)` can
    rule out a move.
    """
    surplus = surplus_of(groups, staying)  # slots above each shard's share; negative if below
    owners = {group: group.owner for group in groups}
    target = 0  # of the last planned move; 0 while there is none
    for group in groups:
        source = group.owner
        if leaving is not None and source != leaving:
            continue
        count = group.slots.bit_count()
        must_go = source not in staying
        if not must_go and surplus[source] < count:
            continue
        targets = []
        for number in staying:
            lacks_as_many = surplus[number] <= -count
            if (must_go or lacks_as_many) and may_move(group, number):
                targets.append(number)
        if not targets:
            continue
        # Keep the last target until it has its share, and then take the one that lacks the most.
        # Consecutive slots then get the same owner, which keeps the encoded shard map short.
        if target not in targets or surplus[target] >= 0:
            target = min(targets, key=surplus.__getitem__)
        owners[group] = target
        surplus[source] -= count
        surplus[target] += count
    if shares_data:
        # Only a large difference in data starts a move. Once anything moves, a stricter threshold
        # applies, so that a repeated rebalance finds nothing to do.
        threshold = _UNEVEN
        if target:
            threshold = _STILL_UNEVEN
        while _exchange(owners, staying, threshold, may_move):
            threshold = _STILL_UNEVEN
    return {group: owner for group, owner in owners.items() if owner != group.owner}


def _exchange(owners: Plan, staying: list[int], threshold: float, may_move: MayMove) -> bool:
    """Change `owners` by one exchange that evens out the data. Return False if there is none.

    `owners` has the planned owner of each group; `group.owner` is its owner today. The shard with
    the least data gets a large group from a larger shard. For each slot in that group, it gives one
    of its smallest slots in return. Two shards count as even while their sizes differ by at most
    the fraction `threshold` of their sum.
    """

    def movable(source: int, target: int) -> list[Group]:
        """Return the groups that are planned for `source`, and could go to `target` instead."""
        return [
            group
            for group, planned_owner in owners.items()
            # A group may always stay with today's owner.
            if planned_owner == source and (target == group.owner or may_move(group, target))
        ]

    sizes = dict.fromkeys(staying, 0)
    for group, owner in owners.items():
        sizes[owner] = sizes.get(owner, 0) + group.load.size
    small, *others = sorted(staying, key=sizes.__getitem__)
    for large in reversed(others):
        gap = sizes[large] - sizes[small]
        if gap <= max(threshold * (sizes[large] + sizes[small]), _GAP_BYTES_MIN):
            break

        # The single slots that the small shard can give in return, the smallest first. Among equal
        # ones, a slot that is on the large shard today comes first, because it need not move.
        returnable = [group for group in movable(small, large) if group.slots.bit_count() == 1]
        returnable.sort(key=lambda group: (group.load.size, group.owner != large))
        # `size_of_first[n]` is the total size of the first n of them.
        size_of_first = [0, *accumulate(group.load.size for group in returnable)]

        new_gaps = {}  # the gap after the exchange, for each group that narrows it noticeably
        for group in movable(large, small):
            count = group.slots.bit_count()
            if count <= len(returnable):
                # One shard loses the bytes that the other gains, so they count twice.
                new_gap = gap - 2 * (group.load.size - size_of_first[count])
                gain_min = gap // SLOTS  # ignore a gain of about a thousandth or less
                if abs(new_gap) < gap - gain_min:
                    new_gaps[group] = new_gap
        if new_gaps:
            # Choose the smallest new gap. A negative gap means that more than needed would move, so
            # such groups come last.
            best = min(new_gaps, key=lambda group: (new_gaps[group] < 0, abs(new_gaps[group])))
            for group in returnable[: best.slots.bit_count()]:
                owners[group] = large
            owners[best] = small
            return True
    return False
