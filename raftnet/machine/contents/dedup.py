"""Dedup: the ids by which a queue knows again what a producer enqueued before.

Rules: an id is remembered from its enqueue for the queue's window of that moment. Past that it is
unknown for everybody at once, whether or not that was carried out. In order of (time, message id).

Shortening the window changes no id, as there may be millions. Instead it ends a *period*: the ids
so far get a common time at which they expire at the latest, and new ids are kept apart from them.
"""

from typing import NamedTuple

from raftnet.machine.containers.deadlines import NEVER_MS, Deadlines
from raftnet.machine.containers.shardeddict import ShardedDict

PERIODS_MAX = 8         # with the current one, whose ids keep their times if there are so many


class Period(NamedTuple):
    """The ids of the messages up to a change of the window."""

    end_id: int             # above their message ids
    expires_ms: int
    deadlines: Deadlines    # by the times that they had before


class Dedup:
    """Deduplication ids of a queue."""

    __slots__ = ("by_id", "periods")

    def __init__(self):
        # id -> (message id, expiry in replicated ms)
        self.by_id: ShardedDict[bytes, tuple[int, int]] = ShardedDict()
        self.periods = (Period(NEVER_MS, NEVER_MS, Deadlines()),)       # the current one is last

    def __len__(self) -> int:
        return len(self.by_id)

    def find(self, dedup_id: bytes, now_ms: int) -> int | None:
        """The id of the message that was enqueued with it, within the window."""
        known = self.by_id.get(dedup_id)
        return None if known is None or self.expiry_of(dedup_id) <= now_ms else known[0]

    def add(self, dedup_id: bytes, message_id: int, expires_ms: int) -> None:
        """Remember an id that is not there."""
        self.by_id[dedup_id] = (message_id, expires_ms)
        self._period_of(message_id).deadlines.add((expires_ms, message_id, dedup_id))

    def remove(self, dedup_id: bytes) -> tuple[int, int]:
        """Forget it: (message id, expiry)."""
        message_id, expires_ms = known = self.by_id.pop(dedup_id)
        self._period_of(message_id).deadlines.discard((expires_ms, message_id, dedup_id))
        return known

    def first(self) -> tuple[int, int] | None:
        """(expiry, message id) of the one that is forgotten first."""
        first = self._earliest()
        return None if first is None else first[:2]

    def remove_first(self) -> None:
        """Forget that one."""
        self.remove(self._earliest()[2])

    def shortened(self) -> list[Period]:
        """Return the earlier periods that still have ids."""
        return [period for period in self.periods[:-1] if period.deadlines]

    def shorten(self, next_id: int, expires_ms: int) -> None:
        """Let all ids expire by this time. To undo that, restore `periods`."""
        ended, current = self.shortened(), self.periods[-1]
        if current.deadlines and len(ended) + 1 < PERIODS_MAX:
            ended.append(current._replace(end_id=next_id))
            current = current._replace(deadlines=Deadlines())
        self.periods = (*[period._replace(expires_ms=min(period.expires_ms, expires_ms))
                          for period in ended], current)

    def restore_period(self, end_id: int, expires_ms: int) -> bool:
        """Split a period of a snapshot off the current one, and return whether it has any ids."""
        current = self.periods[-1]
        period, rest = Period(end_id, expires_ms, Deadlines()), Deadlines()
        for deadline in current.deadlines:
            (period.deadlines if deadline[1] < end_id else rest).add(deadline)
        self.periods = (*self.periods[:-1], period, current._replace(deadlines=rest))
        return bool(period.deadlines)

    def expiry_of(self, dedup_id: bytes) -> int:
        """Return the time at which a stored id expires."""
        message_id, expires_ms = self.by_id[dedup_id]
        return min(expires_ms, self._period_of(message_id).expires_ms)

    def _period_of(self, message_id: int) -> Period:
        for period in self.periods:
            if message_id < period.end_id:
                break
        return period

    def _earliest(self) -> tuple[int, int, bytes] | None:
        if len(self.periods) == 1:
            return self.periods[0].deadlines.earliest()
        return min([(min(first[0], period.expires_ms), *first[1:]) for period in self.periods
                    if (first := period.deadlines.earliest()) is not None], default=None)
