"""Waits for the results of many TaskJobs, which may belong to several apps."""

import functools
import sys
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from raftnet.client import Client, JobError
from raftnet.client.calls.jobs import deadline_after
from raftnet.client.calls.results import wait_for
from raftnet.client.internal.running import perform
from raftnet.client.values.arguments import flag, several, wrong_type
from raftnet.client.values.checks import check_ids, queue_name
from raftnet.client.values.times import Time
from raftnet.tasks.connection import Connection
from raftnet.tasks.job import TaskJob, check_wait


class ManyResults:
    """One call of App.results or App.aresults, whose name is `method`."""

    def __init__(
        self, method: str, jobs: Iterable[TaskJob[Any]], timeout_s: Time | None, errors: bool
    ) -> None:
        self._jobs = list(several(jobs, "jobs"))
        for job in self._jobs:
            if not isinstance(job, TaskJob):
                raise wrong_type(
                    "each item of jobs", "the result of enqueue() or task.job(id)", job
                )
        check_ids([job.id for job in self._jobs])
        check_wait(method, timeout_s, {})
        self._deadline = deadline_after(timeout_s)
        self._errors = flag(errors, "errors")
        self._may_wait_for_django = timeout_s != 0 and "django.db" in sys.modules
        self._results: list[Any] = [None] * len(self._jobs)

    def wait(self) -> list[Any]:
        """Return the result of each job."""
        if self._may_wait_for_django:
            from raftnet.tasks.integrations import transactions

            self._refuse_wait(transactions.open_ones())
        for connection, positions in self._positions_by_connection().items():
            self._decode(positions, self._read(positions, connection.client))
        return self._results

    async def wait_async(self) -> list[Any]:
        """`wait` for asyncio."""
        for connection, positions in self._positions_by_connection().items():
            if self._may_wait_for_django:
                from raftnet.tasks.integrations import transactions

                await transactions.with_open_ones(self._refuse_wait, connection.is_testing)
            found = await connection.awaited(functools.partial(self._read, positions))
            self._decode(positions, found)
        return self._results

    def _refuse_wait(self, open_connections: list[Any]) -> None:
        from raftnet.tasks.integrations import transactions

        for job in self._jobs:
            transactions.refuse_wait(job.queue, job.id, open_connections)

    def _positions_by_connection(self) -> dict[Connection, list[int]]:
        """Group the jobs, because each app may have its own cluster."""
        positions = defaultdict(list)
        for position, job in enumerate(self._jobs):
            positions[job._app_connection].append(position)
        return positions

    def _read(self, positions: list[int], client: Client) -> list[bytes | JobError]:
        """Wait for the jobs at these positions. With an AsyncClient, return an awaitable."""
        jobs = [self._jobs[position] for position in positions]
        queues = {queue: queue_name(queue) for queue in {job.queue for job in jobs}}
        names = [(queues[job.queue], job.id) for job in jobs]
        return perform(client, lambda _: wait_for(client, names, self._deadline, self._errors))

    def _decode(self, positions: list[int], found: list[bytes | JobError]) -> None:
        for position, data in zip(positions, found, strict=True):
            if isinstance(data, JobError):
                self._results[position] = data
            else:
                self._results[position] = self._jobs[position]._decode_stored(data)
