"""Whether a move fits its source and its target, and the advice if it does not. No I/O.

- A *move* takes slots (hash buckets of names) from one shard to another. A *group* is a set of
  slots that can only move together.
- A *parcel* is the data of one move. The command PACK makes it on the source shard.
- A *load* is what that data needs: its `size` in the parcel, the memory for its `objects`, and its
  `totals` of keys, schedules and so on. Sizes and memory are in bytes.
"""

from enum import IntEnum
from typing import NamedTuple

from raftnet.client.calls.moveplans import Group
from raftnet.wire.memory import decode_disk_use, decode_memory_reply
from raftnet.wire.moves import Load, Room, Sizes, Totals
from raftnet.wire.text.describevalues import describe_name, readable_size

NAMED_MAX = 5  # the most groups that one error names
_COPIES = 3  # the target's memory holds a parcel three times: as chunks, log entries and data
_UNMEASURED_COPIES = 5  # like _COPIES, but including the objects, if their size is not known
_NAME_BYTES_MAX = 60
_MIB = 1024 * 1024
_UNLIMITED = 1 << 62
_TOTALS = "keys", "configured queues", "deduplication ids", "schedules", "subscriptions"


class Rank(IntEnum):
    """The kinds of problem. A lower one is harder to overcome, so it is reported first."""

    SOURCE, TARGET, MAX_SIZE, LINK, LEASE = range(5)


class Problem(NamedTuple):
    """The reason why a group cannot move, and the advice for the user."""

    rank: Rank
    group: Group
    reason: str
    advice: str


class Space(NamedTuple):
    """The limits of one move from the shard `source` to the shard `target`.

    `max_size` is the user's --max-size, and `parcel` is the most that the source can pack at once.
    `room` is the target's free memory and disk space. `left` is how many more keys, schedules and
    so on the target may hold.
    """

    source: int
    target: int
    max_size: int
    parcel: int
    room: Room
    left: Totals

    def limit(self, load: Load) -> int:
        """Return the largest parcel size that the PACK of this load should allow.

        The load is known to fit, but its slots may have grown since it was read. So the limit is as
        high as all resources permit.
        """
        # The target's memory holds the parcel _COPIES times. The objects of any further data were
        # not measured, so each further byte is assumed to need _UNMEASURED_COPIES bytes.
        spare_memory = self.room.memory - _COPIES * load.size - load.objects
        growth_max = spare_memory // _UNMEASURED_COPIES
        # `size` includes a fixed overhead for each key, which does not count towards --max-size.
        key_padding = load.size - load.data_size
        return min(self.max_size + key_padding, self.parcel, self.room.disk, load.size + growth_max)

    def problem(self, group: Group) -> Problem | None:
        """Return why the group does not fit, or None."""
        size, objects, totals = group.load
        target = f"shard {self.target}"
        shrink_or = "consume or delete some of the data, or "
        if size > self.parcel:
            return Problem(
                Rank.SOURCE,
                group,
                f"shard {self.source} has the memory to pack only "
                f"{readable_size(self.parcel)} at once",
                shrink_or + "restart its nodes with a higher --memory",
            )
        needed = _COPIES * size + objects  # the target holds it as chunks, log entries and data
        if needed > self.room.memory:
            return Problem(
                Rank.TARGET,
                group,
                f"{target} has {readable_size(self.room.memory)} of "
                "free memory below its warning level, but needs " + readable_size(needed),
                shrink_or + "restart its nodes with a higher --memory, or add a shard",
            )
        if size > self.room.disk:
            return Problem(
                Rank.TARGET,
                group,
                f"{target} has the disk space for only "
                f"{readable_size(self.room.disk)} below its warning level",
                shrink_or + "give its nodes more disk space, or add a shard",
            )
        for kind, count, left in zip(_TOTALS, totals, self.left, strict=True):
            if count > left:
                return Problem(
                    Rank.TARGET,
                    group,
                    f"{target} may hold only {left:,} more {kind}, not {count:,}",
                    "remove some of them, or add a shard",
                )
        data_size = group.load.data_size
        if data_size > self.max_size:
            advised_mib = data_size * 9 // 8 // _MIB + 1  # an eighth more, rounded up
            return Problem(
                Rank.MAX_SIZE,
                group,
                f"the limit is {readable_size(self.max_size)}",
                f"raise --max-size to {advised_mib}M, which makes the pause longer",
            )
        return None


