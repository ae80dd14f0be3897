"""The enqueue times of the plain messages of one queue and priority.

A *plain* message has only an id and a body. Its *place* is the number that orders it within its
priority. Places rise, and time never goes back. So a time is recorded only where it changes, and
the further messages of a batch cost nothing.

`times` is a flat array of pairs, [first place, replicated time, first place, replicated time, ...],
and is never empty. For example, [1, 500, 4, 900] says that the messages 1 to 3 were enqueued at 500
ms, and those from 4 on at 900 ms. The pairs of messages that are gone stay until they make up most
of the array. The fast paths of machine.py and executor.py append to the array directly.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice, repeat
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    Times = array[int]

SPARE = 128  # this many numbers of an array may always belong to messages that are gone
_PLACES_AT_ONCE = 4_096
_ABOVE_ALL_PLACES = 1 << 64


def no_times() -> Times:
    """Return the array for a new queue, in which every time is 0 (unknown)."""
    return array("Q", (0, 0))


def time_of(times: Times, place: int) -> int:
    """Return when the message at this place was enqueued.

    A stored time of 0 means that the time is unknown. A place before the first pair gets the time
    of that pair.
    """
    if place >= times[-2]:  # the last pair applies
        return times[-1]
    return times[2 * _pair_number(times, place) + 1]


class Finder:
    """A faster `time_of` for consecutive messages: it first tries the pair that it used last.

    That guess is checked, so one Finder works with any array, however the array has changed.
    """

    __slots__ = ("_last_index",)

    def __init__(self) -> None:
        self._last_index = 0

    def time_of(self, times: Times, place: int) -> int:
        """Return when the message at this place was enqueued. The array has 0 for a message whose
        time is unknown, and that 0 is returned."""
        if place >= times[-2]:  # the last pair applies
            return times[-1]
        index = self._last_index
        # The pair at `index` applies from its own place up to the place of the next pair.
        if index + 2 >= len(times) or not times[index] <= place < times[index + 2]:
            index = self._last_index = 2 * _pair_number(times, place)
        return times[index + 1]


def cut(times: Times, length: int) -> None:
    """Undo all additions since the array had this length."""
    del times[length:]


def forget(times: Times, held: Sequence[int]) -> None:
    """Drop the times of messages that are gone, if they make up most of the array.

    `held` has the places of the remaining messages. Do not call this while a transaction may still
    be undone.
    """
    # Each remaining message needs at most one pair, which is two numbers. Allow twice as many, plus
    # a fixed margin.
    if len(times) <= 4 * len(held) + SPARE:
        return
    # Drop the pairs before that of the first remaining message. If none remains, keep the last.
    first_place = held[0] if held else _ABOVE_ALL_PLACES - 1
    del times[: 2 * _pair_number(times, first_place)]
    if len(held) <= _PLACES_AT_ONCE and len(times) > 4 * len(held) + SPARE:
        # The array is still too long, because messages were cancelled in the middle of the queue.
        # Rebuild it. For a long queue that would take too long, so there the unused pairs stay
        # until the messages before them are gone.
        pairs: list[int] = []
        for place in held:
            pairs += (place, time_of(times, place))
        times[:] = array("Q", pairs)


def runs(times: Times, held: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield (count, time) for each run of consecutive messages with the same enqueue time.

    `held` has the places of the messages, in order. They are processed in chunks, and a run may
    continue from one chunk into the next. Two consecutive runs never have the same time.
    """
    run_count = 0
    run_ms = 0
    places = iter(held)
    while chunk := list(islice(places, _PLACES_AT_ONCE)):
        # The indexes in `times` of the pairs that apply to the chunk's first and last message.
        first = 2 * _pair_number(times, chunk[0])
        last = 2 * _pair_number(times, chunk[-1])
        # For each of those pairs, find its time, and the index in the chunk at which its messages
        # end. They end where the next pair's first place is reached.
        next_places = times[first + 2 : last + 2 : 2]
        ends = [*map(bisect_left, repeat(chunk), next_places), len(chunk)]
        sent_times = times[first + 1 : last + 2 : 2]
        start = 0
        for end, sent_ms in zip(ends, sent_times, strict=True):
            if end > start:  # the pair still has messages
                if sent_ms != run_ms and run_count:
                    yield run_count, run_ms
                    run_count = 0
                run_count += end - start
                run_ms = sent_ms
                start = end
    if run_count:
        yield run_count, run_ms


def _pair_number(times: Times, place: int) -> int:
    """Return the number, from 0, of the pair that applies to the message at this place."""
    # Every second number is a place. The view avoids copying them.
    with memoryview(times) as view, view[::2] as places:
        return max(bisect_right(places, place) - 1, 0)
