"""Job: the blocking client's handle on a job. calls/jobs.py defines its requests."""

import os
from typing import Any

from raftnet.client.calls.jobs import JobBase
from raftnet.client.core.originals import keep_originals
from raftnet.client.values.results import JobOutcome, JobProgress, ParseFloat
from raftnet.client.values.times import Time


@keep_originals
class Job(JobBase):
    """A message whose result is stored, from Queue.submit or Queue.job. `id` is the message's id.

    Any number of threads may wait for jobs. A wait continues through failovers and outages."""

    def state(self) -> str:
        """Return "pending", "done", "failed", or "unknown" if nothing is stored about this id."""
        return self._client._perform(self._state())

    def result(self, timeout_s: Time | None = None, *, parse_float: ParseFloat = None) -> Any:
        """Wait for the job and return its result: a JSON value, None if it has none, or text if it
        is not JSON. Raises JobError if the job failed, is unknown, or is pending after `timeout_s`.
        `parse_float` is passed to json.loads."""
        return self._client._perform(self._result(timeout_s, parse_float))

    def outcome(self, timeout_s: Time | None = None) -> JobOutcome:
        """Wait like `result`, but return the state and the bytes instead of raising JobError."""
        return self._client._perform(self._outcome(timeout_s))

    def progress(self) -> JobProgress:
        """Return the attempt and the last failure of a pending job, and its task's newest report.
        All are empty if the cluster does not answer within a second."""
        return self._client._perform(self._progress_with_value())

    def send(self, name: str, value: object = None) -> bool:
        """Store an event for the `receive` of the job's task: a JSON value, or its encoded bytes.
        Returns False if the job has ended, already has this event, or has stored its timeout."""
        return self._client._perform(self._send(name, value, os.urandom(8).hex()))

    def cancel(self, *, running: bool = False) -> bool:
        """Remove the job's message, so that the job fails with the reason "cancelled". Returns
        False if the job has ended, or is running and `running` is false. With `running`, its worker
        pool stops it soon after this returns, and a workflow's children are cancelled too."""
        return self._client._perform(self._cancel(running))
