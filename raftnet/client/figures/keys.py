"""FigureKeys: encodes the figures of one queue as totals and updates (values/figureupdates.py).

*Figures* are the statistics that a pool publishes. The *totals* key has all of them. If that is
large, it is written only every TOTALS_S, and a small *update* key has the changes since then.
"""

import json
import math
import os
from typing import Any, NamedTuple

from raftnet.client.figures.tally import Tally
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.figureupdates import encode_update, header_of
from raftnet.wire.surveys import POOL_FOLDER

TOTALS_S = 60  # large totals are replaced by the first write after this time
SMALL_BYTES = 1024  # totals up to this size are written each time, and need no update


class KeyIds(NamedTuple):
    """The last parts of a pool's keys. `totals` is also the pool's id."""

    update: bytes
    totals: bytes

    @classmethod
    def random(cls) -> "KeyIds":
        """Return new ids. The update sorts first, so that a listing in several pages never finds
        totals that are older than their update. Counters would then fall."""
        ids = [os.urandom(4).hex().encode() for _ in cls._fields]
        return cls(*sorted(ids))


class FigureKeys:
    """The two keys of one queue."""

    def __init__(self, queue: str, ids: KeyIds) -> None:
        self.totals_bytes = 0  # the size of the last totals
        folder = to_bytes(queue) + POOL_FOLDER
        self._totals_key = folder + ids.totals
        self._update_key = folder + ids.update
        self._totals_due_at = -math.inf
        self._header = b""  # of the updates of the last totals
        self._since_totals: dict[str, Tally] = {}  # by task

    def add(self, task: str, outcome: str, durations_s: list[float], now: float) -> None:
        """Count attempts for the next updates."""
        if now >= self._totals_due_at:  # the next totals have them
            return
        if task not in self._since_totals:
            self._since_totals[task] = Tally(now)
        self._since_totals[task].add(outcome, durations_s, now)

    def note_failed_write(self) -> None:
        """Write the totals next time, because the cluster may not have the last ones."""
        self._totals_due_at = -math.inf

    def values(
        self, pool_fields: dict[str, Any], tallies: dict[str, Tally], now: float
    ) -> dict[bytes, bytes]:
        """Return the values to write now in one transaction, by key: the totals, an update, or
        both.

        `pool_fields` describes the pool and its running jobs. `tallies` has the total counts by
        task.
        """
        is_last = pool_fields["next_s"] is None  # the pool is exiting
        if now < self._totals_due_at and not is_last:
            return {self._update_key: self._update(pool_fields, tallies, now)}

        self._since_totals.clear()
        tasks = {task: tally.document(now) for task, tally in tallies.items()}
        totals = _encode(pool_fields, tasks)
        self.totals_bytes = len(totals)
        if self.totals_bytes <= SMALL_BYTES or is_last:
            return {self._totals_key: totals}

        # A reader that ignores updates must not take the pool for silent until the next totals.
        totals = _encode(pool_fields | {"next_s": 2 * TOTALS_S}, tasks)
        self._totals_due_at = now + TOTALS_S
        self._header = header_of(self._totals_key, totals)
        return {self._totals_key: totals, self._update_key: self._update(pool_fields, tallies, now)}

    def _update(self, pool_fields: dict[str, Any], tallies: dict[str, Tally], now: float) -> bytes:
        """Return the value of the update key, with the attempts since the last totals."""
        totals_at = self._totals_due_at - TOTALS_S
        tasks = {
            task: tally.document(now) | tallies[task].replaced_fields(totals_at, now)
            for task, tally in self._since_totals.items()
        }
        return encode_update(self._header, _encode(pool_fields, tasks))


def _encode(pool_fields: dict[str, Any], tasks: dict[str, Any]) -> bytes:
    text = json.dumps(pool_fields | {"tasks": tasks}, ensure_ascii=False, separators=(",", ":"))
    return text.encode(errors="replace")
