"""Prefetching: the extra messages of `--prefetch auto`.

An *extra* is a message that occupies no slot (see leasing.py), so the queues share the slots as
they do without prefetching. Extras are leased only together with an acknowledgement for their
queue, and only while the queue's jobs are quick and the queue has no limit. When one of these
conditions ends, the extras become ordinary messages, and leasing.py requeues the surplus.
"""

import math
from collections import Counter
from dataclasses import dataclass

from raftnet.workers.core.actions import Action, Describe, Lease, Settle
from raftnet.workers.core.jobs import SETTLING, Job, Jobs, Settings

AHEAD_S = 0.03  # how much work the extras hold, for each job that can run at once
EXTRA_MAX = 32  # the most extras for each process
STUCK_S = 0.1  # a queue loses its extras if none of its jobs ends for this long
_DESCRIBE_S = 1.0  # how often a queue's limits are read
_SAMPLE = 8  # the jobs in the moving average; this many must end before the first extra
_BYTE_S = 1e-8  # added to a job's cost for each byte, so that few large messages are held


@dataclass(slots=True)
class _Pace:
    """How quickly the recent jobs of a queue have ended."""

    average_cost_s: float  # a moving average; a job's cost is its duration and its size
    last_ended_at: float = 0.0
    jobs_ended: int = 0
    describe_at: float = 0.0  # when to read the queue's limits again
    is_unlimited: bool = False  # whether the last Describe found no limit


class Prefetching:
    """Decides how many extras each queue gets. The extras themselves are in `Jobs.extras`."""

    def __init__(self, settings: Settings, jobs: Jobs, outbox: list[Action]) -> None:
        self.wake_at = math.inf  # when `check` is due
        self._settings = settings
        self._jobs = jobs
        self._outbox = outbox
        self._paces: dict[str, _Pace] = {}  # only for the queues with quick jobs
        self._requested = Counter[str]()  # the extras that requests in flight ask for
        # For each request in flight: how many more extras it asks for than it acknowledges.
        self._growth: dict[Settle, int] = {}
        self._describing: set[str] = set()  # the queues with a Describe in flight

    def finished(self, job: Job, now: float) -> None:
        """Add a finished job to its queue's pace. Only a quick job creates a new pace."""
        queue = job.message.queue
        cost_s = job.duration_s + _BYTE_S * len(job.message.data)
        pace = self._paces.get(queue)
        if pace is None:
            if cost_s > AHEAD_S:
                return
            pace = _Pace(cost_s)
            self._paces[queue] = pace
            self.wake_at = min(self.wake_at, now + STUCK_S)
        pace.average_cost_s += (cost_s - pace.average_cost_s) / _SAMPLE
        pace.last_ended_at = now
        pace.jobs_ended += 1

    def lease_extras(self, settle: Settle, queues: list[str], now: float) -> list[Lease]:
        """Return the leases of extras from `queues`, to be sent with an acknowledgement."""
        settings = self._settings
        extras = self._jobs.extras
        # By queue: the extras that remain once the requests in flight are answered.
        unsettled = Counter([job.message.queue for job in extras if job.state < SETTLING])
        held = self._requested + unsettled

        # The limit for the whole pool must hold whichever request is answered first. Former extras
        # count towards it too, as long as the pool has more jobs than it can run at once.
        runnable = settings.concurrency * settings.processes
        prefetched = max(len(extras), len(self._jobs) - runnable)
        spare = max(0, EXTRA_MAX * settings.processes - prefetched - sum(self._growth.values()))
        # This request may also replace the extras that it acknowledges.
        free = spare + len(extras.intersection(settle.jobs))

        leases = []
        for queue in queues:
            pace = self._paces.get(queue)
            if pace is not None and pace.jobs_ended >= _SAMPLE and now >= pace.describe_at:
                self._describe(queue, pace, now)
            count = min(self._allowed_extras(queue) - held[queue], free)
            if count > 0:
                leases.append(
                    Lease(queue, count, waits=False, removed=self._jobs.removed, is_extra=True)
                )
                self._requested[queue] += count
                free -= count
        self._growth[settle] = max(0, spare - free)
        return leases

    def _allowed_extras(self, queue: str) -> int:
        """Return how many extras a queue may have: about AHEAD_S of work for each running job.

        The queues with quick jobs share that amount. A queue never gets more extras than the number
        of its jobs that have ended, so the number grows gradually.
        """
        pace = self._paces.get(queue)
        if pace is None or not pace.is_unlimited:
            return 0
        jobs_ahead = int(AHEAD_S / max(pace.average_cost_s, _BYTE_S))
        per_process = min(jobs_ahead * self._settings.concurrency, EXTRA_MAX)
        share = math.ceil(per_process * self._settings.processes / len(self._paces))
        return min(share, pace.jobs_ended)

    def _describe(self, queue: str, pace: _Pace, now: float) -> None:
        """Ask for a queue's limits, unless such a request is in flight."""
        if queue not in self._describing:
            pace.describe_at = now + _DESCRIBE_S
            self._describing.add(queue)
            self._outbox.append(Describe(queue))

    def described(self, queue: str, is_unlimited: bool) -> None:
        """Answer a Describe."""
        self._describing.remove(queue)
        if queue in self._paces:
            self._paces[queue].is_unlimited = is_unlimited

    def settled(self, settle: Settle, now: float) -> None:
        """Note that a Settle has ended, so that its leases of extras are no longer in flight."""
        self._growth.pop(settle, None)
        if settle.leases is None:
            return
        for lease in settle.leases:
            if lease.is_extra:
                self._requested[lease.queue] -= lease.count
                self.wake_at = min(self.wake_at, now + STUCK_S)

    def check(self, now: float) -> None:
        """Make the extras of slow, stuck or limited queues ordinary messages."""
        for queue, pace in list(self._paces.items()):
            is_stuck = now >= pace.last_ended_at + STUCK_S
            is_slow = pace.average_cost_s > AHEAD_S
            if is_stuck or is_slow:
                del self._paces[queue]
        allowed = {queue for queue in self._paces if self._allowed_extras(queue)}
        self._jobs.extras = {job for job in self._jobs.extras if job.message.queue in allowed}
        if self._paces:
            self.wake_at = now + STUCK_S
        else:
            self.wake_at = math.inf
