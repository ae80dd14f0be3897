"""The plots as the dashboard draws them: the rates and totals of one period, from rings.py.

A plot has one point per *step* of time. The web process may have recorded only part of a step, and
that fraction, from 0 to 1, is the step's *watched* share. A stored point's rate is its events
divided by the whole step, so it is too low if the step was only partly watched. A *gap* is a
time whose traffic is unknown (coverage.py).
"""

import time

from raftnet.report.jsonforms import Object
from raftnet.web.dashboard.rings import POINTS, STEPS, Point, Rings
from raftnet.wire.celeryqueues import is_celery_internal

_WATCHED_S_MIN = 2.0  # a rate over less time would be mostly chance
_JITTER_S = 0.05  # a step may lack this much time without having a gap
_ROUNDING = 0.00015  # the same as a share of the step, which is stored with four decimals
_IDLE = Point(0, 0, 0, 0)
_RATES = {"in": "into", "out": "out", "failed": "failed"}  # a line's name, and Point's field


class Period:
    """The last POINTS steps of `step` seconds."""

    def __init__(self, rings: Rings, step: int) -> None:
        self._rings = rings
        self._step = step
        self._now = time.time()
        self._watched = rings.watched(step, self._now)  # the watched fraction of each step
        newest = int(self._now) // step * step
        self._starts = range(newest - (POINTS - 1) * step, newest + step, step)  # of the steps
        self._since = rings.coverage.claimed_since(self._starts[0])
        self._until = rings.coverage.claimed_until(self._now)
        self._gaps = list(map(self._has_gap, self._starts, self._watched))
        self._lossless_since = rings.lossless_since()

    @classmethod
    def of_span(cls, rings: Rings, span_s: int) -> Period:
        """Return the shortest period that covers `span_s` seconds, or else the longest one."""
        for step in STEPS:
            if step * POINTS >= span_s:
                return cls(rings, step)
        return cls(rings, STEPS[-1])

    def axis(self) -> Object:
        """Return the time of the first point, and the seconds between points."""
        return {"start": self._starts[0], "step": self._step}

    def points(self, name: bytes) -> list[Point | None]:
        """Return a queue's point for each step, or None for a step without data. An idle queue
        stores no points, so it gets zeros for the steps that the web process has watched."""
        stored = self._rings.line(name, self._step, self._now)
        if is_celery_internal(name):  # its traffic is normally not recorded
            return stored
        points = []
        for point, watched, start in zip(stored, self._watched, self._starts, strict=True):
            if point is None and watched and start >= self._lossless_since:
                point = _IDLE
            points.append(point)
        return points

    def _has_gap(self, start: int, watched: float) -> bool:
        """Return whether part of the step that begins at `start` was not measured."""
        claimed_s = min(start + self._step, self._until) - max(start, self._since)
        missing_s = claimed_s - watched * self._step
        return missing_s > max(_JITTER_S, _ROUNDING * self._step)

    def rates(self, points: list[Point | None], field: str) -> list[float | None]:
        """Return the events per second in each step. `field` names a rate of Point, such as "out".
        A step with a gap has None, however short the gap is, because it may hide a burst.

        The newest step is always only partly watched. So that its rate is steady, the unwatched
        part of a step is filled in from the previous step."""
        rates: list[float | None] = []
        previous_rate = previous_watched = 0.0
        for point, watched, has_gap in zip(points, self._watched, self._gaps, strict=True):
            if point is None or has_gap:
                rates.append(None)
                previous_rate = previous_watched = 0.0
                continue
            stored_rate = getattr(point, field)
            unwatched = max(0.0, 1 - watched)
            # The fraction of the step that has data, once the previous step has filled in.
            covered = watched + unwatched * previous_watched
            if watched and covered * self._step >= _WATCHED_S_MIN:
                filled_rate = stored_rate + unwatched * previous_rate
                rates.append(max(0.0, round(filled_rate / covered, 3)))
            else:
                rates.append(None)
            previous_rate = stored_rate
            previous_watched = watched
        return rates

    def _current_index(self) -> int | None:
        """Return the index of the step that shows the present traffic, or None if none does."""
        if not self._rings.coverage.is_current(self._now):
            return None
        return max((index for index, share in enumerate(self._watched) if share), default=None)

    def plot(self, name: bytes) -> Object:
        """Return the lines of a queue's plot, each with a number or None for every step. `current`
        is the index of the step that shows the present, or None."""
        points = self.points(name)
        lines = {
            "ready": [point and point.ready for point in points],
            "leased": [point and point.leased for point in points],
        }
        lines |= {line: self.rates(points, field) for line, field in _RATES.items()}
        present = {"time": self._now, "current": self._current_index()}
        return self.axis() | lines | present | {"totals": self._totals(points)}

    def _totals(self, points: list[Point | None]) -> Object:
        """Return the number of events of each kind. They are counted from the time `since`, which
        is None for the whole period. If not `is_complete`, some are missing."""
        stored = [point for point in points if point is not None]
        totals: Object = {}
        for line, field in _RATES.items():
            rate_sum = sum(getattr(point, field) for point in stored)
            totals[line] = max(0, round(self._step * rate_sum))  # seconds times events per second
        start = self._starts[0]
        totals["since"] = self._since if self._since > start else None
        totals["is_complete"] = self._rings.coverage.is_complete(start, self._now)
        return totals
