"""Prefetching: the extra messages of `--prefetch auto`.

An extra message takes no slot, so the queues share the slots as they do without prefetching. Extras
are leased only together with an acknowledgement of their queue, and only while its jobs are quick
and it has no limit. When that ends, they become ordinary messages, and leasing.py returns the
surplus to the queue.
"""

import math
from collections import Counter
from dataclasses import dataclass

from raftnet.client.workers.core.actions import Action, Describe, Lease, Settle
from raftnet.client.workers.core.jobs import SETTLING, Job, Jobs, Settings

AHEAD_S = 0.03          # the work that the extras hold, for each job that can run at once
EXTRA_MAX = 32          # for each process
STUCK_S = 0.1           # a queue loses its extras if none of its jobs ends for so long
_DESCRIBE_S = 1.0       # how often a queue's limits are read
_SAMPLE = 8             # jobs in the moving average, and before the first extra
_BYTE_S = 1e-8          # counted for each byte, so that few large messages are held


@dataclass(slots=True)
class _Pace:
    """The recent jobs of a queue."""

    usual_s: float
    ended_at: float = 0.0
    count: int = 0
    describe_at: float = 0.0
    is_unlimited: bool = False


class Prefetching:
    """Decides how many extras each queue gets. They are listed in `Jobs.extras`."""

    def __init__(self, settings: Settings, jobs: Jobs, actions: list[Action]) -> None:
        self.wake_at = math.inf
        self._settings, self._jobs, self._outbox = settings, jobs, actions
        self._paces: dict[str, _Pace] = {}      # of the queues with quick jobs
        self._asked = Counter[str]()            # extras in requests that are in flight
        self._growth: dict[Settle, int] = {}    # how many more each asks for than it acknowledges
        self._describing: set[str] = set()

    def finished(self, job: Job, now: float) -> None:
        queue, cost_s = job.message.queue, job.duration_s + _BYTE_S * len(job.message.data)
        if (pace := self._paces.get(queue)) is None:
            if cost_s > AHEAD_S:
                return
            pace = self._paces[queue] = _Pace(cost_s)
            self.wake_at = min(self.wake_at, now + STUCK_S)
        pace.usual_s += (cost_s - pace.usual_s) / _SAMPLE
        pace.ended_at, pace.count = now, pace.count + 1

    def described(self, queue: str, is_unlimited: bool) -> None:
        """Answer a Describe."""
        self._describing.remove(queue)
        if pace := self._paces.get(queue):
            pace.is_unlimited = is_unlimited

    def _share(self, queue: str) -> int:
        """Return a queue's extras. They grow with its jobs, as a fixed prefetch does."""
        pace, settings = self._paces.get(queue), self._settings
        if pace is None or not pace.is_unlimited:
            return 0
        each = min(int(AHEAD_S / max(pace.usual_s, _BYTE_S)) * settings.concurrency, EXTRA_MAX)
        return min(math.ceil(each * settings.processes / len(self._paces)), pace.count)

    def leases(self, settle: Settle, queues: list[str], now: float) -> list[Lease]:
        """Return the leases of extras for an acknowledgement, from some of its queues."""
        settings, leases = self._settings, []
        held = self._asked + Counter(
            [job.message.queue for job in self._jobs.extras if job.state < SETTLING])
        # The total must hold whichever request is answered first, and counts former extras too.
        beyond = max(len(self._jobs.extras),
                     len(self._jobs) - settings.concurrency * settings.processes)
        spare = max(0, EXTRA_MAX * settings.processes - beyond - sum(self._growth.values()))
        free = spare + len(self._jobs.extras.intersection(settle.jobs))
        for queue in queues:
            pace = self._paces.get(queue)
            if pace and pace.count >= _SAMPLE and now >= pace.describe_at and (
                    queue not in self._describing):
                pace.describe_at = now + _DESCRIBE_S
                self._describing.add(queue)
                self._outbox.append(Describe(queue))
            if (count := min(self._share(queue) - held[queue], free)) > 0:
                leases.append(Lease(queue, count, False, self._jobs.removed, is_extra=True))
                self._asked[queue] += count
                free -= count
        self._growth[settle] = max(0, spare - free)
        return leases

    def settled(self, settle: Settle, now: float) -> None:
        self._growth.pop(settle, None)
        for lease in settle.leases or ():
            if lease.is_extra:
                self._asked[lease.queue] -= lease.count
                self.wake_at = min(self.wake_at, now + STUCK_S)

    def check(self, now: float) -> None:
        """Take the extras from the queues that are now slow, stuck or limited."""
        self._paces = {queue: pace for queue, pace in self._paces.items()
                       if now < pace.ended_at + STUCK_S and pace.usual_s <= AHEAD_S}
        kept = set(filter(self._share, self._paces))
        self._jobs.extras = {job for job in self._jobs.extras if job.message.queue in kept}
        self.wake_at = now + STUCK_S if self._paces else math.inf
