"""Batching: decides when finished jobs are settled, and which of them share a request.

If jobs take less time than a request, the cost of requests limits a pool. So quick, successful jobs
wait until enough have finished: half of the pool's jobs, and at least as many as the workers can
run at once, up to _ENOUGH. Any other job is settled at once, and takes the waiting ones along.
"""

import math
from collections import Counter, OrderedDict
from collections.abc import Hashable

from raftnet.client.values.endings import ACK, CANCELLED, Ending
from raftnet.client.workers.core.actions import Settle
from raftnet.client.workers.core.jobs import (
    FINISHED,
    READY,
    SETTLING,
    Job,
    Jobs,
    Settings,
    Shards,
)
from raftnet.config import MachineConfig

QUICK_S = 0.003         # the longest job that waits
IDLE_WAIT_S = 0.003     # the longest wait that leaves a worker idle
PAUSE_S = 0.1           # without such waits, after one was in vain
BUSY_WAIT_S = 0.02      # the longest wait while prefetched messages are ready or on their way
SLOW_S = 0.01           # unless all recent requests took longer: then round trips limit the pool
_RECENT_S = 1.0
_ENOUGH = 8
_RECEIPTS_MAX = MachineConfig().receipts_per_command_max
_RESULTS_MAX = 100      # in one request
_REQUESTS_MAX = 32      # in flight on one route; each needs a session

_Kind = tuple[Ending | None, bool]      # True for jobs with a result


class Batching:
    """The FINISHED jobs, by route and kind. An acknowledgement's route is its shard."""

    def __init__(self, settings: Settings, jobs: Jobs, shards: Shards) -> None:
        self.wake_at = math.inf
        self._settings, self._jobs, self._shards = settings, jobs, shards
        self._batches: dict[Hashable, OrderedDict[_Kind, list[Job]]] = {}
        self._in_flight = Counter[Hashable]()
        self._since = math.inf      # when the wait began; minus infinity if a job must not wait
        self._paused_until = self._fast_until = -math.inf

    def add(self, job: Job, now: float, has_moved: bool = False) -> None:
        """Add a job that has its ending, or whose queue was not on the expected shard."""
        self._jobs.move(job, FINISHED)
        queue, ending = job.message.queue, job.ending if job.outcome is None else None
        is_direct = ending == ACK and not has_moved
        route = (self._shards.shard_of(queue) if is_direct
                 else queue if has_moved or self._shards.is_sharded or ending == CANCELLED else "")
        if route not in self._batches:
            self._batches[route] = OrderedDict()
        self._batches[route].setdefault((ending, job.result is not None), []).append(job)
        may_wait = is_direct and job.duration_s <= QUICK_S
        self._since = min(self._since, now) if may_wait else -math.inf

    def answered(self, settle: Settle, now: float) -> None:
        self._in_flight[settle.route] -= 1
        if settle.ending == ACK and now <= settle.sent_at + SLOW_S:
            self._fast_until = now + _RECENT_S

    def take(self, now: float, hurries: bool) -> list[Settle]:
        """Return the requests that are due, or all that are possible."""
        self.wake_at = math.inf if not self._batches else now if hurries else self._due_at(now)
        if now < self.wake_at:
            return []
        settles = []
        for route, batches in list(self._batches.items()):
            while batches and self._in_flight[route] < _REQUESTS_MAX:
                (ending, has_results), jobs = batches.popitem(last=False)
                most = _RESULTS_MAX if has_results else _RECEIPTS_MAX
                if len(jobs) > most:
                    jobs, batches[ending, has_results] = jobs[:most], jobs[most:]
                for job in jobs:
                    self._jobs.move(job, SETTLING)
                self._in_flight[route] += 1
                settles.append(Settle(route, ending, jobs, now))
            if not batches:
                del self._batches[route]
        self.wake_at, self._since = math.inf, -math.inf if self._batches else math.inf
        return settles

    def _due_at(self, now: float) -> float:
        held, by_state = len(self._jobs), self._jobs.by_state
        runnable = min(held, self._settings.processes * self._settings.concurrency)
        enough = max(held // 2, min(runnable, _ENOUGH))
        if self._since == -math.inf or len(by_state[FINISHED]) >= enough:
            return now
        if held > runnable and (by_state[READY] or by_state[SETTLING]) and now < self._fast_until:
            return self._since + BUSY_WAIT_S
        if now < self._paused_until:
            return now
        if now >= self._since + IDLE_WAIT_S:
            self._paused_until = now + PAUSE_S
        return self._since + IDLE_WAIT_S
