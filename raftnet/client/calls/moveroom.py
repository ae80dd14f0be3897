"""Whether a move fits its source and its target, and the advice if it does not. No I/O."""

from enum import IntEnum
from typing import NamedTuple

from raftnet.client.calls.moveplans import Group
from raftnet.wire.memory import decode_disk_use, decode_memory_reply
from raftnet.wire.moves import Load, Room, Sizes, Totals
from raftnet.wire.text.describevalues import describe_name, readable_size

NAMED_MAX = 5  # obstacles in one error
_COPIES = 3  # of a parcel in the target's memory: chunks, log entries and data
_UNMEASURED_COPIES = 5  # the same with the objects, if these are not known
_NAME_BYTES_MAX = 60
_MIB = 1024 * 1024
_UNLIMITED = 1 << 62
_TOTALS = "keys", "configured queues", "deduplication ids", "schedules", "subscriptions"


class Rank(IntEnum):
    """The kinds of problem. A lower one is harder to overcome, so it is reported first."""

    SOURCE, TARGET, MAX_SIZE, LINK, LEASE = range(5)


class Problem(NamedTuple):
    """Why a group stays."""

    rank: Rank
    group: Group
    reason: str
    advice: str


class Space(NamedTuple):
    """The limits of one move."""

    source: int
    target: int
    max_size: int
    parcel: int  # the largest that the source can make
    room: Room  # of the target
    left: Totals  # likewise

    def limit(self, load: Load) -> int:
        """Return the limit for a PACK of a load that fits. It may have grown since it was read."""
        spare = self.room.memory - _COPIES * load.size - load.objects
        return min(
            self.max_size + load.size - load.data_size,
            self.parcel,
            self.room.disk,
            load.size + spare // _UNMEASURED_COPIES,
        )

    def problem(self, group: Group) -> Problem | None:
        """Return why the group does not fit, or None."""
        (size, objects, totals), target = group.load, f"shard {self.target}"
        less = "consume or delete some of the data, or "
        if size > self.parcel:
            return Problem(
                Rank.SOURCE,
                group,
                f"shard {self.source} has the memory to pack only "
                f"{readable_size(self.parcel)} at once",
                less + "restart its nodes with a higher --memory",
            )
        if (needed := _COPIES * size + objects) > self.room.memory:
            return Problem(
                Rank.TARGET,
                group,
                f"{target} has {readable_size(self.room.memory)} of "
                "free memory below its warning level, but needs " + readable_size(needed),
                less + "restart its nodes with a higher --memory, or add a shard",
            )
        if size > self.room.disk:
            return Problem(
                Rank.TARGET,
                group,
                f"{target} has the disk space for only "
                f"{readable_size(self.room.disk)} below its warning level",
                less + "give its nodes more disk space, or add a shard",
            )
        for kind, count, left in zip(_TOTALS, totals, self.left, strict=True):
            if count > left:
                return Problem(
                    Rank.TARGET,
                    group,
                    f"{target} may hold only {left:,} more {kind}, not {count:,}",
                    "remove some of them, or add a shard",
                )
        if (size := group.load.data_size) > self.max_size:
            return Problem(
                Rank.MAX_SIZE,
                group,
                f"the limit is {readable_size(self.max_size)}",
                f"raise --max-size to {size * 9 // 8 // _MIB + 1}M, which makes the pause longer",
            )
        return None


def unmeasured(size: int) -> Load:
    """Return the load for an estimate of state version 4, which says nothing about memory."""
    return Load(size, (_UNMEASURED_COPIES - _COPIES) * size)


def sizes_from_memory(reply: bytes, is_disk_full: bool) -> Sizes:
    """Return the room of a shard without SIZES, from its leader's MEMORY_REPLY. The fractions are
    those of node/capacity/memory.py, but such a shard needs twice the memory for a PACK."""
    (used, limit, _), disk = decode_memory_reply(reply), decode_disk_use(reply)
    limit = limit or _UNLIMITED
    disk_room = (
        (disk.free * 7 - disk.needed * 11) // 54 if disk else 0 if is_disk_full else _UNLIMITED
    )
    room = Room(
        max(limit * 9 // 10 - used, limit // 20) // 4,
        max(limit * 7 // 10 - used, 0),
        max(disk_room, 0),
    )
    return Sizes(room, Totals._make([_UNLIMITED] * len(_TOTALS)), [])


def text_of(problems: list[Problem]) -> str:
    """Return one line about the hardest kind of problem among these."""
    rank, first, reason, advice = min(problems, key=lambda each: (each.rank, -each.group.load.size))
    groups = sorted(
        {each.group for each in problems if (each.rank, each.group.owner) == (rank, first.owner)},
        key=lambda group: -group.load.size,
    )
    named = ", ".join(
        describe_name(group.name[:_NAME_BYTES_MAX])
        + "..." * (len(group.name) > _NAME_BYTES_MAX)
        + f" ({readable_size(group.load.data_size)})" * bool(group.load.size)
        for group in groups[:NAMED_MAX]
    )
    more = len(groups) - NAMED_MAX
    return (
        f"the slot{'s' * (len(groups) > 1 or first.slots.bit_count() > 1)} of {named}"
        f"{f' and {more} more' * (more > 0)} cannot leave shard {first.owner}, because "
        f"{reason}: {advice}"
    )
