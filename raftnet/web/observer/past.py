"""Past: a value of a moment ago, to tell work in progress from work that is stuck."""

APART_S = 1.0  # work that makes progress within this time is not stuck


class Past[Value]:
    """Remembers two values that are at least APART_S apart, so that one of them is old enough
    however often the cluster is polled. A value expires after `far_s` seconds."""

    def __init__(self, far_s: float) -> None:
        self._far_s = far_s
        self._kept: list[tuple[float, Value]] = []  # (time, value), the oldest first

    def before(self, at: float) -> tuple[float, Value] | None:
        """Return (time, value) for the newest value that is between APART_S and `far_s` old at the
        time `at`, or None if there is none."""
        for noted_at, value in reversed(self._kept):
            if APART_S <= at - noted_at <= self._far_s:
                return noted_at, value
        return None

    def note(self, at: float, value: Value) -> None:
        """Remember a value with its time `at`, and forget all but one earlier value. Does nothing
        if the newest value is less than APART_S old."""
        if not self._kept:
            self._kept = [(at, value)]
            return
        newest_at, _ = self._kept[-1]
        if at - newest_at >= APART_S:
            self._kept = [self._kept[-1], (at, value)]
