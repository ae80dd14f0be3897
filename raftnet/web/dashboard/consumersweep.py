"""Sweep: finds the consumers that a survey of the busiest queues has left out.

A *round* reads all leases and waits of the other queues. It takes as many *steps* as it needs, and
each step reads a bounded number of queues, leases and waits.
"""

import asyncio
import time
from collections.abc import Container

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.topics import as_text
from raftnet.report.jsonforms import Object
from raftnet.web.dashboard import consumerreads as reads
from raftnet.web.dashboard.consumerreads import COLUMNS, Activity, Consumer
from raftnet.web.dashboard.queues import name_of
from raftnet.web.observer.observer import Observer
from raftnet.wire.statistics import QueueStatistics


class Sweep:
    """The result of the latest reading of each queue, and the progress of the current round."""

    def __init__(self) -> None:
        self.activities: dict[bytes, dict[Consumer, Activity]] = {}  # by queue
        self.statistics: dict[bytes, Object] = {}  # by queue
        self.is_complete = False  # a whole round has ended
        self._begin_round()

    def _begin_round(self) -> None:
        # The last queue of the latest page, for each column that has further pages.
        self._last_queues: dict[str, QueueStatistics | None] = dict.fromkeys(COLUMNS)
        self._round: dict[bytes, dict[Consumer, Activity]] = {}  # the queues that it has found
        self._pending: dict[bytes, str | None] = {}  # the cursors of the queues that it has to read

    async def step(
        self, observer: Observer, client: AsyncClient, leader: str, skipped: Container[bytes]
    ) -> None:
        """Continue the round. The queues in `skipped` need not be read."""
        for _ in range(2):  # the survey itself may have read the whole first page
            if len(self._pending) < reads.QUEUES_MAX:
                await self._list_queues(observer, skipped)
        await asyncio.gather(*(self._read(client, leader, name) for name in self._next_batch()))
        if not self._pending and not self._last_queues:
            self.activities = self._round
            self.statistics = {name: self.statistics[name] for name in self._round}
            self.is_complete = True
            self._begin_round()

    async def _list_queues(self, observer: Observer, skipped: Container[bytes]) -> None:
        """Add the next page of queues with leases, and that of queues with waits, to the round."""
        for column, last in list(self._last_queues.items()):
            page = await observer.queues(reads.QUEUES_MAX, column, after=last)
            for name, queue in reads.statistics_by_name([page]).items():
                if queue[column] and name not in skipped and name not in self._round:
                    self.statistics[name] = queue
                    self._round[name] = {}
                    self._pending[name] = None
            if reads.has_more(page, column):
                queue = page["queues"][-1]
                cursor = QueueStatistics.of(as_text(name_of(queue)), {column: queue[column]})
                self._last_queues[column] = cursor
            else:
                del self._last_queues[column]

    def _next_batch(self) -> list[bytes]:
        """Return as many of the pending queues as one step may read."""
        batch: list[bytes] = []
        size = 0
        for name in self._pending:
            if size >= reads.READ_MAX or len(batch) == reads.QUEUES_MAX:
                break
            batch.append(name)
            size += max(self._limits(name))
        return batch

    def _limits(self, name: bytes) -> tuple[int, int]:
        """Return how many leases and waits to read from a queue."""
        queue = self.statistics[name]
        return reads.read_limit(queue["leased"] or 0), reads.read_limit(queue["waiting"] or 0)

    async def _read(self, client: AsyncClient, leader: str, name: bytes) -> None:
        """Read the next leases of a pending queue, and its waits."""
        after = self._pending[name]
        reading = await reads.read_queue(client, leader, name, *self._limits(name), after)
        activities = self._round[name]
        reading.add_to(activities, time.time())
        # New leases follow the old ones, so the listing of a busy queue might never end.
        leases_read = sum(activity.held_count for activity in activities.values())
        if reading.after and leases_read < 2 * (self.statistics[name]["leased"] or 0):
            self._pending[name] = reading.after
        else:
            del self._pending[name]
            self.activities[name] = activities
