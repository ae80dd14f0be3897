"""Advisor: suggests an option, once, to a pool that has had a backlog for a minute."""

import asyncio
import contextlib
import os

from raftnet.client.calls.queues import describe
from raftnet.client.values.checks import queue_name
from raftnet.client.workers.channel import Usage
from raftnet.client.workers.core.core import PoolCore
from raftnet.client.workers.core.jobs import Settings
from raftnet.client.workers.pool.cluster import Cluster
from raftnet.errors import RaftnetError

CHECK_S, CHECKS = 10.0, 7       # in a row, which span a minute
_QUICK_S = 0.005
_WAITING_SHARE = 0.4            # of the available CPU time; jobs that use less mostly wait
_THREADS_MAX = 200


def advice(settings: Settings, job_s: float, cpu_share: float, cores: int) -> str:
    """Return what to change, for jobs of this duration whose processes each use this share of a
    core."""
    processes, threads = settings.processes, settings.concurrency
    if job_s < _QUICK_S:
        if settings.prefetch == 1 and not settings.adapts:
            return "its jobs are very short: try --prefetch auto"
    elif cpu_share * processes < _WAITING_SHARE * min(processes, cores):
        if threads < _THREADS_MAX:
            return ("its jobs mostly wait: if they can run side by side in one process, try "
                    f"--concurrency {min(max(20, 4 * threads), _THREADS_MAX)}")
    elif processes < cores:
        return f"its jobs mostly compute: try --processes {cores}"
    return "it is fully used: start a pool on another machine"


class Advisor:
    """Asks the cluster only while the pool is busy."""

    def __init__(self, core: PoolCore, cluster: Cluster) -> None:
        self._core, self._cluster = core, cluster
        self._cpu_s = self._wall_s = 0.0

    def note(self, usage: Usage) -> None:
        self._cpu_s, self._wall_s = self._cpu_s + usage.cpu_s, self._wall_s + usage.wall_s

    async def wait(self) -> str:
        """Return the suggestion when it is due."""
        core, checks, ended, busy_s = self._core, 0, 0, 0.0
        while checks < CHECKS or not self._wall_s or core.ended == ended:
            await asyncio.sleep(CHECK_S)
            checks = checks + 1 if await self._has_backlog() else 0
            if checks <= 1:
                ended, busy_s, self._cpu_s, self._wall_s = core.ended, core.busy_s, 0.0, 0.0
        cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
        return "this pool has had a backlog for a minute, and " + advice(
            core.settings, (core.busy_s - busy_s) / (core.ended - ended),
            self._cpu_s / self._wall_s, cores or 1)

    async def _has_backlog(self) -> bool:
        """Return whether the busiest queue has ready messages that no limit holds back."""
        core = self._core
        if core.is_stopping or not core.jobs:
            return False
        name = queue_name(max(core.jobs.counts, key=lambda queue: sum(core.jobs.counts[queue])))
        with contextlib.suppress(RaftnetError):
            found = await self._cluster.try_once(lambda caller: describe(caller, name, None))
            return found.ready > len(core.jobs) and not found.bound
        return False
