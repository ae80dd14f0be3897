"""Durations: a histogram of how long some work took, as STATISTICS reports it (peers.md).

An *edge* is the upper bound of a bucket. Counting must cost almost nothing. So the code that
measures adds to `count` and `total` directly, and calls `note_slow` only for a duration above the
first edge, which is rare.
"""

from bisect import bisect_left

EDGES_MS = (2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000)
QUICK_MS = EDGES_MS[0]
QUICK_S = QUICK_MS / 1_000
COLUMNS = ("count", "total_us", *(f"up_to_{edge}_ms" for edge in EDGES_MS))


class Durations:
    """The histogram for one kind of work.

    `unit_us` is the unit of `total` and of the argument of `note_slow`, in microseconds.
    """

    __slots__ = ("_slow", "_unit_us", "count", "total")

    def __init__(self, unit_us: int):
        self.count = 0
        self.total: float = 0
        # For each edge, the number of durations above it, and not above the next edge.
        self._slow = [0] * len(EDGES_MS)
        self._unit_us = unit_us

    def note_slow(self, took: float) -> None:
        """Put a duration above the first edge into its bucket.

        The caller must also add the duration to `count` and `total`.
        """
        took_ms = took * self._unit_us / 1_000
        bucket = bisect_left(EDGES_MS, took_ms)
        self._slow[bucket - 1] += 1  # `_slow` omits bucket 0, that of the quick durations

    def numbers(self) -> list[int]:
        """Return the values of COLUMNS: the count, the total, and the count up to each edge."""
        # `_slow[index:]` are the buckets above the edge with that index.
        up_to_edges = [self.count - sum(self._slow[index:]) for index in range(len(EDGES_MS))]
        total_us = round(self.total * self._unit_us)
        return [self.count, total_us, *up_to_edges]
