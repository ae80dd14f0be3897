"""When the plain messages of a queue and priority were sent.

Rules: the places of plain messages rise, and time never goes back. So a time is noted only where it
changes: an array has (the first place, replicated time) one after the other, and is never empty.
Batches cost nothing. What is noted of messages that are gone stays until it is most of all. The
straight lines of machine.py and executor.py add times themselves.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice, repeat
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    Times = array[int]

SPARE = 128  # numbers in an array that may be of messages that are gone
_PLACES_AT_ONCE = 4_096
_BEHIND_ALL = 1 << 64  # above every place


def no_times() -> "Times":
    """Of a new queue: nothing is known (0)."""
    return array("Q", (0, 0))


def time_of(times: "Times", place: int) -> int:
    """When the message of that place was sent; 0: not known."""
    if place >= times[-2]:
        return times[-1]
    return times[2 * _position(times, place) + 1]


class Finder:
    """`time_of` for messages that are taken in a row: it looks first where it found the last one.
    That is only a guess, so it serves any array, however that has changed."""

    __slots__ = ("_at",)

    def __init__(self) -> None:
        self._at = 0

    def time_of(self, times: "Times", place: int) -> int:
        """When the message of that place was sent; 0: not known."""
        if place >= times[-2]:
            return times[-1]
        at = self._at
        if at + 2 >= len(times) or not times[at] <= place < times[at + 2]:
            at = self._at = 2 * _position(times, place)
        return times[at + 1]


def cut(times: "Times", length: int) -> None:
    """Take back what was added since the array had that length."""
    del times[length:]


def forget(times: "Times", held: Sequence[int]) -> None:
    """Drop times of messages that are gone, where these are most; `held`: the places of the others.
    Not while something may be taken back."""
    if len(times) > 4 * len(held) + SPARE:
        del times[: 2 * _position(times, held[0] if held else _BEHIND_ALL - 1)]
        if len(held) <= _PLACES_AT_ONCE and len(times) > 4 * len(held) + SPARE:
            # Messages were cancelled after a head that stays. In a longer queue this would take too
            # long, so their times stay until the head has passed them.
            times[:] = array(
                "Q", [number for place in held for number in (place, time_of(times, place))]
            )


def runs(times: "Times", held: Sequence[int]) -> Iterator[tuple[int, int]]:
    """(how many, when) of the messages that are there, in their order; no two times in a row are
    the same."""
    count = ms = 0
    places = iter(held)
    while some := list(islice(places, _PLACES_AT_ONCE)):
        at, first, last = 0, 2 * _position(times, some[0]), 2 * _position(times, some[-1])
        ends = [*map(bisect_left, repeat(some), times[first + 2 : last + 2 : 2]), len(some)]
        for end, when in zip(ends, times[first + 1 : last + 2 : 2], strict=True):
            if end > at:
                if when != ms and count:
                    yield count, ms
                    count = 0
                count, ms, at = count + end - at, when, end
    if count:
        yield count, ms


def _position(times: "Times", place: int) -> int:
    """Of the time that the message of that place has."""
    with memoryview(times) as view, view[::2] as places:
        return max(bisect_right(places, place) - 1, 0)
