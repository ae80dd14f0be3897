"""Tally: a worker pool's counts of the attempts of one task (stored-formats.md, Figures).

An *outcome* is how an attempt ended, such as "done" or "failed": one of OUTCOMES in
poolfigures.py, or RETRY_AFTER_ERROR. A *period* holds the attempts of a few seconds. A
*kind* of reason stands for all variants of one failure's text, such as "no user 17" and "no user
42". Its *weight* is its number of failures, in which older ones count less.

A pool publishes its full counts, the *totals*. Between two writes of large totals, it publishes
*updates*, whose counts a reader adds to them.
"""

from bisect import bisect_left
from collections import Counter, deque
from dataclasses import dataclass
from itertools import repeat
from typing import Any, NamedTuple

from raftnet.workers.activity.figures.poolfigures import EDGES_S, WINDOW_S, Period, kind_of

RETRY_AFTER_ERROR = "retry after error"  # an outcome that is published as "retry"
FAILURES = ("failed", RETRY_AFTER_ERROR)  # the outcomes that a period counts as failed
REASON_CHARACTERS_MAX = 255

_PERIOD_S = 5  # the shortest length of a period
_PERIODS_MAX = 14  # the newest periods that are kept
_HALF_HOUR_S = 1800
_KINDS_MAX = 100  # the kinds of reason that are remembered
_KINDS_PUBLISHED = 3  # the kinds of reason in the published figures
_FAILED_IDS_MAX = 5  # the ids of the newest failures that are published


class Failure(NamedTuple):
    """A failed attempt. `blocks_ticks` means that a schedule has enqueued the job, and that it will
    be retried. The schedule's later messages are in the same group, so they must wait for it.
    `state` is the job's state after the attempt, as `inspect` names it, or "" if unknown."""

    message_id: int
    reason: str
    blocks_ticks: bool = False
    state: str = ""


@dataclass(slots=True)
class _PeriodCounts:
    """The attempts that were counted between `start` and the start of the next period."""

    start: float
    attempts: int = 0
    failed: int = 0


class _Reason(NamedTuple):
    """The failures of one kind of reason."""

    last_time: float
    weight: float  # the number of failures, faded until `last_time`
    example: str
    state: str  # of the example's job

    def weight_at(self, time: float) -> float:
        """Return the number of failures, faded until `time`. It falls to a tenth in WINDOW_S, so
        that an earlier incident cannot hide a new one."""
        return self.weight * 0.1 ** ((time - self.last_time) / WINDOW_S)


