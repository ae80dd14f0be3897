"""Baselines: each node's statistics of a few minutes ago, for findings about recent counts."""

from collections import deque
from typing import NamedTuple

from raftnet.report.findings.syncs import WINDOW_S
from raftnet.wire.statistics import DURATIONS, NUMBERS, Statistics

_APART_S = 30.0  # between two samples of a node


class _Sample(NamedTuple):
    at: float
    statistics: Statistics


class Baselines:
    """A few samples of each node that answers, by the address that was asked."""

    def __init__(self) -> None:
        self._samples: dict[str, deque[_Sample]] = {}

    def advance(self, at: float, statistics: dict[str, Statistics]) -> dict[str, Statistics]:
        """Record the nodes' statistics of the time `at`, and return each node's baseline.

        The baseline is the newest sample that is at least WINDOW_S old, or else the oldest sample.
        The caller subtracts it from the current counts. A node that started less than WINDOW_S ago
        gets an empty baseline, because all of its counts are recent."""
        baselines = {}
        for address, current in statistics.items():
            samples = self._samples.setdefault(address, deque())
            if not samples or at - samples[-1].at >= _APART_S:
                # Keep only the tables that a baseline needs.
                tables = [table for table in current.tables if table.name in (NUMBERS, DURATIONS)]
                samples.append(_Sample(at, Statistics(current.address, current.version, tables)))
            while len(samples) > 1 and at - samples[1].at >= WINDOW_S:
                samples.popleft()
            if current.numbers.get("uptime_ms", 0) > 1000 * WINDOW_S:
                baselines[address] = samples[0].statistics
            else:
                baselines[address] = Statistics(current.address, current.version, [])
        return baselines
