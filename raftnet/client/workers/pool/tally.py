"""Tally: a pool's counts of the attempts of one task."""

from bisect import bisect_left
from collections import Counter, deque
from itertools import repeat
from typing import Any

from raftnet.client.values.endings import CANCELLED
from raftnet.client.values.poolfigures import EDGES_S, WINDOW_S, Period, kind_of
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.core.jobs import Job
from raftnet.wire.queueresults import Outcome

_PERIOD_S, _PERIODS = 5, 14
_HALF_HOUR_S = 1800
_KINDS_MAX, _KINDS_PUBLISHED = 100, 3       # of reasons
_SHUTDOWNS = Cause.SHUTDOWN, Cause.INTERRUPTED


def outcome_of(job: Job) -> str:
    """Return one of OUTCOMES for a job that has left the pool."""
    assert job.ending is not None
    verb = job.ending.verb
    if job.ending == CANCELLED or job.is_cancelled and not job.is_acknowledged:
        return "cancelled"
    if job.outcome == Outcome.DEAD_LETTERED:
        return "failed"
    if job.outcome != Outcome.DONE or verb == "nack" and job.cause in _SHUTDOWNS:
        return "interrupted"
    if verb == "release" and not job.trace:     # with one, the worker could not start the job
        return "waiting" if job.is_waiting else "interrupted"
    if verb == "ack":
        return "failed" if job.trace or job.result and job.result.failed else "done"
    return "retry" if verb == "nack" and job.is_requested else "failed"


def _reason_of(job: Job) -> str:
    if job.result and job.result.failed:
        return job.result.data.decode(errors="replace")
    return (job.ending and job.ending.reason or job.trace.rstrip().rpartition("\n")[2]
            or "no reason given")[:255]


class Tally:
    """Times are those of the pool's monotonic clock."""

    def __init__(self, now: float) -> None:
        self._outcomes, self._total_s, self._durations = Counter[str](), 0.0, Counter[int]()
        # Two earlier copies of `_durations`; the recent ones are those since the older copy.
        self._oldest, self._marked, self._marked_at = Counter[int](), Counter[int](), now
        self._periods: deque[list[Any]] = deque(maxlen=_PERIODS)    # start, attempts, failed
        self._reasons: dict[bytes, tuple[float, float, str]] = {}   # last time, weight, example
        self._blocks_ticks = False

    def add(self, outcome: str, durations: list[float], now: float) -> None:
        if now > self._marked_at + _HALF_HOUR_S:
            self._oldest, self._marked, self._marked_at = self._marked, +self._durations, now
        self._outcomes[outcome] += len(durations)
        self._total_s += sum(durations)
        self._durations.update(map(bisect_left, repeat(EDGES_S[:-1]), durations))
        if not self._periods or now >= self._periods[-1][0] + _PERIOD_S:
            self._periods.append([now, 0, 0])
        self._periods[-1][1] += len(durations)
        self._periods[-1][2] += len(durations) * (outcome == "failed")

    def note_failure(self, job: Job, now: float) -> None:
        kind = kind_of(reason := _reason_of(job))
        self._reasons[kind] = now, 1 + _weight(self._reasons.pop(kind, (now, 0, "")), now), reason
        if len(self._reasons) > _KINDS_MAX:
            del self._reasons[next(iter(self._reasons))]
        self._blocks_ticks = (job.outcome == Outcome.DONE and bool(job.message.group)
                              and b', "tick": "' in job.message.data[-40:])

    def periods(self, now: float) -> list[Period]:
        return [Period(round(now - start, 1), *counts) for start, *counts in self._periods]

    def document(self, now: float) -> dict[str, Any]:
        """Return the JSON form of a TaskFigures."""
        last = max(self._reasons.values(), default=(now,))[0]
        reasons = sorted(((round(now - last, 1), round(_weight(each, last)), each[2])
                          for each in self._reasons.values()), reverse=True)
        return {"outcomes": self._outcomes, "total_s": round(self._total_s, 6),
                "durations": list(self._durations.items()),
                "recent": list((self._durations - self._oldest).items()),
                "periods": self.periods(now), "reasons": reasons[:_KINDS_PUBLISHED],
                "blocks_ticks": self._blocks_ticks}


def _weight(reason: tuple[float, float, str], now: float) -> float:
    """Return a reason's count, which fades, so that an earlier incident cannot hide a new one."""
    return reason[1] * 0.1 ** ((now - reason[0]) / WINDOW_S)
