"""Batching: decides when finished jobs are settled, and which of them share a request.

If jobs take less time than a request, the cost of the requests limits a pool. So a quick,
successful job waits briefly until enough others have finished. Any other job is settled at once,
and the waiting jobs are then settled too. The wait is a *prefetch wait* if the workers have other
messages to run meanwhile, and otherwise an *idle wait*, which is shorter.

A *batch* is a list of jobs with the same route (see actions.py) and the same kind of ending.
"""

import math
from collections import Counter, OrderedDict
from collections.abc import Hashable

from raftnet.client.values.endings import ACK, CANCELLED, Ending
from raftnet.limits import MachineConfig
from raftnet.workers.core.actions import Settle
from raftnet.workers.core.jobs import FINISHED, READY, SETTLING, Job, Jobs, Settings, Shards

QUICK_S = 0.003  # a job that ran for longer than this never waits
IDLE_WAIT_S = 0.003  # the longest wait if a worker may be idle meanwhile
PAUSE_S = 0.1  # after an idle wait has timed out, there is none for this long
PREFETCH_WAIT_S = 0.02  # the longest wait while prefetched messages are ready or on their way
# A prefetch wait also needs a fast network, or else round trips limit the pool. The network
# is fast if an acknowledgement within the last _RECENT_S took at most SLOW_S.
SLOW_S = 0.01
_RECENT_S = 1.0
_SMALL_BATCH_MAX = 8  # up to this size, a batch waits for more than half of the pool's jobs
_RECEIPTS_MAX = MachineConfig().receipts_per_command_max
_RESULTS_MAX = 100  # the most jobs with results in one request
_REQUESTS_MAX = 32  # the most requests in flight on one route; each needs a session

# The values of `Batching._waiting_since` that are no times.
_NO_JOBS = math.inf
_OVERDUE = -math.inf

# A batch's ending, and whether its jobs have results. It is a plain tuple for speed.
_Kind = tuple[Ending | None, bool]


class Batching:
    """Holds the FINISHED jobs until their Settle is due."""

    def __init__(self, settings: Settings, jobs: Jobs, shards: Shards) -> None:
        self.wake_at = math.inf
        self._settings = settings
        self._jobs = jobs
        self._shards = shards
        self._batches: dict[Hashable, OrderedDict[_Kind, list[Job]]] = {}  # by route
        self._in_flight = Counter[Hashable]()  # the number of requests, by route
        # When the first waiting job has finished, or _OVERDUE if any job must not wait.
        self._waiting_since = _NO_JOBS
        self._no_idle_wait_until = -math.inf  # see PAUSE_S
        self._network_is_fast_until = -math.inf  # see SLOW_S

    def add(self, job: Job, now: float, has_moved: bool = False) -> None:
        """Put a job that has its ending into a batch.

        With `has_moved`, the job is added again because its queue was not on the expected shard.
        """
        self._jobs.move(job, FINISHED)
        queue = job.message.queue
        ending = job.ending
        if job.outcome is not None:  # the job has settled its message itself
            ending = None

        goes_to_shard = ending == ACK and not has_moved
        if goes_to_shard:
            route = self._shards.shard_of(queue)
        elif has_moved or self._shards.is_sharded or ending == CANCELLED:
            route = queue  # the request then has only the jobs of this queue
        else:
            route = ""
        if route not in self._batches:
            self._batches[route] = OrderedDict()
        kind = (ending, job.result is not None)
        self._batches[route].setdefault(kind, []).append(job)

        if goes_to_shard and job.duration_s <= QUICK_S:
            self._waiting_since = min(self._waiting_since, now)
        else:
            self._waiting_since = _OVERDUE

    def answered(self, settle: Settle, now: float) -> None:
        """Note that a request has ended, and whether the network was fast."""
        self._in_flight[settle.route] -= 1
        if settle.ending == ACK and now <= settle.sent_at + SLOW_S:
            self._network_is_fast_until = now + _RECENT_S

    def take(self, now: float, hurries: bool) -> list[Settle]:
        """Return the requests that are due, and mark their jobs as SETTLING.

        With `hurries`, no job waits for others.
        """
        if not self._batches:
            self.wake_at = math.inf
        elif hurries:
            self.wake_at = now
        else:
            self.wake_at = self._due_at(now)
        if now < self.wake_at:
            return []

        settles = []
        for route, batches in list(self._batches.items()):
            while batches and self._in_flight[route] < _REQUESTS_MAX:
                kind, jobs = batches.popitem(last=False)
                ending, has_results = kind
                jobs_max = _RESULTS_MAX if has_results else _RECEIPTS_MAX
                if len(jobs) > jobs_max:
                    batches[kind] = jobs[jobs_max:]
                    jobs = jobs[:jobs_max]
                for job in jobs:
                    self._jobs.move(job, SETTLING)
                self._in_flight[route] += 1
                settles.append(Settle(route, ending, jobs, now))
            if not batches:
                del self._batches[route]

        # A batch that is left needs no timer. It is sent when a request on its route has ended.
        self.wake_at = math.inf
        if self._batches:
            self._waiting_since = _OVERDUE
        else:
            self._waiting_since = _NO_JOBS
        return settles

    def _due_at(self, now: float) -> float:
        """Return when the batches must be sent: now if enough jobs have finished, and otherwise at
        the end of a prefetch wait or an idle wait. An idle wait that times out also turns idle
        waits off for PAUSE_S."""
        by_state = self._jobs.by_state
        held = len(self._jobs)
        runnable = min(held, self._settings.processes * self._settings.concurrency)
        # Wait for half of the pool's jobs, as in 20 of 40. A small pool waits for more than half,
        # as in 4 of 4 or 8 of 10, if that many run at once.
        enough = max(held // 2, min(runnable, _SMALL_BATCH_MAX))
        if self._waiting_since == _OVERDUE or len(by_state[FINISHED]) >= enough:
            return now

        is_prefetching = held > runnable
        # The request that settles jobs also leases their replacements.
        has_more_work = by_state[READY] or by_state[SETTLING]
        if is_prefetching and has_more_work and now < self._network_is_fast_until:
            return self._waiting_since + PREFETCH_WAIT_S

        if now < self._no_idle_wait_until:
            return now
        due_at = self._waiting_since + IDLE_WAIT_S
        if now >= due_at:  # too few jobs have followed, so waiting does not pay for a while
            self._no_idle_wait_until = now + PAUSE_S
        return due_at