def unmeasured(size: int) -> Load:
    """Return the load for a parcel size that an older shard (state version 4) has estimated.

    Such a shard does not report the memory for the objects. The target is assumed to need
    _UNMEASURED_COPIES times the size in all, of which the parcel itself takes _COPIES times.
    """
    return Load(size, objects=(_UNMEASURED_COPIES - _COPIES) * size)


def sizes_from_memory(reply: bytes, is_disk_full: bool) -> Sizes:
    """Estimate a shard's room for a move from its leader's MEMORY_REPLY, if the shard is too old to
    report that room itself.

    This repeats the calculation of newer nodes (node/capacity/memory.py). A node is full at 90 % of
    its limit, and a move may fill the target up to 70 %. `is_disk_full` is used only if the reply
    says nothing about the disk.
    """
    used, limit, _ = decode_memory_reply(reply)
    disk = decode_disk_use(reply)
    limit = limit or _UNLIMITED  # 0 means that the node has no limit
    if disk:
        # A disk is full (90 %) when the space `needed` for the next snapshot is half of `needed` +
        # `free`. So 70 % is 7/18 of that sum, and the room is what `needed` leaves of it.
        spare_disk = (disk.needed + disk.free) * 7 // 18 - disk.needed
        disk_room = spare_disk // 3  # a parcel is stored in the log, the snapshot and the pages
    elif is_disk_full:
        disk_room = 0
    else:
        disk_room = _UNLIMITED
    # A PACK may fill the memory up to 90 %, and may always use the reserve of 5 %.
    packing_memory = max(limit * 9 // 10 - used, limit // 20)
    room = Room(
        parcel=packing_memory // 4,  # an older PACK needs four times the parcel's size
        memory=max(limit * 7 // 10 - used, 0),
        disk=max(disk_room, 0),
    )
    unlimited_totals = Totals._make([_UNLIMITED] * len(_TOTALS))
    return Sizes(room, unlimited_totals, slots=[])


def text_of(problems: list[Problem]) -> str:
    """Return the error text for these problems.

    It describes only the problem that is hardest to overcome, which has the lowest rank. It names
    the largest groups that have a problem of that rank on the same shard.
    """
    hardest = min(problems, key=lambda problem: (problem.rank, -problem.group.load.size))
    owner = hardest.group.owner
    similar = {
        problem.group
        for problem in problems
        if problem.rank == hardest.rank and problem.group.owner == owner
    }
    groups = sorted(similar, key=lambda group: -group.load.size)
    names = ", ".join(_describe_group(group) for group in groups[:NAMED_MAX])
    if len(groups) > NAMED_MAX:
        names += f" and {len(groups) - NAMED_MAX} more"
    noun = "slot"
    if len(groups) > 1 or hardest.group.slots.bit_count() > 1:
        noun = "slots"
    return (
        f"the {noun} of {names} cannot leave shard {owner}, because "
        f"{hardest.reason}: {hardest.advice}"
    )


def _describe_group(group: Group) -> str:
    """Return the text that stands for a group in an error: the name of one of its queues or keys,
    shortened if it is long, and the group's size unless that is 0."""
    text = describe_name(group.name[:_NAME_BYTES_MAX])
    if len(group.name) > _NAME_BYTES_MAX:
        text += "..."
    if group.load.size:
        text += f" ({readable_size(group.load.data_size)})"
    return text
