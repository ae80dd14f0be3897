"""The wall clocks and time zones of simulated nodes, which disagree, and the rules of schedules.

Each calendar has a random generator of its own, so it does not change the other draws of a seed.
"""

import random
from datetime import timedelta, timezone, tzinfo
from typing import Any

ZONE = "Simulated/East"
_HOUR_S, _DAY_S = 3_600, 86_400
_START_S = 20_000 * _DAY_S - 10  # midnight in UTC comes ten seconds into a run
_ZONE_OFFSETS_S = (_HOUR_S, _HOUR_S, _HOUR_S, 0, 2 * _HOUR_S, None)  # None: it is missing
_JUMPS_S = (2, 5, 20, 70, _HOUR_S, _DAY_S)
_STEADY_PERCENT = 30  # of the clocks never jump
_JUMP_EVERY_MS = 12_000

# The rules that workers use. For a cron rule, its minutes and hours, without the product's parser.
INTERVALS = {b"every %ds" % seconds: seconds for seconds in (1, 2, 3, 7)}
CRONS = {
    b"* * * * *": (range(60), range(24)),
    b"0 * * * *": (range(1), range(24)),
    b"0 1 * * *": (range(1), range(1, 2)),
    b"0-2 0-2 * * *": (range(3), range(3)),
}


class SimulatedCalendar:
    """The Calendar port of one machine. It outlives the node's processes."""

    def __init__(self, cluster: Any, address: str) -> None:
        self._cluster = cluster
        self._scheduler = cluster.scheduler
        self._address = address
        self._chosen = chosen = random.Random(f"calendar {cluster.seed} {address}")
        self._zone_offset_s = chosen.choice(_ZONE_OFFSETS_S)
        # From which simulated time on the clock is wrong by how many seconds.
        self._errors = [(0, chosen.uniform(-1, 1) * chosen.choice((0, 0.1, 3, 30)))]
        if cluster.has_jobs and chosen.randrange(100) >= _STEADY_PERCENT:
            self._jump_later()

    def now_s(self) -> float:
        return _reading_s(self._scheduler.now_ms, self._errors[-1][1])

    def zone(self, name: str) -> tzinfo | None:
        offset_s = self.offset_s(name.encode())
        return None if offset_s is None else timezone(timedelta(seconds=offset_s))

    def offset_s(self, zone: bytes) -> int | None:
        """Return the zone's UTC offset according to this machine, or None if it lacks the zone."""
        return {b"UTC": 0, ZONE.encode(): self._zone_offset_s}.get(zone)

    def highest_s(self, since_ms: int) -> float:
        """Return the latest time that the clock has shown since that simulated time."""
        ends_ms = [from_ms for from_ms, _ in self._errors[1:]] + [self._scheduler.now_ms]
        return max(
            _reading_s(end_ms, error_s)
            for (_, error_s), end_ms in zip(self._errors, ends_ms, strict=True)
            if end_ms >= since_ms
        )

    def _jump_later(self) -> None:
        self._scheduler.after(self._chosen.randint(1, 2 * _JUMP_EVERY_MS), self._jump)

    def _jump(self) -> None:
        """Set the clock forward or back, or correct it."""
        chosen, faults = self._chosen, self._cluster.faults
        if not faults.running:
            return
        before_s = self._errors[-1][1]
        error_s = (
            0
            if abs(before_s) > 60 and chosen.random() < 0.7
            else before_s + chosen.choice(_JUMPS_S) * chosen.choice((1, -1))
        )
        self._errors.append((self._scheduler.now_ms, error_s))
        faults.counts["wall clock"] = faults.counts.get("wall clock", 0) + 1
        self._cluster.note(self._address, f"fault: wall clock jumps by {error_s - before_s:+.0f} s")
        self._jump_later()


def _reading_s(now_ms: int, error_s: float) -> float:
    return _START_S + now_ms / 1000 + error_s
