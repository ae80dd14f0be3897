"""Durations: how often something took how long, as STATISTICS tells it (peers.md).

Rule: counting must cost next to nothing. So whoever measures adds to `count` and `total` in place,
and calls `note_slow` for what took longer than the first edge, which is rare.
"""

from bisect import bisect_left

EDGES_MS = (2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000)
QUICK_MS = EDGES_MS[0]
QUICK_S = QUICK_MS / 1_000
COLUMNS = ("count", "total_us", *(f"up_to_{edge}_ms" for edge in EDGES_MS))


class Durations:
    """Of one kind of work. `unit_us`: of the numbers that are added."""

    __slots__ = ("_slow", "_unit_us", "count", "total")

    def __init__(self, unit_us: int):
        self.count = 0
        self.total: float = 0
        self._slow = [0] * len(EDGES_MS)  # above that edge, and not above the next one
        self._unit_us = unit_us

    def note_slow(self, took: float) -> None:
        """One of those that were counted took longer than the first edge."""
        self._slow[bisect_left(EDGES_MS, took * self._unit_us / 1_000) - 1] += 1

    def numbers(self) -> list[int]:
        """In the order of COLUMNS."""
        quick = [self.count - sum(self._slow[place:]) for place in range(len(EDGES_MS))]
        return [self.count, round(self.total * self._unit_us), *quick]
