"""Plain messages in the middle of a queue: finding, removing and restoring them by id.

Plain messages are stored in deques (queue.py), in the order of their ids, so a binary search finds
one. Reaching the middle of a deque takes a few milliseconds for a million messages, whether one
message or a thousand are wanted there. So each function handles all of its ids in one pass.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice

from raftnet.machine.queue import Level, Queue

PlainItem = tuple[int, bytes, int]      # place, the message, priority
_PROBED_IDS_MAX = 4                     # for more ids, a copy as a list is faster than the deque


def find(queue: Queue, ids: list[int]) -> list[PlainItem]:
    """Return the plain messages that have one of these ascending ids."""
    return [(place, level.messages[at], priority)
            for priority, level in [(0, queue), *(queue.levels or {}).items()]
            for at, place in _found(level.ids, ids)]


def starting_at(level: Level, place: int, count: int) -> Iterator[tuple[int, bytes]]:
    """Return (place, body) of up to `count` plain messages, from that place on."""
    at = _position(level.ids, place)
    count = min(count, len(level.ids) - at)
    return zip(_slice(level.ids, at, count), _slice(level.messages, at, count), strict=True)


def take_out(queue: Queue, ids: list[int]) -> list[PlainItem]:
    """Remove those plain messages of a queue that have one of these ids, which ascend."""
    taken: list[PlainItem] = []
    for priority, level in [(0, queue), *(queue.levels or {}).items()]:
        positions = [at for at, _ in _found(level.ids, ids)]
        if positions:
            for place, body in zip(_remove(level.ids, positions),
                                   _remove(level.messages, positions), strict=True):
                taken.append((place, body, priority))
                queue.size_bytes -= len(body)
            queue.settle_level(level, priority)
    queue.update_ordinary()
    return taken


def put_back(queue: Queue, taken: list[PlainItem]) -> None:
    """Take back a `take_out`."""
    bodies: dict[int, dict[int, bytes]] = {}
    for place, body, priority in taken:
        bodies.setdefault(priority, {})[place] = body
        queue.size_bytes += len(body)
    for priority, missing in bodies.items():
        level: Level = queue.level(priority)
        places = _searchable(level.ids, len(missing))
        positions = [_position(places, place) + number for number, place in enumerate(missing)]
        _insert(level.ids, positions, list(missing))
        _insert(level.messages, positions, list(missing.values()))
    queue.update_ordinary()


def _found(held: deque[int], ids: list[int]) -> Iterator[tuple[int, int]]:
    """(position, id) of those that are there."""
    places = _searchable(held, len(ids))
    for message_id in ids:
        at = _position(places, message_id)
        if at < len(places) and places[at] == message_id:
            yield at, message_id


def _searchable(held: deque[int], searches: int) -> Sequence[int]:
    return held if searches <= _PROBED_IDS_MAX else list(held)


def _position(places: Sequence[int], place: int) -> int:
    """Return the number of lower places. They are distinct integers, which narrows the search."""
    if not places or place <= places[0]:
        return 0
    if place > places[-1]:
        return len(places)
    last = len(places) - 1
    return bisect_left(places, place, max(0, last - (places[-1] - place)),
                       min(last, place - places[0]))


def _slice(column: deque, at: int, count: int) -> list:
    """Return column[at:at + count]. Rotating is many times faster than iterating up to there."""
    column.rotate(-at)
    found = list(islice(column, count))
    column.rotate(at)
    return found


def _remove(column: deque, positions: list[int]) -> list:
    """The items at these positions, which ascend, are taken out."""
    taken = []
    turned = 0                  # so many of the first ones are at the end for now
    for removed, position in enumerate(positions):
        column.rotate(turned - (position - removed))
        turned = position - removed
        taken.append(column.popleft())
    column.rotate(turned)
    return taken


def _insert(column: deque, positions: list[int], items: list) -> None:
    """The opposite: afterwards they are at these positions."""
    turned = 0
    for position, item in zip(positions, items, strict=True):
        column.rotate(turned - position)
        turned = position
        column.appendleft(item)
    column.rotate(turned)
