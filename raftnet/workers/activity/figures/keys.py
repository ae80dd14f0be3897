"""FigureKeys: encodes the figures of one queue as totals and updates (figureupdates.py).

*Figures* are the statistics that a worker pool publishes, with a Tally of attempts for each task.
The *totals* key has all of them. If that is large, it is written only every TOTALS_S, and a small
*update* key has the changes since then. The field `next_s` tells readers the longest time until the
next write. If that write is overdue, they show the pool as *silent*.
"""

import json
import math
import os
from typing import Any, NamedTuple

from raftnet.client.values.checks import to_bytes
from raftnet.wire.surveys import POOL_FOLDER
from raftnet.workers.activity.figures.figureupdates import encode_update, header_of
from raftnet.workers.activity.figures.tally import Tally

TOTALS_S = 60  # large totals are replaced by the first write after this time
SMALL_BYTES = 1024  # totals up to this size are written each time, and need no update


class KeyIds(NamedTuple):
    """The last parts of a pool's keys. `totals` is also the pool's id."""

    update: bytes
    totals: bytes

    @classmethod
    def random(cls) -> KeyIds:
        """Return two random ids. The update key gets the lower one.

        A listing in several pages then reads the update before the totals. In the other order, it
        could get old totals and a newer update that does not fit them, and the counters would seem
        to fall.
        """
        ids = [os.urandom(4).hex().encode() for _ in cls._fields]
        lower, higher = sorted(ids)
        return cls(update=lower, totals=higher)


class FigureKeys:
    """The two keys in which one pool publishes the figures of one queue. `ids` are the last parts
    of their names, and differ for each pool."""

    def __init__(self, queue: str, ids: KeyIds) -> None:
        self.totals_bytes = 0  # the size of the last totals
        folder = to_bytes(queue) + POOL_FOLDER
        self._totals_key = folder + ids.totals
        self._update_key = folder + ids.update
        self._totals_due_at = -math.inf
        self._header = b""  # begins each update, and has a checksum of the totals that it extends
        self._tallies_since_totals: dict[str, Tally] = {}  # by task

    def add(self, task: str, outcome: str, durations_s: list[float], now: float) -> None:
        """Count finished attempts for the next update. `durations_s` has one item per attempt."""
        # If the totals are due, no update needs these. The caller counts them for the totals.
        if now >= self._totals_due_at:
            return
        if task not in self._tallies_since_totals:
            self._tallies_since_totals[task] = Tally(now)
        self._tallies_since_totals[task].add(outcome, durations_s, now)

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

        self._tallies_since_totals.clear()
        tasks = {task: tally.document(now) for task, tally in tallies.items()}
        totals = _encode(pool_fields, tasks)
        self.totals_bytes = len(totals)
        if self.totals_bytes <= SMALL_BYTES or is_last:
            return {self._totals_key: totals}

        # The totals are large, so only updates are written for a while.
        self._totals_due_at = now + TOTALS_S
        self._header = header_of(self._totals_key, totals)  # ties the updates to these totals
        return {self._totals_key: totals, self._update_key: self._update(pool_fields, tallies, now)}

    def _update(self, pool_fields: dict[str, Any], tallies: dict[str, Tally], now: float) -> bytes:
        """Return the value of the update key.

        For each task, it has the counts since the last totals, which a reader adds to those totals.
        Fields that cannot be added up, such as the failure reasons, come from the task's full tally
        in `tallies`.
        """
        totals_at = self._totals_due_at - TOTALS_S
        tasks = {
            task: tally.document(now) | tallies[task].replaced_fields(totals_at, now)
            for task, tally in self._tallies_since_totals.items()
        }
        return encode_update(self._header, _encode(pool_fields, tasks))


def _encode(pool_fields: dict[str, Any], tasks: dict[str, Any]) -> bytes:
    text = json.dumps(pool_fields | {"tasks": tasks}, ensure_ascii=False, separators=(",", ":"))
    return text.encode(errors="replace")
