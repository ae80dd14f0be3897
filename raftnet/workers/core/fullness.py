"""Fullness: ends the waiting leases of a pool that has no room for their messages.

A pool is *full* if each of its slots has an unfinished job. The cluster gives a new message to the
oldest waiting lease. So if full pools kept their waiting leases, a message would pass through all
of these pools before it reached an idle one.

A pool that keeps starting jobs keeps its waiting leases, because it soon has room again.
"""

import math

from raftnet.workers.core.jobs import FINISHED, READY, Jobs

FULL_S = 0.5  # how long a full pool keeps its waiting leases
_RETRY_S = 10.0  # until the next attempt to end them, because an attempt fails in an outage


class Fullness:
    """How long a pool has been full."""

    def __init__(self, jobs: Jobs) -> None:
        # Since when the pool has been full without starting a job; infinite if it has room.
        self.since = math.inf
        self.wake_at = math.inf  # when `should_end_waits` has to be called again
        self._jobs = jobs
        self._ended_at = -math.inf  # when `should_end_waits` last returned True

    def should_end_waits(self, capacity: int, now: float) -> bool:
        """Update `since`, and return whether to end the pool's waiting leases now."""
        unfinished = sum(map(len, self._jobs.by_state[READY:FINISHED]))
        if unfinished < capacity:
            self.since = math.inf
        elif self.since == math.inf:
            self.since = now

        if self._ended_at > self.since:
            self.wake_at = self._ended_at + _RETRY_S
        else:
            self.wake_at = self.since + FULL_S
        if now < self.wake_at:
            return False
        self._ended_at = now
        self.wake_at = now + _RETRY_S
        return True
