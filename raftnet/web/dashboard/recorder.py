"""Recorder: turns the leader's scans into the points of the plots, and into the Overview's totals.

A *scan* is one reading of the leader's counters of all queues. Each interval between two scans is
recorded exactly once, so a plot's points add up to the change of the leader's counters. An interval
whose counters cannot be compared leaves a gap.

A *point* has a queue's numbers of messages and its rates. `Rings` stores the points in the plots
file. A scan lists the fullest queues, and its `sums` cover all queues.
"""

from collections.abc import Mapping

from raftnet.client.values.checks import to_bytes
from raftnet.web.dashboard.rings import ALL, STEPS, Point, Rings
from raftnet.web.observer.counters import Counters, Interval, sums_without
from raftnet.wire.celeryqueues import BACKLOG_MS, is_celery_internal, is_celery_replies
from raftnet.wire.statistics import DEAD_READY, OTHER_DEAD_READY, QueueStatistics

# The traffic around a shorter outage is spread over the outage. A longer one becomes a gap.
_OUTAGE_S_MAX = 1.5 * STEPS[0]


class Recorder:
    """The writer of one cluster's plots."""

    def __init__(self, rings: Rings) -> None:
        self._rings = rings
        self._recorded: Counters | None = None  # the plots cover the time up to this scan
        self._recorded_time = 0.0  # of that scan, in seconds since 1970

    def record(self, counters: Counters, time: float) -> None:
        """Record the interval that ends with this scan, at that time in seconds since 1970."""
        earlier = self._recorded
        if counters is earlier:  # with very many queues, several polls share a scan
            return
        coverage = self._rings.coverage
        if earlier is not None and counters.continues(earlier):
            interval = Interval(earlier, counters)
            if interval.has_gone_back:  # a new leader is still catching up
                self.miss(time)
                return
            self._rings.add(_points(interval), time - interval.seconds, time)
            coverage.extend(time)
        else:
            coverage.begin(time)
        if not counters.lists_all:
            coverage.crowded_until = time
        self._recorded = counters
        self._recorded_time = time

    def miss(self, time: float) -> None:
        """Note a poll without a usable scan, such as while the cluster has no leader."""
        self._rings.coverage.interrupt()
        if time - self._recorded_time > _OUTAGE_S_MAX:
            self._recorded = None


def message_totals(counters: Counters) -> dict[str, int]:
    """Return the number of messages in each state. Dead letters do not count as ready."""
    return _totals(counters, _queues_without_plot(counters))


def _totals(counters: Counters, hidden: dict[str, QueueStatistics]) -> dict[str, int]:
    """Return the number of messages in each state, without the queues in `hidden`, which are
    Celery's internal ones. "behind" counts the messages that wait for their turn in a group."""
    visible_sums = sums_without(counters.sums, hidden.values())
    sums = {column: number or 0 for column, number in visible_sums.items()}
    # Dead letters are ready messages, in queues named NAME.dead or in other dead-letter queues.
    dead = sums.get(DEAD_READY, 0) + sums.get(OTHER_DEAD_READY, 0)
    totals = {state: sums.get(state, 0) for state in ("leased", "delayed", "behind")}
    # `dead` comes from separate sums, from which the hidden queues are not subtracted.
    return totals | {"ready": max(0, sums.get("ready", 0) - dead), "dead": dead}


def _points(interval: Interval) -> list[tuple[bytes, Point]]:
    """Return a point for the totals, and one for each queue that was not idle. Celery's internal
    queues carry no jobs, so they are normally left out of both."""
    celery_internal = _queues_without_plot(interval.later)
    totals = _totals(interval.later, celery_internal)
    points = [
        (ALL, _point(totals["ready"], totals["leased"], interval.rates_without(celery_internal)))
    ]
    for name, queue in interval.later.queues.items():
        rates = interval.rates(name)
        if rates is None or name in celery_internal:
            continue
        point = _point(queue.ready, queue.leased, rates)
        # An idle queue's zeros are needed only to tell it from a queue that the scan left out.
        if any(point) or not interval.later.lists_all:
            points.append((to_bytes(name), point))
    return points


def _point(ready: int | None, leased: int | None, rates: Mapping[str, float | None]) -> Point:
    return Point(
        ready or 0,
        leased or 0,
        into=rates.get("enqueued") or 0,
        out=rates.get("acknowledged") or 0,
        failed=rates.get("returned") or 0,  # nacks, rejects and expired leases
    )


def _queues_without_plot(counters: Counters) -> dict[str, QueueStatistics]:
    return {name: queue for name, queue in counters.queues.items() if _has_no_plot(queue)}


def _has_no_plot(queue: QueueStatistics) -> bool:
    """Return whether a queue is left out of the plots. That applies to Celery's internal queues,
    unless a message has waited in them for long. Its reply queues are always left out: each health
    check creates a new one, and they would fill the plots file."""
    name = to_bytes(queue.name)
    if not is_celery_internal(name):
        return False
    oldest_age_ms = queue.oldest_ready_ms or 0
    return is_celery_replies(name) or oldest_age_ms < BACKLOG_MS
