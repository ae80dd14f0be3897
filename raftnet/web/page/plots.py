"""The plots as the dashboard draws them: the rates and totals of one period, from rings.py.

A plot has one point per *step* of time. The web process may have recorded only part of a step, and
that fraction, from 0 to 1, is the step's *watched* share. A stored point's rate is its events
divided by the whole step, so it is too low if the step was only partly watched.
"""

import time

from raftnet.report.jsonforms import Object
from raftnet.web.page.rings import POINTS, STEPS, Point, Rings

_WATCHED_S_MIN = 2.0  # a rate over less time would be mostly chance
_IDLE = Point(0, 0, 0, 0)
_RATES = {"in": "into", "out": "out", "failed": "failed"}  # a line's name, and Point's field


class Period:
    """The last POINTS steps of `step` seconds."""

    def __init__(self, rings: Rings, step: int) -> None:
        self._rings = rings
        self._step = step
        self._now = time.time()
        self._watched = rings.watched(step, self._now)  # the watched fraction of each step

    @classmethod
    def of_span(cls, rings: Rings, span_s: int) -> Period:
        """Return the shortest period that covers `span_s` seconds, or else the longest one."""
        for step in STEPS:
            if step * POINTS >= span_s:
                return cls(rings, step)
        return cls(rings, STEPS[-1])

    def axis(self) -> Object:
        """Return the time of the first point, and the seconds between points."""
        first = int(self._now) // self._step - POINTS + 1  # in steps since 1970
        return {"start": first * self._step, "step": self._step}

    def points(self, name: bytes) -> list[Point | None]:
        """Return a queue's point for each step, or None for a step without data. An idle queue
        stores no points, so it gets zeros for the steps that the web process has watched."""
        stored = self._rings.line(name, self._step, self._now)
        points = []
        for point, watched in zip(stored, self._watched, strict=True):
            if point is None and watched:
                point = _IDLE
            points.append(point)
        return points

    def rates(self, points: list[Point | None], field: str) -> list[float | None]:
        """Return the events per second in each step, or None if too little of it was watched.
        `field` names a rate of Point, such as "out".

        The newest step is always only partly watched. So that its rate is steady, the unwatched
        part of a step is filled in from the previous step."""
        rates: list[float | None] = []
        previous_rate = previous_watched = 0.0
        for point, watched in zip(points, self._watched, strict=True):
            stored_rate = getattr(point or _IDLE, field)
            unwatched = max(0.0, 1 - watched)
            # The fraction of the step that has data, once the previous step has filled in.
            covered = watched + unwatched * previous_watched
            if watched and covered * self._step >= _WATCHED_S_MIN:
                filled_rate = stored_rate + unwatched * previous_rate
                rates.append(round(filled_rate / covered, 3))
            else:
                rates.append(None)
            previous_rate = stored_rate
            previous_watched = watched
        return rates

    def plot(self, name: bytes) -> Object:
        """Return the lines of a queue's plot, each with a number or None for every step. `totals`
        has the number of events of each kind in the whole period."""
        points = self.points(name)
        stored = [point for point in points if point is not None]
        lines = {
            "ready": [point and point.ready for point in points],
            "leased": [point and point.leased for point in points],
        }
        lines |= {line: self.rates(points, field) for line, field in _RATES.items()}
        totals = {}
        for line, field in _RATES.items():
            rate_sum = sum(getattr(point, field) for point in stored)
            totals[line] = round(self._step * rate_sum)  # seconds times events per second
        return self.axis() | lines | {"totals": totals}
