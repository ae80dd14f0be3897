"""Access to messages in any state: a walk over all bodies, and a search by id."""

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
        yield name, (), ()
        if (queue := by_name.get(name)) is None:
            continue
        for entries in queue.by_id.slices(_SLICE) if queue.by_id else ():
            messages = list(map(message_of, entries))
            yield name, [each.id for each in messages], [each.body for each in messages]
        for level in (queue, *(queue.levels or {}).values()):
            if type(level.special) is ExpiringSet:
                for ids, bodies in level.special.body_runs():
                    yield name, ids, bodies
            place, count = 0, max(_SLICE, len(level.ids) // _PLAIN_SLICES_MAX)
            for _ in range(0, len(level.ids), count):
                if pairs := list(plainbyid.starting_at(level, place, count)):
                    place = pairs[-1][0] + 1
                    yield name, [pair[0] for pair in pairs], [pair[1] for pair in pairs]


def find(
    by_name: dict[bytes, Queue], wanted: Iterable[tuple[bytes, int]]
) -> dict[tuple[bytes, int], Message]:
    """Return the messages with these queue names and ids, as far as they exist."""
    found = {}
    plain: dict[bytes, set[int]] = {}
    for name, message_id in wanted:
        if name not in by_name:
            continue
        if (entry := by_name[name].indexed(message_id)) is None:
            plain.setdefault(name, set()).add(message_id)
        else:
            found[name, message_id] = message_of(entry)
    for name, ids in plain.items():
        for item in plainbyid.find(by_name[name], sorted(ids)):
            found[name, item[0]] = by_name[name].message_of(item)
    return found


def message_of(entry: Indexed) -> Message:
    if isinstance(entry, Message):
        return entry
    return entry.message if isinstance(entry, Lease) else entry[2]
