"""Job: the blocking client's handle on a job. calls/jobs.py defines its requests."""

import os
from typing import Any

from raftnet.client.calls.jobs import JobBase
from raftnet.client.core.originals import keep_originals
from raftnet.client.values.results import JobOutcome, JobProgress, ParseFloat
from raftnet.client.values.times import Time


@keep_originals
class Job(JobBase):
    """A handle on a job: a message whose result the cluster stores. Queue.submit and Queue.job
    return one. `id` is the id of the job's message.

    Any number of threads may wait for jobs. A wait continues through failovers and outages.
    """

    def state(self) -> str:
        """Return "pending", "done" or "failed", without waiting. Returns "unknown" if there is no
        job with this id, or its result has expired."""
        return self._client._perform(self._state())

    def result(self, timeout_s: Time | None = None, *, parse_float: ParseFloat = None) -> Any:
        """Wait until the job has ended, and return its result: the decoded JSON value, the text if
        it is not JSON, or None if the job has no result.

        Raises JobError if the job has failed, is unknown, or is still pending after `timeout_s`
        (default: no limit). The error's `state` says which. `parse_float` is passed to json.loads.
        """
        return self._client._perform(self._result(timeout_s, parse_float))

    def outcome(self, timeout_s: Time | None = None) -> JobOutcome:
        """Wait like `result`, but raise no JobError. Returns a JobOutcome: `state` is as for
        `state()`, so it is "pending" after a timeout. `data` has the bytes of the result, or of the
        reason for a failure."""
        return self._client._perform(self._outcome(timeout_s))

    def progress(self) -> JobProgress:
        """Return a JobProgress for a pending job.

        `attempt`: the number of attempts that have started.
        `reason`: the reason for the job's most recent failure, or "" if it has not failed.
        `value`: the latest value that the job's code has passed to `report()`, or None.

        They are 0, "" and None if the cluster does not answer within a second, or if the token has
        the role send.
        """
        return self._client._perform(self._progress_with_value())

    def send(self, name: str, value: object = None) -> bool:
        """Send the event `name` to the job's task, which waits for it with `receive(name)`. `value`
        is anything that JSON can encode. Bytes are taken as JSON that is already encoded.

        Returns True if the event is stored. Returns False if the job has ended, already has an
        event of this name, or its `receive` has timed out.
        """
        nonce = os.urandom(8).hex()  # a unique value for the key that tracks the job's events
        return self._client._perform(self._send(name, value, nonce))

    def cancel(self, *, running: bool = False) -> bool:
        """Cancel the job, so that it fails with the reason "cancelled". Returns False if it is too
        late: the job has ended, or is running.

        With `running=True`, a running job is cancelled too. The call then returns True, and the
        job's worker pool stops it soon afterwards. This also cancels the child jobs that the job
        has started with `gather`.
        """
        return self._client._perform(self._cancel(running))
