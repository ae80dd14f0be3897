"""Whether a move fits its source and its target, and the advice if it does not. No I/O.

- A *move* takes slots (hash buckets of names) from one shard to another. A *group* is a set of
  slots that can only move together.
- A *parcel* is the data of one move. The command PACK makes it on the source shard.
- A *load* is what that data needs: its `size` in the parcel, the memory for its `objects`, and its
  `totals` of keys, schedules and so on. Its `data_size` is `size` without a fixed overhead for each
  key; users see that figure. Sizes and memory are in bytes.
"""

from enum import IntEnum
from typing import NamedTuple

from raftnet.shards.moveplans import Group
from raftnet.wire.moves import Load, Room, Totals
from raftnet.wire.text.describevalues import describe_name, readable_size

NAMED_MAX = 5  # the most groups that one error names
_COPIES = 3  # the target's memory holds a parcel three times: as chunks, log entries and data
# The bytes of memory that a byte of a parcel is assumed to need, if only its size is known.
_MEMORY_PER_UNMEASURED_BYTE = 5
_NAME_BYTES_MAX = 60
_MIB = 1024 * 1024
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
        # The target needs memory for _COPIES copies of the parcel, and `load.objects` bytes for the
        # Python objects. The memory that is left decides how much the slots may have grown.
        spare_memory = self.room.memory - _COPIES * load.size - load.objects
        growth_max = spare_memory // _MEMORY_PER_UNMEASURED_BYTE
        # `size` includes a fixed overhead for each key, which does not count towards --max-size.
        key_overhead = load.size - load.data_size
        packable_size = self.parcel
        return min(
            self.max_size + key_overhead, packable_size, self.room.disk, load.size + growth_max
        )

    def problem(self, group: Group) -> Problem | None:
        """Return why the group does not fit, or None. A Problem's Rank says which limit it hits."""
        size, objects, totals = group.load
        target = f"shard {self.target}"
        shrink_or = "consume or delete some of the data, or "
        packable_size = self.parcel
        if size > packable_size:
            return Problem(
                Rank.SOURCE,
                group,
                f"shard {self.source} has the memory to pack only "
                f"{readable_size(packable_size)} at once",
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
            # Advise an eighth more than today's size, rounded up. The pause in the advice is the
            # time for which the slots are unavailable while they move.
            advised_mib = data_size * 9 // 8 // _MIB + 1
            return Problem(
                Rank.MAX_SIZE,
                group,
                f"the limit is {readable_size(self.max_size)}",
                f"raise --max-size to {advised_mib}M, which makes the pause longer",
            )
        return None


def text_of(problems: list[Problem]) -> str:
    """Return the error text for these problems, such as "the slots of mail (20 MiB), logs (9 MiB)
    cannot leave shard 2, because ...".

    The text describes only one problem. A problem's `rank` is its kind, and the kinds are numbered
    from the hardest to overcome to the easiest. So the lowest rank is chosen. The text names the
    largest groups that have this kind of problem on the same shard, each by one of its queues or
    keys.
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
    shortened if it is long, and the size of its data unless the group is empty."""
    text = describe_name(group.name[:_NAME_BYTES_MAX])
    if len(group.name) > _NAME_BYTES_MAX:
        text += "..."
    is_empty = group.load.size == 0
    if not is_empty:
        text += f" ({readable_size(group.load.data_size)})"
    return text
