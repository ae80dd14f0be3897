"""The leader's counters of queues, and the rates between two of its scans.

A *scan* is one reading of the queues' counters. It lists some of the queues, and has the `sums` of
all. A *column* is one of a queue's numbers, and RATED names the columns whose rates are computed.
Each node counts from its own start, so two scans can be compared only if they have the same
*source*: the same run of the same node, or nodes that have counted since the cluster began.
"""

from collections import deque
from collections.abc import Collection, Iterator, Mapping
from math import inf
from typing import NamedTuple

from raftnet.web.observer.past import APART_S
from raftnet.wire.statistics import EVENT_COLUMNS, QueueStatistics, Statistics

STEADY_S = 30.0  # the rates that people read are averages over this time
GAP_S_MAX = 60.0  # counters that are further apart say nothing about the current rate
RATED = EVENT_COLUMNS[: EVENT_COLUMNS.index("returned_nack")]
WHOLE_HISTORY = "", 0, 0  # the source of all nodes that have counted since the cluster began
_MOVES = "dead_lettered", "redriven"  # each also counts as "enqueued" in the queue that it enters
_SAMPLES = 3  # in one span of a RateWindow
_NEW_QUEUE = QueueStatistics.of("", dict.fromkeys(RATED, 0))

Rates = dict[str, float | None]  # events per second, by column; None: not known
Source = tuple[str, int | None, int | None]


def source_of(node: Statistics) -> Source:
    """Return a value that is equal for two replies whose counters can be compared. Each node
    counts for itself, from its start or from the last snapshot that it installed."""
    numbers = node.numbers
    # The counters cover the log entries after `counted_after`. Entry 1 only founds the cluster.
    if numbers.get("counted_after", inf) <= 1:
        return WHOLE_HISTORY
    return node.address, numbers.get("starts"), numbers.get("counted_after")


def sums_without(
    sums: Mapping[str, int | None], queues: Collection[QueueStatistics]
) -> dict[str, int | None]:
    """Return the sums of all queues, minus the numbers of the given queues."""
    remaining = dict(sums)
    for queue in queues:
        # The column "queues" is the number of queues, to which each one adds 1.
        for column, number in (queue.columns() | {"queues": 1}).items():
            total = remaining.get(column)
            if total and number:
                remaining[column] = max(0, total - number)
    return remaining


def _increase(before: Mapping[str, int | None], now: Mapping[str, int | None], column: str) -> int:
    return (now.get(column) or 0) - (before.get(column) or 0)


class Counters:
    """The result of one scan. `told` is the leader's reply, and `at` its time by the monotonic
    clock. The reply may list only some queues: those that match a filter, or only the fullest
    ones."""

    def __init__(self, told: Statistics, at: float, is_filtered: bool = False) -> None:
        self.at = at
        self.source = source_of(told)
        self.queues = {queue.name: queue for queue in told.queues}
        self.sums = told.all_queues
        self.lists_all = not is_filtered and len(self.queues) >= (self.sums.get("queues") or 0)

    def queue(self, name: str) -> QueueStatistics | None:
        """Return a queue's counters. If the scan lists all queues but not this one, the queue did
        not exist, and its counters are 0. If the scan may have left it out, return None."""
        if self.lists_all:
            return self.queues.get(name, _NEW_QUEUE)
        return self.queues.get(name)

    def continues(self, earlier: Counters) -> bool:
        """Return whether rates can be computed from an earlier scan to this one: both have the same
        source, and they are not too far apart."""
        return self.source == earlier.source and 0 < self.at - earlier.at <= GAP_S_MAX


class Interval(NamedTuple):
    """Two scans with the same source."""

    earlier: Counters
    later: Counters

    @property
    def seconds(self) -> float:
        return self.later.at - self.earlier.at

    @property
    def has_gone_back(self) -> bool:
        """Whether a total is lower in the later scan. That happens if a new leader has not yet
        applied all entries that the old one had counted."""
        return any(
            (self.later.sums.get(column) or 0) < (self.earlier.sums.get(column) or 0)
            for column in RATED
        )

    def rates(self, name: str) -> Rates | None:
        """Return the rates of a queue of the later scan, or None if the earlier one left it out."""
        before = self.earlier.queue(name)
        if before is None:
            return None
        now = self.later.queues[name]
        return {
            column: self._rate(getattr(before, column), getattr(now, column)) for column in RATED
        }

    def rates_without(self, names: Collection[str]) -> dict[str, float]:
        """Return the summed rates of all queues, except for these queues of the later scan.
        "enqueued" has only new messages, and none that have moved from one queue to another.

        A scan does not read all queues at the same instant, so a rate may be slightly negative. It
        then corrects the previous interval."""
        earlier = {}  # only a queue that both scans know can be subtracted
        for name in names:
            queue = self.earlier.queue(name)
            if queue is not None:
                earlier[name] = queue
        before = sums_without(self.earlier.sums, earlier.values())
        now = sums_without(self.later.sums, [self.later.queues[name] for name in earlier])
        events = {column: _increase(before, now, column) for column in RATED}
        for column in _MOVES:
            events["enqueued"] -= _increase(self.earlier.sums, self.later.sums, column)
        return {column: number / self.seconds for column, number in events.items()}

    def _rate(self, before: int | None, now: int | None) -> float | None:
        """Return a counter's increase per second, or None if a value is unknown or it has
        fallen."""
        if before is None or now is None or now < before:
            return None
        return (now - before) / self.seconds


class RateWindow:
    """A few scans of the last `span_s` seconds, which give the average rates over that time. Until
    the first scan is that old, the average covers the time since that scan."""

    def __init__(self, span_s: float) -> None:
        self._span_s = span_s
        # The minimum time between two samples. It keeps their number small, however often the
        # queues are scanned.
        self._apart_s = max(APART_S, span_s / _SAMPLES)
        self._samples: deque[Counters] = deque()  # the scans that are kept, the oldest first
        # The newest scan, even if it was not kept as a sample. Rates are computed from a sample to
        # this scan. It is None until the first call of `add`.
        self.latest: Counters | None = None

    def add(self, counters: Counters) -> None:
        """Note a new scan. It is kept as a sample only if the newest sample is old enough."""
        samples = self._samples
        if samples:
            newest = samples[-1]
            if counters.source != newest.source or counters.at - newest.at > GAP_S_MAX:
                samples.clear()  # the earlier scans cannot be compared with this one
        while len(samples) > 1 and counters.at - samples[1].at >= self._span_s:
            samples.popleft()  # the next sample is old enough to cover the whole span
        if not samples or counters.at - samples[-1].at >= self._apart_s:
            samples.append(counters)
        self.latest = counters

    def rates(self, name: str) -> Rates | None:
        """Return a queue's average rates up to the latest scan. The average starts at the oldest
        stored scan that has counters for the queue. Return None if there is no such scan yet."""
        if self.latest is None or name not in self.latest.queues:
            return None
        for interval in self._intervals(self.latest):  # the longest first
            rates = interval.rates(name)
            if rates is not None:
                return rates
        return None

    def _intervals(self, latest: Counters) -> Iterator[Interval]:
        """Yield the intervals that are long enough for a rate, the longest first."""
        for sample in self._samples:
            if latest.at - sample.at >= APART_S:
                yield Interval(sample, latest)
