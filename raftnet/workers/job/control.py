"""Control: the state that a running job shares with its worker, or with `app.testing()`.

A *stop request* asks a job to end early, and has a Cause. A cancel and a soft limit also raise an
exception inside the job. That exception is *pending* until it has been delivered to the job.
"""

import threading
from collections.abc import Callable
from typing import Any

from raftnet.client.values.endings import Cancelled, Ending, SoftTimeLimit
from raftnet.client.values.receipts import LeasedMessage
from raftnet.workers.attempts import DEFAULT_POLICY, Cause, ending_of


class Control:
    """The requests to stop one attempt, and the facts that decide how the attempt ends."""

    # Every job gets a Control, so the defaults are class attributes, which cost nothing to set up.
    policy = DEFAULT_POLICY
    # The Cause if the job raises an exception, such as RAISED. A task's Run sets this.
    exception_cause = Cause.UNABLE
    # Whether a cancel or a soft limit has raised its exception in a plain job.
    was_interrupted = False
    # False if the message was settled without a call of its task.
    has_run = True
    # Whether the attempt is over. A thread or an asyncio task that it has started may continue with
    # a copy of its context variables, and serve other jobs. Those variables then no longer apply.
    has_ended = False
    # A workflow's stored entries, once its run has read them. The history's steps come from them.
    entries: dict[str, Any] | None = None
    # Whether a child of a gather may leave its acknowledgement to the pool, which then wakes the
    # parent.
    pool_wakes_parents = False
    # Whether this job is such a child, and leaves its acknowledgement to the pool.
    is_child = False
    # A task's result as JSON, once its Run has checked the size. The worker sends these bytes.
    result_json = b""
    # The number of earlier attempts that count for neither retries nor backoff, such as those
    # before a workflow's last stored step.
    forgiven = 0
    # The queue's backoff, computed without the forgiven attempts. None lets the nodes compute it.
    queue_backoff_s: float | None = None
    # How to settle the message if this worker could not start the job.
    ending_without_start: Ending | None = None
    # Delivers the pending exception (interrupting.py, asyncstop.py). None for a job in a thread.
    interrupt: Callable[[Control], None] | None = None
    # Returns whether no signal has arrived since the job's start. Only the main thread may call it.
    has_no_signal: Callable[[], bool] | None = None

    def __init__(self) -> None:
        self.causes: list[Cause] = []  # of the stop requests so far
        # The pending exception, if any. It is in a list so that `take` can remove it atomically.
        self.pending: list[BaseException] = []

    @property
    def should_stop(self) -> bool:
        """Whether there is a stop request other than the pool's shutdown."""
        return any(cause is not Cause.SHUTDOWN for cause in self.causes)

    @property
    def forced_cause(self) -> Cause | None:
        """CANCELLED or TIME_LIMIT if the job was told to stop for that cause, otherwise None.

        Such a cause decides how the attempt ends, whichever exception the job raises.
        """
        if Cause.CANCELLED in self.causes:
            return Cause.CANCELLED
        if Cause.TIME_LIMIT in self.causes:
            return Cause.TIME_LIMIT
        return None

    @property
    def cause(self) -> Cause:
        """Why the attempt has ended, if the job has failed or was stopped."""
        if self.ending_without_start is not None and self.forced_cause is not Cause.CANCELLED:
            return self.exception_cause  # a job that never started has exceeded no time limit
        return self.forced_cause or self.exception_cause

    @property
    def is_undisturbed(self) -> bool:
        """Whether the job has had no stop request, and no signal that may have interrupted it.

        Only then is a sys.exit(0) in the calling thread certainly the job's own choice.
        """
        if self.causes:
            return False
        if self.has_no_signal is None:  # nobody counts signals, as in `app.testing()`
            return True
        if threading.current_thread() is not threading.main_thread():
            return True  # signal handlers run only in the main thread
        return self.has_no_signal()

    def stop(self, cause: Cause) -> None:
        """Record a stop request, and interrupt the job for a cancel or a soft limit.

        A repeated request is ignored. Any thread may call this.
        """
        if cause in self.causes:
            return
        if Cause.CANCELLED in self.causes:  # a cancelled job may clean up undisturbed
            return
        self.causes.append(cause)

        if cause is Cause.CANCELLED:
            self.pending[:] = [Cancelled("the job was cancelled")]
        elif cause is Cause.SOFT_LIMIT:
            self.pending[:] = [SoftTimeLimit("the job has exceeded its soft limit")]
        else:
            return
        interrupt = self.interrupt  # read once, because the job's thread may reset it
        if interrupt is not None:
            interrupt(self)

    def take(self) -> BaseException | None:
        """Remove and return the pending exception, or return None. Only one caller gets it."""
        try:
            return self.pending.pop()
        except IndexError:
            return None

    def ending(self, message: LeasedMessage, error: BaseException | None) -> Ending:
        """Return how to settle the message of a job that has failed or was stopped."""
        if self.ending_without_start is not None and self.forced_cause is not Cause.CANCELLED:
            return self.ending_without_start
        ending = ending_of(
            self.cause,
            error,
            self.policy,
            attempt=message.deliveries,
            seed=message.delivery,
            forgiven=self.forgiven,
        )
        if ending.verb == "nack" and ending.delay_s is None:  # the queue's backoff applies
            return ending._replace(delay_s=self.queue_backoff_s)
        return ending


def control_of(message: LeasedMessage) -> Control:
    """Return the Control of a message's job, and create it if the message has none."""
    if message._control is None:
        message._control = Control()
    return message._control