class Tally:
    """The figures of one task in one queue. Times are those of the pool's monotonic clock."""

    def __init__(self, now: float) -> None:
        self._outcomes: Counter[str] = Counter()
        self._total_s = 0.0  # the sum of all durations
        self._durations: Counter[int] = Counter()  # all attempts, by their bucket in EDGES_S
        # Two copies of `_durations`, taken at least half an hour apart. Subtracting the older one
        # from `_durations` leaves the recent attempts.
        self._older_copy: Counter[int] = Counter()
        self._newer_copy: Counter[int] = Counter()
        self._aged_at = now
        self._periods: deque[_PeriodCounts] = deque(maxlen=_PERIODS_MAX)
        self._reasons: dict[bytes, _Reason] = {}  # by kind; the latest is last
        self._failed_ids: deque[int] = deque(maxlen=_FAILED_IDS_MAX)  # of the latest failures
        self._holds_up_schedule = False  # whether the last failed job delays a schedule's runs

    def add(self, outcome: str, durations_s: list[float], now: float) -> None:
        """Count one attempt with this outcome for each of the durations: in the totals, in the
        histogram of durations, and in the current period."""
        self._age_recent_durations(now)
        if outcome == RETRY_AFTER_ERROR:  # published as a retry, but a failure in the period below
            self._outcomes["retry"] += len(durations_s)
        else:
            self._outcomes[outcome] += len(durations_s)
        self._total_s += sum(durations_s)
        inner_edges_s = EDGES_S[:-1]  # the last bucket has no end
        # This is `bisect_left(inner_edges_s, duration_s)` for each duration, without a Python loop.
        buckets = map(bisect_left, repeat(inner_edges_s), durations_s)
        self._durations.update(buckets)

        if not self._periods or now >= self._periods[-1].start + _PERIOD_S:
            self._periods.append(_PeriodCounts(now))
        period = self._periods[-1]
        period.attempts += len(durations_s)
        if outcome in FAILURES:
            period.failed += len(durations_s)

    def _age_recent_durations(self, now: float) -> None:
        """Copy the histogram of durations every half hour, and keep the last two copies.
        Subtracting the older copy from the histogram then leaves only the recent attempts."""
        if now > self._aged_at + _HALF_HOUR_S:
            self._older_copy = self._newer_copy
            self._newer_copy = self._durations.copy()
            self._aged_at = now

    def note_failure(self, failure: Failure, now: float) -> None:
        """Remember why a job has failed. The attempt itself is counted by `add`."""
        kind = kind_of(failure.reason)
        weight = 1.0
        earlier = self._reasons.pop(kind, None)
        if earlier is not None:
            weight += earlier.weight_at(now)
        self._reasons[kind] = _Reason(now, weight, failure.reason, failure.state)
        if len(self._reasons) > _KINDS_MAX:
            oldest_kind = next(iter(self._reasons))
            del self._reasons[oldest_kind]

        self._failed_ids.append(failure.message_id)
        self._holds_up_schedule = failure.blocks_ticks

    def periods(self, now: float) -> list[Period]:
        """Return the last _PERIODS_MAX periods in which attempts have ended, the oldest first. Each
        has its age in seconds in place of its start time."""
        return [
            Period(
                age_s=round(now - counts.start, 1), attempts=counts.attempts, failed=counts.failed
            )
            for counts in self._periods
        ]

    def document(self, now: float) -> dict[str, Any]:
        """Return the counts as a dict for JSON, which readers decode as a TaskFigures."""
        return {
            "outcomes": self._outcomes,
            "total_s": round(self._total_s, 6),
            "durations": list(self._durations.items()),  # a histogram, as (bucket, count)
            "recent": self._recent_durations(),  # the same, for the recent attempts only
            "periods": self.periods(now),
            "reasons": self._commonest_reasons(now),
            "blocks_ticks": self._holds_up_schedule,
        } | self._optional_fields(now)

    def replaced_fields(self, since: float, now: float) -> dict[str, Any]:
        """Return the fields of an update that replace those of the totals, because they cannot be
        added up.

        `since` is when the totals were written. The field "recent" is the histogram of recent
        durations. Usually this field is left empty, and readers add the update's durations to the
        histogram in the totals. That fails once old attempts have dropped out of the histogram, so
        it is then sent in full.
        """
        recent = []
        have_old_attempts_dropped_out = self._aged_at > since
        if have_old_attempts_dropped_out:
            recent = self._recent_durations()
        return {
            "recent": recent,
            "reasons": self._commonest_reasons(now),
            "blocks_ticks": self._holds_up_schedule,
        } | self._optional_fields(now)

    def _optional_fields(self, now: float) -> dict[str, Any]:
        """Return the ids of the jobs that have failed last, and the state for each reason."""
        if not self._failed_ids:
            return {}
        states = {reason.example: reason.state for reason in self._reasons.values()}
        return {
            "failed_ids": sorted(set(self._failed_ids)),
            "states": [states[example] for _, _, example in self._commonest_reasons(now)],
        }

    def _recent_durations(self) -> list[tuple[int, int]]:
        """Return (bucket, count) for the attempts since the older copy of the histogram."""
        return list((self._durations - self._older_copy).items())

    def _commonest_reasons(self, now: float) -> list[tuple[float, int, str]]:
        """Return (age in seconds, count, example text) for the commonest kinds of reason.

        Each count is the kind's weight at the time of the task's last failure. The age is the time
        since that failure, and so is the same in all rows.
        """
        if not self._reasons:
            return []
        last_failure = max(reason.last_time for reason in self._reasons.values())
        age_s = round(now - last_failure, 1)
        rows = [
            (age_s, round(reason.weight_at(last_failure)), reason.example)
            for reason in self._reasons.values()
        ]
        return sorted(rows, reverse=True)[:_KINDS_PUBLISHED]
