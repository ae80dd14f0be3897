"""Plain messages in the middle of a queue: finding, removing and restoring them by id.

Plain messages are stored in deques (queue.py), in the order of their ids, so they need no index.
Each access to the middle of a long deque walks through its blocks. So each function rotates the
deque once to pass all of its ids, and then back: a few milliseconds for a million messages.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice

from raftnet.machine.contents.prioritylevel import Level
from raftnet.machine.contents.queue import Queue
from raftnet.machine.paging.page import Body

PlainItem = tuple[int, Body, int]  # place, the message, priority
_STEP = 2_048  # a search rotates by so many, and bisects only among these


def find(queue: Queue, ids: list[int]) -> list[PlainItem]:
    """Return the plain messages that have one of these ascending ids."""
    found = []
    for priority, level in _levels(queue):
        turned = 0
        for at, place in _found(level.ids, ids):
            level.messages.rotate(turned - at)
            turned = at
            found.append((place, level.messages[0], priority))
        level.messages.rotate(turned)
    return found


def present(queue: Queue, ids: list[int]) -> list[int]:
    """Return those of these ascending ids that belong to plain messages."""
    return [place for _, level in _levels(queue) for _, place in _found(level.ids, ids)]


def starting_at(level: Level, place: int, count: int) -> Iterator[tuple[int, Body]]:
    """Return (place, body) of up to `count` plain messages, from that place on."""
    ids, bodies = level.ids, level.messages
    if not ids or place > ids[-1]:
        return iter(())
    turned, at = _advance(ids, 0, place)
    end = min(at + count, len(ids) - turned)
    bodies.rotate(-turned)
    found = list(islice(ids, at, end)), list(islice(bodies, at, end))
    ids.rotate(turned)
    bodies.rotate(turned)
    return zip(*found, strict=True)


def take_out(queue: Queue, ids: list[int]) -> list[PlainItem]:
    """Remove those plain messages of a queue that have one of these ids, which ascend."""
    taken: list[PlainItem] = []
    for priority, level in _levels(queue):
        positions = [at for at, _ in _found(level.ids, ids)]
        if positions:
            for place, body in zip(
                _remove(level.ids, positions), _remove(level.messages, positions), strict=True
            ):
                taken.append((place, body, priority))
                queue.size_bytes -= len(body)
            queue.settle_level(level, priority)
    queue.update_ordinary()
    return taken


def put_back(queue: Queue, taken: list[PlainItem]) -> None:
    """Take back a `take_out`."""
    bodies: dict[int, dict[int, Body]] = {}
    for place, body, priority in taken:
        bodies.setdefault(priority, {})[place] = body
        queue.size_bytes += len(body)
    for priority, missing in bodies.items():
        level: Level = queue.level(priority)
        positions = [at + number for number, (at, _) in enumerate(_search(level.ids, missing))]
        _insert(level.ids, positions, list(missing))
        _insert(level.messages, positions, list(missing.values()))
    queue.update_ordinary()


def _levels(queue: Queue) -> list[tuple[int, Level]]:
    return [(0, queue), *(queue.levels or {}).items()]


def _found(held: deque[int], ids: list[int]) -> list[tuple[int, int]]:
    """Return (position, id) of those of these ascending ids that are in the deque."""
    return (
        [
            (at, place)
            for place, (at, is_there) in zip(ids, _search(held, ids), strict=True)
            if is_there
        ]
        if held
        else []
    )


def _search(held: deque[int], places: Iterable[int]) -> list[tuple[int, bool]]:
    """Return, for each of these ascending places, the number of lower ones in the deque, and
    whether the place itself is there."""
    found = []
    last, turned = held[-1] if held else -1, 0
    for place in places:
        if place > last:
            found.append((len(held), False))
        else:
            turned, at = _advance(held, turned, place)
            found.append((turned + at, held[at] == place))
    held.rotate(turned)
    return found


def _advance(held: deque[int], turned: int, place: int) -> tuple[int, int]:
    """Rotate the deque until the place, which is not above all others, is near the front.

    `turned` of the first items are at the end already. Returns their new number, and the index of
    the first item that is not below the place. The caller must rotate the deque back.
    """
    size = len(held)
    while turned + _STEP < size and held[_STEP] <= place:
        held.rotate(-_STEP)
        turned += _STEP
    return turned, bisect_left(held, place, 0, min(_STEP, size - turned))


def _remove(column: deque, positions: list[int]) -> list:
    """The items at these positions, which ascend, are taken out."""
    taken = []
    turned = 0  # so many of the first ones are at the end for now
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
