"""Coverage: the time that the plots have measured, so that they never pass off a gap as no traffic.

It is kept in memory only. The time between an earlier web process and this one is always a gap, so
a total that includes points of an earlier process is incomplete in any case.
"""

_CURRENT_S = 30.0  # two scans are closer than this, even if the leader has very many queues


class Coverage:
    """All times are in seconds since 1970. `earlier_until` is the end of the points that earlier
    web processes have stored, or 0."""

    def __init__(self, earlier_until: float = 0.0) -> None:
        self._earlier_until = earlier_until
        self._since: float | None = None  # the first scan of this process
        self._until = 0.0  # its latest scan
        self._gap_until = 0.0  # the end of the latest gap between two of its scans
        self._is_interrupted = False  # the latest poll had no usable scan
        # The latest time at which a scan left out queues, because there were too many.
        self.crowded_until = 0.0

    def begin(self, time: float) -> None:
        """Note a scan that cannot be compared with an earlier one."""
        if self._since is None:
            self._since = time
        else:
            self._gap_until = time
        self.extend(time)

    def extend(self, time: float) -> None:
        """Note that the traffic since the previous scan has been recorded."""
        self._until = time
        self._is_interrupted = False

    def interrupt(self) -> None:
        """Note a poll without a usable scan. The next scan may still measure the traffic."""
        self._is_interrupted = True

    def is_current(self, now: float) -> bool:
        """Return whether the latest point shows the present traffic."""
        return not self._is_interrupted and now - self._until <= _CURRENT_S

    def is_complete(self, start: float, now: float) -> bool:
        """Return whether the period from `start` has no gap after its first measurement."""
        return self.is_current(now) and max(self._earlier_until, self._gap_until) <= start

    def claimed_since(self, start: float) -> float:
        """Return the time from which a period that begins at `start` claims to be measured. That is
        the first scan, if the period has no earlier points."""
        if self._since is None or self._earlier_until > start:
            return start
        return max(start, self._since)

    def claimed_until(self, now: float) -> float:
        """Return the time up to which the plots claim to be measured. The time since the latest
        scan is no gap while the scans continue."""
        return self._until if self.is_current(now) else now
