"""When a running node raises the floor in `meta`, which takes two syncs (metafile.py).

The *floor* is a log entry that is known to be synced, so a log that ends before it is damaged. On a
healthy disk the node raises it once a second. On a slow disk it waits longer, so that the log keeps
at least nine tenths of the disk's time. This widens the window in which damage at the end of the
log looks like an interrupted write (files.md, Torn tail or damage).
"""

_QUICK_FLOOR_S = 0.1  # if raising the floor takes no longer, it is due again in the next second
_PAUSE_FACTOR = 20  # a slower raise is followed by a pause that is this many times as long
_PAUSE_S_MAX = 60.0  # a single long stall must not suspend the floor for hours
_SLOW_JOB_S = 0.5  # after a write to the log that takes this long, the floor waits for a pause


class FloorPace:
    """Decides when the floor is due, without I/O. All times are seconds of the monotonic clock."""

    def __init__(self) -> None:
        self._due_s = 0.0

    def is_due(self, now_s: float) -> bool:
        """Return whether the floor may be raised now."""
        return now_s >= self._due_s

    def note_floor(self, began_s: float, ended_s: float) -> None:
        """Record that the floor was raised, and set the next due time by how long that took."""
        took_s = ended_s - began_s
        if took_s <= _QUICK_FLOOR_S:
            self._due_s = int(began_s) + 1  # at the start of the next second
        else:
            self._due_s = ended_s + min(_PAUSE_FACTOR * took_s, _PAUSE_S_MAX)

    def note_job(self, took_s: float, ended_s: float) -> None:
        """Record how long a write to the log took. A slow write postpones the floor by 1 to 2 s."""
        if took_s >= _SLOW_JOB_S:
            self._due_s = max(self._due_s, int(ended_s) + 2)
