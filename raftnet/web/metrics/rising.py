"""Counters of queues that never jump or fall, so that a scraper can compute rates from them.

A scrape labels only some queues by name (the *named* queues), and sums all others as the *rest*.
The leader's raw counters could jump for two reasons. Each node counts from its own start, so the
next leader may report other numbers. And the rest loses a queue's counts when that queue becomes
named. Prometheus would mistake either jump for messages.

So a shown counter rises only by the events that certainly happened between two scrapes. It is the
raw counter minus an *offset*, which absorbs every other change. The events of a queue while it is
not named count only in the rest.

Two replies can be compared if they have the same *source*: the same run of the same node. All nodes
that have counted since the cluster began have the same numbers, and are one source, WHOLE_HISTORY.
The counters of any other node are shown from 0, so that a restart of the web process causes no jump
either. The exception is a node that has been the leader ever since it started.
"""

from collections.abc import Mapping
from operator import add, ge, sub
from typing import NamedTuple

from raftnet.web.observer.counters import WHOLE_HISTORY, Source, source_of
from raftnet.wire.statistics import EVENT_COLUMNS, QueueStatistics, Statistics


def _has_reasons(column: str) -> bool:
    """Return whether other columns break this one down by reason, as `returned_nack` does."""
    return any(other.startswith(f"{column}_") for other in EVENT_COLUMNS)


# A counter that is broken down by reason, such as `returned`, is not also shown as a total.
COUNTED = tuple(
    column for column in EVENT_COLUMNS if column != "redriven" and not _has_reasons(column)
)
_REMEMBERED_MAX = 10_000  # the most queues that are remembered although they are no longer named
_Numbers = tuple[int, ...]  # counters, in the order of COUNTED
_ZEROS: _Numbers = (0,) * len(COUNTED)


class _LastNamed(NamedTuple):
    """A queue's counters at the last scrape that named it."""

    raw: _Numbers  # as the node reported them
    offset: _Numbers  # subtracted from `raw` to get the values that are shown
    scrape: int  # the number of that scrape


class Rising:
    """The counters for one way of choosing the named queues: the fullest ones, or all."""

    def __init__(self) -> None:
        self._source: Source | None = None  # the source of the previous scrape's counters
        self._scrape_number = 0  # the number of the latest scrape
        self._last_named: dict[str, _LastNamed] = {}  # by queue name
        self._previous_named_all = False  # the previous scrape left no queue for the rest
        self._totals = _ZEROS  # the sums of all queues at the previous scrape
        # The counters of the rest, after the offset. They may fall briefly, because a node gathers
        # its sums a little before the counters of single queues.
        self._rest = _ZEROS
        self._rest_shown = _ZEROS  # the highest values that `_rest` has had

    def take(
        self,
        leader: Statistics,
        queues: Mapping[str, QueueStatistics],
        sums: Mapping[str, int | None],
    ) -> tuple[dict[str, _Numbers], _Numbers]:
        """Record a scrape. `queues` are the named queues, and `sums` the sums of all queues.
        Returns the counters to show for each named queue, and those for the rest."""
        source = source_of(leader)
        is_same_source = source == self._source
        self._source = source
        # `leader_changes` is 1 on a node that has seen no leader but itself.
        needs_no_offset = source == WHOLE_HISTORY or leader.numbers.get("leader_changes", 0) <= 1
        self._scrape_number += 1

        shown: dict[str, _Numbers] = {}
        named_events = _ZEROS  # the new events of named queues, which the rest must not count
        for name, queue in queues.items():
            raw = tuple([getattr(queue, column) or 0 for column in COUNTED])
            previous = self._last_named.get(name)
            if previous is None:
                if is_same_source and self._previous_named_all:  # the queue is new
                    offset = _ZEROS
                    named_events = _sum(named_events, raw)
                elif needs_no_offset:
                    offset = _ZEROS
                else:  # show the counters from 0
                    offset = raw
            else:
                change = _difference(raw, previous.raw)
                was_named_last_time = previous.scrape == self._scrape_number - 1
                # The change is a number of events only if no counter has fallen. Counters fall if
                # the node forgets a queue, and then counts it from 0 again.
                if is_same_source and was_named_last_time and all(map(ge, raw, previous.raw)):
                    offset = previous.offset
                    named_events = _sum(named_events, change)
                else:  # continue from the values that were shown last
                    offset = _sum(previous.offset, change)
            self._last_named[name] = _LastNamed(raw, offset, self._scrape_number)
            shown[name] = _difference(raw, offset)

        # The rest gets the new events of all queues, minus those of the named queues.
        totals = tuple([sums.get(column) or 0 for column in COUNTED])
        if is_same_source:
            # Another node of the same source may lag a little, so do not let the totals fall.
            totals = tuple(map(max, totals, self._totals))
            all_events = _difference(totals, self._totals)
            self._rest = _sum(self._rest, _difference(all_events, named_events))
        elif self._scrape_number == 1 and needs_no_offset:  # the first scrape can show raw values
            named_totals = _ZEROS
            for counters in shown.values():
                named_totals = _sum(named_totals, counters)
            self._rest = _difference(totals, named_totals)
        self._totals = totals
        # The sums are gathered a little before the queues, so the rest may seem to fall.
        self._rest_shown = tuple(map(max, self._rest_shown, self._rest))

        self._previous_named_all = (sums.get("queues") or 0) <= len(queues)
        if len(self._last_named) > len(queues) + _REMEMBERED_MAX:
            self._last_named = {name: self._last_named[name] for name in queues}
        return shown, self._rest_shown


def _sum(one: _Numbers, other: _Numbers) -> _Numbers:
    return tuple(map(add, one, other))


def _difference(one: _Numbers, other: _Numbers) -> _Numbers:
    return tuple(map(sub, one, other))
