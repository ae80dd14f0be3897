"""Advisor: suggests an option, once, to a pool that has had a backlog for a minute.

A pool has a backlog if its busiest queue has more ready messages than the pool has jobs, and no
limit of the queue holds them back.
"""

import asyncio
import os

from raftnet.client.calls.queues import describe
from raftnet.client.values.checks import queue_name
from raftnet.errors import RaftnetError
from raftnet.workers.channel import Usage
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import Settings
from raftnet.workers.pool.cluster import Cluster

CHECK_S = 10.0  # the time between two checks for a backlog
CHECKS = 7  # this many checks in a row span a minute
_SHORT_JOB_S = 0.005
_WAITING_SHARE = 0.4  # jobs that use less than this share of the available CPU mostly wait
_CONCURRENCY_MIN = 20  # the range of the suggested --concurrency
_CONCURRENCY_MAX = 200


def advice(settings: Settings, job_s: float, cpu_share: float, cores: int) -> str:
    """Return a suggestion for a pool with a backlog. `job_s` is the average duration of its jobs,
    and `cpu_share` is the share of a core that each of its processes uses."""
    processes = settings.processes
    if job_s < _SHORT_JOB_S:
        if settings.prefetch == 1 and not settings.auto_prefetch:
            return "its jobs are very short: try --prefetch auto"
    elif cpu_share * processes < _WAITING_SHARE * min(processes, cores):
        if settings.concurrency < _CONCURRENCY_MAX:
            concurrency = min(max(_CONCURRENCY_MIN, 4 * settings.concurrency), _CONCURRENCY_MAX)
            return (
                "its jobs mostly wait: if they can run side by side in one process, try "
                f"--concurrency {concurrency}"
            )
    elif processes < cores:
        return f"its jobs mostly compute: try --processes {cores}"
    return "it is fully used: start a pool on another machine"


class Advisor:
    """Watches one pool for a backlog. It asks the cluster only while the pool has jobs."""

    def __init__(self, core: PoolCore, cluster: Cluster) -> None:
        self._core = core
        self._cluster = cluster
        # The sums of the workers' Usage reports since the backlog began.
        self._cpu_s = 0.0
        self._wall_s = 0.0

    def note(self, usage: Usage) -> None:
        """Add a worker's report of its CPU time."""
        self._cpu_s += usage.cpu_s
        self._wall_s += usage.wall_s

    async def wait(self) -> str:
        """Wait until a backlog has lasted for a minute, and return the suggestion. At least one job
        must have ended in that time, and one worker must have reported its CPU time."""
        core = self._core
        checks_in_a_row = 0
        ended_before = 0
        busy_s_before = 0.0
        while checks_in_a_row < CHECKS or not self._wall_s or core.ended == ended_before:
            await asyncio.sleep(CHECK_S)
            if await self._has_backlog():
                checks_in_a_row += 1
            else:
                checks_in_a_row = 0
            if checks_in_a_row <= 1:  # measure from the first check that finds a backlog
                ended_before = core.ended
                busy_s_before = core.busy_s
                self._cpu_s = 0.0
                self._wall_s = 0.0
        job_s = (core.busy_s - busy_s_before) / (core.ended - ended_before)
        suggestion = advice(core.settings, job_s, self._cpu_s / self._wall_s, _usable_cores())
        return f"this pool has had a backlog for a minute, and {suggestion}"

    async def _has_backlog(self) -> bool:
        core = self._core
        if core.is_stopping or not core.jobs:
            return False
        counts = core.jobs.counts
        busiest = queue_name(max(counts, key=lambda queue: sum(counts[queue])))
        try:
            description = await self._cluster.try_once(lambda _: describe(busiest, local=None))
        except RaftnetError:
            return False
        return description.ready > len(core.jobs) and not description.bound


def _usable_cores() -> int:
    return os.process_cpu_count() or 1
