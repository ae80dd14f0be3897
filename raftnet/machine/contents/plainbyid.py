"""Plain messages in the middle of a queue: finding, removing and restoring them by id.

A *plain* message has only an id and a body. Its *place*, which orders it within its priority,
equals its id. A *level* holds the ready messages of one priority. It keeps the plain ones in two
parallel deques, `ids` and `messages` (the bodies), in the order of their ids, so they need no
index. A PlainItem is (place, body, priority).

Each access to the middle of a long deque walks through its blocks. So each function rotates the
deque once to pass all of its ids, and then back: a few milliseconds for a million messages.
`rotated` is always the number of items that were moved from the front to the end.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice

from raftnet.machine.contents.prioritylevel import Level
from raftnet.machine.contents.queue import Queue
from raftnet.machine.paging.page import Body

PlainItem = tuple[int, Body, int]  # place, body, priority
_STEP = 2_048  # a search rotates by this many items at a time, and bisects only among them


def find(queue: Queue, ids: list[int]) -> list[PlainItem]:
    """Return the plain messages that have one of these ascending ids."""
    items = []
    for priority, level in _levels(queue):
        rotated = 0
        for position, place in _positions_of(level.ids, ids):
            level.messages.rotate(rotated - position)  # bring that body to the front
            rotated = position
            items.append((place, level.messages[0], priority))
        level.messages.rotate(rotated)
    return items


def present(queue: Queue, ids: list[int]) -> list[int]:
    """Return those of these ascending ids that belong to plain messages."""
    present_ids = []
    for _, level in _levels(queue):
        for _, message_id in _positions_of(level.ids, ids):
            present_ids.append(message_id)
    return present_ids


def starting_at(level: Level, place: int, count: int) -> Iterator[tuple[int, Body]]:
    """Return (place, body) of up to `count` plain messages, from that place on."""
    ids = level.ids
    bodies = level.messages
    if not ids or place > ids[-1]:
        return iter(())
    # Ids rise by at least 1, which narrows the search. If they are consecutive, it needs no step.
    lowest = max(len(ids) - 1 - (ids[-1] - place), 0)
    highest = min(max(place - ids[0], 0), len(ids) - 1)
    start = bisect_left(ids, place, lowest, highest)
    count = min(count, len(ids) - start)
    return zip(_slice(ids, start, count), _slice(bodies, start, count), strict=True)


def take_out(queue: Queue, ids: list[int]) -> list[PlainItem]:
    """Remove and return the plain messages that have one of these ascending ids."""
    taken: list[PlainItem] = []
    for priority, level in _levels(queue):
        positions = [position for position, _ in _positions_of(level.ids, ids)]
        if positions:
            places = _remove(level.ids, positions)
            bodies = _remove(level.messages, positions)
            for place, body in zip(places, bodies, strict=True):
                taken.append((place, body, priority))
                queue.size_bytes -= len(body)
            queue.settle_level(level, priority)  # drops the level if it is empty
    # If no message with a priority above 0 is left, the queue may be *ordinary* again, and so use
    # the fast paths.
    queue.update_ordinary()
    return taken


def put_back(queue: Queue, taken: list[PlainItem]) -> None:
    """Undo a `take_out`: insert the messages that it returned at their old positions. Within each
    priority, `taken` is in ascending order of place."""
    by_priority: dict[int, dict[int, Body]] = {}
    for place, body, priority in taken:
        by_priority.setdefault(priority, {})[place] = body
        queue.size_bytes += len(body)
    for priority, bodies_by_place in by_priority.items():
        level: Level = queue.level(priority)
        places = list(bodies_by_place)
        # A message goes after the lower ids in the deque, and after the messages inserted so far.
        positions = []
        for inserted, (lower_count, _) in enumerate(_search(level.ids, places)):
            positions.append(lower_count + inserted)
        _insert(level.ids, positions, places)
        _insert(level.messages, positions, list(bodies_by_place.values()))
    # A queue may use the fast paths only while it is *ordinary*. It no longer is if messages with a
    # priority above 0 have come back.
    queue.update_ordinary()


def _levels(queue: Queue) -> list[tuple[int, Level]]:
    """Return (priority, level) for each priority. The queue itself is the level of priority 0."""
    return [(0, queue), *(queue.levels or {}).items()]


def _positions_of(stored_ids: deque[int], wanted_ids: list[int]) -> list[tuple[int, int]]:
    """Return (position, id) for each of `wanted_ids` that is in `stored_ids`. Both are
    ascending."""
    if not stored_ids:
        return []
    return [
        (position, message_id)
        for message_id, (position, is_present) in zip(
            wanted_ids, _search(stored_ids, wanted_ids), strict=True
        )
        if is_present
    ]


def _search(stored_ids: deque[int], places: Iterable[int]) -> list[tuple[int, bool]]:
    """Look up ascending places in a deque of ids. Return, for each place, (the number of lower ids
    in the deque, whether the place itself is there)."""
    results = []
    highest = stored_ids[-1] if stored_ids else -1
    rotated = 0
    for place in places:
        if place > highest:
            results.append((len(stored_ids), False))
        else:
            rotated, index = _advance(stored_ids, rotated, place)
            results.append((rotated + index, stored_ids[index] == place))
    stored_ids.rotate(rotated)
    return results


def _advance(stored_ids: deque[int], rotated: int, place: int) -> tuple[int, int]:
    """Rotate the deque, `_STEP` items at a time, until `place` is among its first `_STEP` items.
    `place` must not exceed the highest id.

    The deque is already rotated by `rotated` items. Returns the new value of `rotated`, and the
    index in the rotated deque of the first id that is not below `place`. The caller must rotate the
    deque back.
    """
    size = len(stored_ids)
    while rotated + _STEP < size and stored_ids[_STEP] <= place:
        stored_ids.rotate(-_STEP)
        rotated += _STEP
    return rotated, bisect_left(stored_ids, place, 0, min(_STEP, size - rotated))


def _slice[Item](column: deque[Item], start: int, count: int) -> list[Item]:
    """Return `count` items from the position `start` on, which must all exist."""
    column.rotate(-start)
    items = list(islice(column, count))
    column.rotate(start)
    return items


def _remove(column: deque, positions: list[int]) -> list:
    """Remove and return the items at these ascending positions."""
    taken = []
    rotated = 0
    for removed, position in enumerate(positions):
        # Bring the item to the front. Each earlier removal has lowered its position by one.
        column.rotate(rotated - (position - removed))
        rotated = position - removed
        taken.append(column.popleft())
    column.rotate(rotated)
    return taken


def _insert(column: deque, positions: list[int], items: list) -> None:
    """Insert the items so that they end up at these ascending positions."""
    rotated = 0
    for position, item in zip(positions, items, strict=True):
        # Bring the position to the front, and insert there.
        column.rotate(rotated - position)
        rotated = position
        column.appendleft(item)
    column.rotate(rotated)
