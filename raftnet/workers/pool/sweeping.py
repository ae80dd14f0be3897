"""Sweeping: removes the steps and events that acknowledged jobs of an app have left behind.

A workflow usually deletes its keys with its acknowledgement. But a run that returns before its
first step does not know that it is a workflow, and finding out would cost every job a request.
So the pool checks many finished jobs at once. If it dies first, the keys expire by themselves.
"""

import asyncio
import contextlib
import functools

from raftnet.client.calls.retrying import may_heal
from raftnet.client.calls.workflows import remove_leftovers
from raftnet.client.values.receipts import LeasedMessage
from raftnet.errors import RaftnetError
from raftnet.workers.pool.cluster import Cluster

INTERVAL_S = 0.5  # how long ids are collected before a sweep
LAST_SWEEP_S = 2.0  # how long a pool that has settled all messages waits for its sweeps


class Sweeping:
    """The sweeps of one pool. Each queue has its own asyncio task, so that a shard that is down
    does not delay the queues of other shards."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._ids: dict[str, list[int]] = {}  # by queue: the jobs for its next sweep
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._finishing = asyncio.Event()

    def add(self, message: LeasedMessage) -> None:
        """Note a job whose acknowledgement has succeeded."""
        self._ids.setdefault(message.queue, []).append(message.id)
        if message.queue not in self._tasks:
            self._tasks[message.queue] = asyncio.create_task(self._sweep(message.queue))

    async def finish(self) -> None:
        """Check the remaining jobs now, and wait briefly for that."""
        self._finishing.set()
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=LAST_SWEEP_S)
        self.abandon()

    def abandon(self) -> None:
        """Leave the remaining keys to expire."""
        for task in self._tasks.values():
            task.cancel()

    async def _sweep(self, queue: str) -> None:
        """Sweep a queue at intervals, until no job of it is left to check."""
        while queue in self._ids:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL_S):
                    await self._finishing.wait()
            ids = self._ids.pop(queue)
            try:
                await self._cluster.try_once(
                    functools.partial(remove_leftovers, queue=queue, ids=ids)
                )
            except RaftnetError as error:
                if may_heal(error) and not self._finishing.is_set():
                    self._ids.setdefault(queue, []).extend(ids)
        del self._tasks[queue]
