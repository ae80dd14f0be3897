"""The message groups of one queue. A group limits how many of its messages are delivered at once.

A message is *inside* its group while it is ready, leased or waiting for a retry. The others are
*behind*: they wait for their turn, in the order in which they joined. A group with messages behind
has at least one inside. groupsandjobs.py decides when a message moves; this module only stores the
result.
"""

from raftnet.machine.containers.shardeddict import ShardedDict
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.message import Message


class Groups:
    """All groups of a queue. There is no object for a single group.

    `inside` maps each group to the number of messages inside it. `behind` is a sorted set of
    (group, rank, Message), in which the *rank* orders the messages of one group.
    """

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
        """Return the first of the messages that are behind in this group, or None."""
        entry = self.behind.first_after((group,))  # (group,) sorts before the group's entries
        if entry is None:
            return None
        entry_group, _, message = entry
        return message if entry_group == group else None

    def is_behind(self, message: Message) -> bool:
        """Return whether the message waits for its turn."""
        entry = self.behind.first_after((message.group, message.rank))  # (group, rank, message)
        return entry is not None and entry[2] is message


def was_delivered(delayed: Message) -> bool:
    """Return whether a delayed message was delivered before. If so, it waits for a retry, and is
    inside its group."""
    # `deliveries` alone is not enough, because a RELEASE can reset that count to 0. But a released
    # message gets a new `place`, its number in the order of the queue. The place of a message that
    # was never delivered equals its id.
    return bool(delayed.deliveries) or delayed.place != delayed.id
