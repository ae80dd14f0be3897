"""Counters of queues that a scraper can work with.

Each node counts for itself, from its own start. So the numbers of the next leader may be others,
and `rate()` would take the difference for messages. The same would happen to the sum of the queues
that have no name of their own, whenever one of them gets one.

Rules: a counter only rises, by what surely happened between two scrapes. What happens at a queue
while it has no name counts in the sum of the rest alone. Nodes that have counted since the cluster
began count the same, and are as one. Of others, counters begin with 0, so that a web process that
is started anew makes no jump either; unless that node has led all the time since it started.
"""

from collections.abc import Mapping
from operator import add, ge, sub
from typing import NamedTuple

from raftnet.web.observer.counters import WHOLE_HISTORY, Source, source_of
from raftnet.wire.statistics import EVENT_COLUMNS, QueueStatistics, Statistics

# A counter that is told by its reasons has no number of its own.
COUNTED = tuple(
    column
    for column in EVENT_COLUMNS
    if column != "redriven" and not any(other.startswith(f"{column}_") for other in EVENT_COLUMNS)
)
_KNOWN_MAX = 10_000  # queues that were named before and are not now
_Numbers = tuple[int, ...]
_NONE: _Numbers = (0,) * len(COUNTED)


class _Known(NamedTuple):
    """A queue when it was named last."""

    raw: _Numbers  # as the node said
    offset: _Numbers  # less than that is shown
    look: int


class Rising:
    """Of one way to name queues."""

    def __init__(self) -> None:
        self._source: Source | None = None  # whose counters they were
        self._look = 0
        self._known: dict[str, _Known] = {}
        self._had_all = False  # the last look named all queues
        self._sums = self._rest = self._rest_shown = _NONE

    def take(
        self,
        leader: Statistics,
        queues: Mapping[str, QueueStatistics],
        sums: Mapping[str, int | None],
    ) -> tuple[dict[str, _Numbers], _Numbers]:
        """What to show of each queue, in the order of COUNTED, and of the rest as one."""
        source = source_of(leader)
        goes_on, self._source = source == self._source, source
        has_all = source == WHOLE_HISTORY or leader.numbers.get("leader_changes", 0) <= 1
        self._look += 1
        shown: dict[str, _Numbers] = {}
        named = _NONE  # what the rest does not count
        for name, queue in queues.items():
            raw = tuple([getattr(queue, column) or 0 for column in COUNTED])
            known = self._known.get(name)
            if known is None:
                is_new = goes_on and self._had_all
                offset = _NONE if is_new or has_all else raw
                if is_new:
                    named = _sum(named, raw)
            elif (
                goes_on and known.look == self._look - 1 and all(map(ge, raw, known.raw))
            ):  # else the node had forgotten it
                offset = known.offset
                named = _sum(named, _difference(raw, known.raw))
            else:
                offset = _sum(known.offset, _difference(raw, known.raw))
            self._known[name] = _Known(raw, offset, self._look)
            shown[name] = _difference(raw, offset)
        all_of_them = tuple([sums.get(column) or 0 for column in COUNTED])
        if goes_on:
            all_of_them = tuple(map(max, all_of_them, self._sums))  # it may be a moment behind
            happened = _difference(all_of_them, self._sums)
            self._rest = _sum(self._rest, _difference(happened, named))
        elif self._look == 1 and has_all:
            for numbers_shown in shown.values():
                named = _sum(named, numbers_shown)
            self._rest = _difference(all_of_them, named)
        self._sums = all_of_them
        # The sums are gathered a little before the queues, so the rest may seem to fall.
        self._rest_shown = tuple(map(max, self._rest_shown, self._rest))
        self._had_all = (sums.get("queues") or 0) <= len(queues)
        if len(self._known) > len(queues) + _KNOWN_MAX:
            self._known = {name: self._known[name] for name in queues}
        return shown, self._rest_shown


def _sum(one: _Numbers, other: _Numbers) -> _Numbers:
    return tuple(map(add, one, other))


def _difference(one: _Numbers, other: _Numbers) -> _Numbers:
    return tuple(map(sub, one, other))
