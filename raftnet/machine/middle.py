"""Plain messages in the middle of a queue: taken out by their ids, and put back.

Rules: plain messages lie in deques (queue.py), from whose middle a single one costs as much as a
thousand. So all that are wanted go in one pass: a few milliseconds where a million are there.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterator

from raftnet.machine.queue import Level, Queue

PlainItem = tuple[int, bytes, int]      # place, the message, priority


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
        places = list(level.ids)
        positions = [bisect_left(places, place) + number for number, place in enumerate(missing)]
        _insert(level.ids, positions, list(missing))
        _insert(level.messages, positions, list(missing.values()))
    queue.update_ordinary()


def _found(held: deque[int], ids: list[int]) -> Iterator[tuple[int, int]]:
    """(position, id) of those that are there."""
    places = list(held)
    for message_id in ids:
        at = bisect_left(places, message_id)
        if at < len(places) and places[at] == message_id:
            yield at, message_id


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
