"""The groups of one queue: how many messages of each are inside, and which are behind them.

A message is *inside* its group while it is ready, leased or waiting for a retry. The others are
*behind*: they wait for their turn, in the order in which they joined. A group with messages behind
has at least one inside. groupsandjobs.py decides when a message moves; this module only stores the
result.
"""

from raftnet.machine.containers.shardeddict import ShardedDict
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.message import Message


class Groups:
    """All groups of a queue. There is no object for a single group."""

    __slots__ = ("behind", "behind_bytes", "inside")

    def __init__(self) -> None:
        self.behind = SortedSet()  # of (group, rank, Message)
        self.behind_bytes = 0  # the total size of their bodies
        self.inside = ShardedDict()  # the number of messages inside each group; never 0

    def __len__(self) -> int:
        return self.inside.size

    def count(self, group: bytes, change: int) -> None:
        """Change the number of messages inside a group."""
        number = self.inside.get(group, 0) + change
        if number:
            self.inside[group] = number
        else:
            del self.inside[group]

    def first_behind(self, group: bytes) -> Message | None:
        """Return the message of the group that has waited longest, or None."""
        entry = self.behind.first_after((group,))
        if entry is None:
            return None
        entry_group, _, message = entry
        return message if entry_group == group else None

    def is_behind(self, message: Message) -> bool:
        """Return whether the message waits for its turn."""
        entry = self.behind.first_after((message.group, message.rank))  # (group, rank, message)
        return entry is not None and entry[2] is message


def was_delivered(delayed: Message) -> bool:
    """Return whether a delayed message waits for a retry, and so is inside its group."""
    return bool(delayed.deliveries) or delayed.place != delayed.id
