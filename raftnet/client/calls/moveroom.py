"""Whether a move fits its source and its target, and the advice if it does not. No I/O.

A *parcel* is the data of one move. A *load* (wire/moves.py) is what that data needs: its `size` in
the parcel, the memory for its `objects`, and its `totals` of keys, schedules and so on.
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
    """The limits of one move."""

    source: int
    target: int
    max_size: int  # from --max-size
    parcel: int  # the size of the largest parcel that the source can make
    room: Room  # the target's free memory and disk space
    left: Totals  # how many more keys, schedules and so on the target may hold

    def limit(self, load: Load) -> int:
        """Return the size limit to send in the PACK of a load that fits. The limit uses all spare
        room, because the slots may have grown since their load was read."""
        spare_memory = self.room.memory - _COPIES * load.size - load.objects
        key_padding = load.size - load.data_size  # does not count towards --max-size
        return min(
            self.max_size + key_padding,
            self.parcel,
            self.room.disk,
            load.size + spare_memory // _UNMEASURED_COPIES,
        )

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
        needed = _COPIES * size + objects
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
    """Return the load for a size that a shard of state version 4 has estimated. Such a shard says
    nothing about memory, so the memory for the objects is guessed."""
    return Load(size, (_UNMEASURED_COPIES - _COPIES) * size)


def sizes_from_memory(reply: bytes, is_disk_full: bool) -> Sizes:
    """Estimate the room of a shard that lacks SIZES, from its leader's MEMORY_REPLY.

    The fractions are those of node/capacity/memory.py, but such a shard needs twice the memory for
    a PACK. `is_disk_full` is used only if the reply says nothing about the disk.
    """
    used, limit, _ = decode_memory_reply(reply)
    disk = decode_disk_use(reply)
    limit = limit or _UNLIMITED
    if disk:
        disk_room = (disk.free * 7 - disk.needed * 11) // 54
    elif is_disk_full:
        disk_room = 0
    else:
        disk_room = _UNLIMITED
    packing_memory = max(limit * 9 // 10 - used, limit // 20)  # up to 90 %, but at least 5 %
    room = Room(
        parcel=packing_memory // 4,
        memory=max(limit * 7 // 10 - used, 0),  # up to the warning level of 70 %
        disk=max(disk_room, 0),
    )
    unlimited_totals = Totals._make([_UNLIMITED] * len(_TOTALS))
    return Sizes(room, unlimited_totals, slots=[])


def text_of(problems: list[Problem]) -> str:
    """Return the error text for these problems. It describes only the hardest kind of problem, on
    one shard, and names the largest groups that have it."""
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
    """Return a name in the group, shortened if it is long, and the group's size if it has one."""
    text = describe_name(group.name[:_NAME_BYTES_MAX])
    if len(group.name) > _NAME_BYTES_MAX:
        text += "..."
    if group.load.size:
        text += f" ({readable_size(group.load.data_size)})"
    return text
