"""What was so a moment ago: to know what moves, and how fast."""

from collections.abc import Collection, Mapping
from typing import Generic, TypeVar

from raftnet.wire.statistics import EVENT_COLUMNS, QueueStatistics, Statistics

APART_S = 1.0               # what moves within it does not stand still
RATES_S = 60.0              # older counters are not used for rates
RATED = EVENT_COLUMNS[:EVENT_COLUMNS.index("returned_nack")]
Rates = dict[str, float | None]
_Value = TypeVar("_Value")


class Past(Generic[_Value]):
    """Remembers two moments, so that one is old enough however often somebody looks. What is older
    than `far_s` tells nothing of now."""

    def __init__(self, far_s: float) -> None:
        self._far_s = far_s
        self._kept: list[tuple[float, _Value]] = []

    def before(self, at: float) -> tuple[float, _Value] | None:
        """The newest that is `APART_S` older or more, with its time."""
        return next((kept for kept in reversed(self._kept)
                     if APART_S <= at - kept[0] <= self._far_s), None)

    def note(self, at: float, value: _Value) -> None:
        """So it is now."""
        if not self._kept or at - self._kept[-1][0] >= APART_S:
            self._kept = [*self._kept[-1:], (at, value)]


def sums_without(sums: Mapping[str, int | None],
                 queues: Collection[QueueStatistics]) -> dict[str, int | None]:
    """Return the sums of all queues but these."""
    found = dict(sums)
    for queue in queues:
        for column, number in (queue.columns() | {"queues": 1}).items():
            total = found.get(column)
            if total and number:
                found[column] = max(0, total - number)
    return found


class Counted:
    """The counters of one answer, and rates since an earlier one."""

    def __init__(self, told: Statistics, earlier: "tuple[float, Counted] | None",
                 at: float) -> None:
        self._source = told.address, told.numbers.get("starts")     # others count for themselves
        self.queues = {queue.name: queue for queue in told.queues}
        self.sums = told.all_queues
        self._earlier: Counted | None = None
        self._since_s = 0.0
        if earlier is not None and earlier[1]._source == self._source:
            self._since_s, self._earlier = at - earlier[0], earlier[1]
            self._earlier._earlier = None       # or all that ever was would be kept

    def rates(self, queue: QueueStatistics) -> Rates:
        """How often a second each thing happened; None: not known yet."""
        before = self._earlier.queues.get(queue.name) if self._earlier is not None else None
        return self._differences(queue._asdict(), None if before is None else before._asdict())

    @property
    def all_rates(self) -> Rates:
        """The same of all queues."""
        return self._differences(self.sums, None if self._earlier is None else self._earlier.sums)

    def rates_without(self, queues: Collection[QueueStatistics]) -> Rates:
        """Return the summed rates of all queues except these."""
        earlier = self._earlier
        if earlier is None:
            return dict.fromkeys(RATED)
        if len(earlier.queues) < (earlier.sums.get("queues") or 0):
            # A queue that it has not listed need not be new, so the rates of that one are unknown.
            queues = [queue for queue in queues if queue.name in earlier.queues]
        before = [earlier.queues[queue.name] for queue in queues if queue.name in earlier.queues]
        return self._differences(sums_without(self.sums, queues),
                                 sums_without(earlier.sums, before))

    def _differences(self, now: dict[str, int | None],
                     before: dict[str, int | None] | None) -> Rates:
        found: Rates = dict.fromkeys(RATED)
        if before is None:
            return found
        for column in RATED:
            new, old = now.get(column), before.get(column)
            if new is not None and old is not None and new >= old:
                found[column] = round((new - old) / self._since_s, 3)
        return found
