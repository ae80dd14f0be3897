"""When a DistributedDict reads from the cluster anew: `can_update()` is asked at each read. Where
that is False, the copy of the last time answers. Any class with that method will do.
"""

import math
import time
from collections.abc import Callable
from datetime import timedelta


class RefreshPolicyAlways:
    """Every read is current."""

    def can_update(self) -> bool:
        """Always."""
        return True


class RefreshPolicyLock:
    """A policy under which reads are current while `lock` is true, as in zatt."""

    def __init__(self, status: bool = True) -> None:
        self.lock = status

    def can_update(self) -> bool:
        """Return whether `lock` is set."""
        return self.lock


class RefreshPolicyCount:
    """One of so many reads is current."""

    def __init__(self, maximum: int = 10) -> None:
        self.maximum = maximum
        self.counter = 0

    def can_update(self) -> bool:
        """Whether this is the one."""
        self.counter += 1
        if self.counter < self.maximum:
            return False
        self.counter = 0
        return True


class RefreshPolicyTime:
    """A read is current when that time has passed since the last one that was. `delta`: a
    timedelta, or a function that gives one."""

    def __init__(self, delta: timedelta | Callable[[], timedelta] = timedelta(minutes=1)) -> None:
        self.delta = delta
        self.last_update = -math.inf  # the first read is current, as in zatt

    def can_update(self) -> bool:
        """Whether it has."""
        delta = self.delta() if callable(self.delta) else self.delta
        now = time.monotonic()
        if now - self.last_update < delta.total_seconds():
            return False
        self.last_update = now
        return True
