"""Refresh policies, which decide when a DistributedDict reads from the cluster again.

The dictionary calls `can_update()` at each read. If that returns False, the read is answered from
the dictionary's local copy. Otherwise the read is *current*: the copy is first refreshed from the
cluster. Any object with that method can be used as a policy.
"""

import math
import time
from collections.abc import Callable
from datetime import timedelta


class RefreshPolicyAlways:
    """A policy under which every read is current."""

    def can_update(self) -> bool:
        """Return True."""
        return True


class RefreshPolicyLock:
    """A policy under which reads are current while `lock` is true, as in zatt."""

    def __init__(self, status: bool = True) -> None:
        self.lock = status

    def can_update(self) -> bool:
        """Return whether `lock` is set."""
        return self.lock


class RefreshPolicyCount:
    """A policy under which one in every `maximum` reads is current."""

    def __init__(self, maximum: int = 10) -> None:
        self.maximum = maximum
        self.counter = 0

    def can_update(self) -> bool:
        """Count a read, and return whether it is the `maximum`-th since the last refresh."""
        self.counter += 1
        if self.counter < self.maximum:
            return False
        self.counter = 0
        return True


class RefreshPolicyTime:
    """A policy under which a read is current if `delta` has passed since the last refresh.

    `delta` is a timedelta, or a function that returns one.
    """

    def __init__(self, delta: timedelta | Callable[[], timedelta] = timedelta(minutes=1)) -> None:
        self.delta = delta
        self.last_update = -math.inf  # the first read is current, as in zatt

    def can_update(self) -> bool:
        """Return whether `delta` has passed since the last refresh. If so, note this refresh."""
        delta = self.delta
        if callable(delta):
            delta = delta()
        now = time.monotonic()
        if now - self.last_update < delta.total_seconds():
            return False
        self.last_update = now
        return True
