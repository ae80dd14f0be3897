"""The plots as the dashboard draws them: the rates and totals of one period, from the rings."""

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
        self._watched = rings.watched(step, self._now)

    @classmethod
    def of_span(cls, rings: Rings, span_s: int) -> "Period":
        """Return the shortest period that covers `span_s` seconds, or else the longest one."""
        return cls(rings, next((step for step in STEPS if step * POINTS >= span_s), STEPS[-1]))

    def axis(self) -> Object:
        """Return the time of the first point, and the seconds between points."""
        first = int(self._now) // self._step - POINTS + 1
        return {"start": first * self._step, "step": self._step}

    def points(self, name: bytes) -> list[Point | None]:
        """Return a queue's stored points. An idle queue stores none, so its points are 0 for the
        steps that the web process has watched."""
        line = self._rings.line(name, self._step, self._now)
        return [
            point or (_IDLE if watched else None)
            for point, watched in zip(line, self._watched, strict=True)
        ]

    def rates(self, points: list[Point | None], field: str) -> list[float | None]:
        """Return the events per second in each step. If a step was only partly watched, as the
        newest always is, the previous step makes up the rest of its time."""
        rates: list[float | None] = []
        previous_events = previous_watched = 0.0
        for point, watched in zip(points, self._watched, strict=True):
            events = getattr(point or _IDLE, field)
            rest = max(0.0, 1 - watched)
            known = watched + rest * previous_watched
            if watched and known * self._step >= _WATCHED_S_MIN:
                rates.append(round((events + rest * previous_events) / known, 3))
            else:
                rates.append(None)
            previous_events, previous_watched = events, watched
        return rates

    def plot(self, name: bytes) -> Object:
        """Return all lines of a queue, and the number of events of each kind in the period."""
        points = self.points(name)
        known = [point for point in points if point is not None]
        lines = {
            "ready": [point and point.ready for point in points],
            "leased": [point and point.leased for point in points],
        }
        lines |= {line: self.rates(points, field) for line, field in _RATES.items()}
        totals = {
            line: round(self._step * sum(getattr(point, field) for point in known))
            for line, field in _RATES.items()
        }
        return self.axis() | lines | {"totals": totals}
