"""Access to messages in any state: a walk over all bodies, and a search by id.

A queue stores its messages in three ways. A *plain* message has only an id and a body, and is in
the deques of its *level*, the part of the queue for one priority. A *compact* message also has a
time to live, and is in its level's ExpiringSet. All others are in `Queue.by_id`: as a Lease if
leased, as a tuple if delayed, and otherwise as a Message.
"""

from collections.abc import Iterable, Iterator, Sequence

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.expiring import ExpiringSet
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Indexed, Queue
from raftnet.machine.paging.page import Body

_SLICE = 1_024  # messages in one step
_PLAIN_SLICES_MAX = 256  # per priority, because finding a slice takes time for each message


def walk(by_name: dict[bytes, Queue]) -> Iterator[tuple[bytes, Sequence[int], Sequence[Body]]]:
    """Yield all messages in slices: the queue's name, their ids and their bodies. The queues may
    change between two slices."""
    for name in list(by_name):
        # The caller works a limited number of slices at a time. This empty slice lets it pause even
        # if there are many empty queues.
        yield name, (), ()
        queue = by_name.get(name)
        if queue is None:
            continue
        if queue.by_id:
            for entries in queue.by_id.slices(_SLICE):
                messages = list(map(message_of, entries))
                yield (
                    name,
                    [message.id for message in messages],
                    [message.body for message in messages],
                )
        # The compact and the plain messages. The queue itself is the level of priority 0.
        for level in (queue, *(queue.levels or {}).values()):
            # `special` has the ready messages that are not plain. Unless they are compact, they
            # were yielded above.
            if type(level.special) is ExpiringSet:
                for ids, bodies in level.special.body_runs():
                    yield name, ids, bodies
            next_id = 0  # the id of a plain message at which the next slice starts
            # Finding the start of a slice takes longer the longer the deque is. So a long deque
            # gets larger slices, not more of them.
            slice_size = max(_SLICE, len(level.ids) // _PLAIN_SLICES_MAX)
            for _ in range(0, len(level.ids), slice_size):
                pairs = list(plainbyid.starting_at(level, next_id, slice_size))
                if pairs:
                    last_id = pairs[-1][0]
                    next_id = last_id + 1
                    yield name, [message_id for message_id, _ in pairs], [body for _, body in pairs]


def find(
    by_name: dict[bytes, Queue], wanted: Iterable[tuple[bytes, int]]
) -> dict[tuple[bytes, int], Message]:
    """Return the wanted messages by (queue name, id). Messages that do not exist are left out."""
    found = {}
    maybe_plain: dict[bytes, set[int]] = {}
    for name, message_id in wanted:
        if name not in by_name:
            continue
        # Look the id up in `by_id` and among the compact messages. Plain ones have no index.
        entry = by_name[name].indexed(message_id)
        if entry is None:
            maybe_plain.setdefault(name, set()).add(message_id)
        else:
            found[name, message_id] = message_of(entry)
    for name, ids in maybe_plain.items():
        for item in plainbyid.find(by_name[name], sorted(ids)):
            message_id = item[0]  # the item is (id, body, priority)
            # The queue builds a Message from the item, because a plain message is not stored as
            # one.
            found[name, message_id] = by_name[name].message_of(item)
    return found


def message_of(entry: Indexed) -> Message:
    """Return the message of an entry of `Queue.by_id`, whatever its state."""
    if isinstance(entry, Message):
        return entry
    if isinstance(entry, Lease):
        return entry.message
    _due_ms, _place, delayed_message = entry
    return delayed_message
