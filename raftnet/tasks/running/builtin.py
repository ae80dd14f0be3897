"""The tasks that every app has: calling an `on_failure` function, and the timer of held calls."""

import contextlib
from collections.abc import Mapping
from typing import Any

from raftnet.client import LeasedMessage, RaftnetError, Reject
from raftnet.client.core.logs import warn
from raftnet.client.workers.attempts import CRASH, Cause, ending_of
from raftnet.client.workers.failures import NOTICE
from raftnet.client.workers.interrupting import interruptibly
from raftnet.tasks.calls import checked_fields
from raftnet.tasks.delivery.oncommit import TIMER, promote_committed
from raftnet.tasks.running.retrying import unknown_task_error
from raftnet.tasks.running.run import Definition, Owner, Run, is_async
from raftnet.tasks.serialization.signatures import UNTYPED

NAMES = (NOTICE, TIMER)
_UNKNOWN = Definition(lambda: None, UNTYPED, False)
_STARTS_MAX = 2
_ABORTED = (CRASH.encode(), ending_of(Cause.TIME_LIMIT).reason.encode())


def run_of(message: LeasedMessage, body: dict[str, Any], app: Owner,
           known: Mapping[str, Definition]) -> Run:
    """Return the run of a message whose task the app does not declare."""
    if body["task"] == NOTICE:
        return _FailureRun(message, body, app, known)
    if body["task"] == TIMER:
        return _TimerRun(message, body, app)
    return unable_run(message, body, app, unknown_task_error(f"{body['task']!r:.100}"))


def unable_run(message: LeasedMessage, body: dict[str, Any], app: Owner, error: Exception) -> Run:
    """Return a run that fails with this error, and leaves the job to a worker with other code."""
    return Run(_UNKNOWN, message, body, app, {}, error)


class _TimerRun(Run):
    def __init__(self, message: LeasedMessage, body: dict[str, Any], app: Owner) -> None:
        def promote(*ids: int) -> None:
            promote_committed(message.client, message.queue, list(ids))

        super().__init__(Definition(promote, UNTYPED, False), message, body, app, {})
        self._hooks = None


class _FailureRun(Run):
    """A call of `on_failure`, in which `current()` is the job that has failed. It never becomes a
    dead letter itself, because a redrive would then report the failure of a job that succeeds."""

    def __init__(self, message: LeasedMessage, body: dict[str, Any], app: Owner,
                 known: Mapping[str, Definition]) -> None:
        failed = checked_fields(body.get("job"))
        if list(map(type, body["args"])) != [int, int, str]:
            raise Reject(f"the args of {NOTICE} must be an id, an attempt and a reason")
        if (task := known.get(failed["task"])) is None or task.on_failure is None:
            raise LookupError(f"this worker has no on_failure for {failed['task']!r:.100}")
        id, attempt, self._reason = body["args"]
        super().__init__(Definition(task.on_failure, task.signature, is_async(task.on_failure)),
                         message, failed, app, known)
        self._identity, self._hooks = (id, attempt), None
        self._parent = None
        self._has_conditions = message.deliveries > _STARTS_MAX

    def _call_function(self) -> Any:
        return interruptibly(self.task.function, self.job, self._reason)

    def _check_conditions(self) -> None:
        message = self.message
        for found in message.client.queue(message.queue).inspect(1, id=message.id)[1]:
            if sum(event.text.startswith(_ABORTED) for event in found.history) >= _STARTS_MAX:
                message.ack()
                warn(f"on_failure of job {self.job.id} is given up after {_STARTS_MAX} crashes or "
                     "time limits")

    def _fail(self, error: BaseException) -> None:
        if not (self.control.forced or self.message.settled
                or self.control.ending(self.message, error).verb == "release"):
            with contextlib.suppress(RaftnetError):
                self.message.ack()
