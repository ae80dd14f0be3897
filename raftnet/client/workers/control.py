"""Control: the state that a running job shares with its worker, or with `app.testing()`."""

import threading
from collections.abc import Callable

from raftnet.client.values.endings import Cancelled, Ending, SoftTimeLimit
from raftnet.client.values.receipts import LeasedMessage
from raftnet.client.workers.attempts import DEFAULT_POLICY, Cause, ending_of


class Control:
    """The requests to stop one attempt, and the facts that decide how it ends.

    `causes` are the requests so far, and `pending` the exceptions that the job has yet to get.
    `interrupt` delivers them (interrupting.py, asyncstop.py); a job in a thread has none."""

    policy = DEFAULT_POLICY
    exception_cause = Cause.UNABLE      # where the job's exception came from; set by its Run
    was_interrupted = False     # a cancel or soft limit has raised its exception in a plain job
    has_run = True              # false if the message was settled without a call of its task
    pool_wakes_parents = False  # so a child of a gather may leave its acknowledgement to the pool
    is_child = False            # it does that
    forgiven = 0                # attempts before the workflow's last stored step
    queue_backoff_s: float | None = None        # the queue's backoff without those attempts
    ending_without_start: Ending | None = None  # set if this worker could not start the job
    interrupt: Callable[["Control"], None] | None = None
    has_no_signal: Callable[[], bool] | None = None     # since its start; only for the main thread

    def __init__(self) -> None:
        self.causes: list[Cause] = []
        self.pending: list[BaseException] = []

    @property
    def should_stop(self) -> bool:
        return any(cause is not Cause.SHUTDOWN for cause in self.causes)

    @property
    def forced(self) -> Cause | None:
        """The cause that decides the ending, whichever exception the job raises."""
        return next(filter(self.causes.__contains__, (Cause.CANCELLED, Cause.TIME_LIMIT)), None)

    @property
    def cause(self) -> Cause:
        """Why the attempt has ended, if the job has failed or was stopped."""
        return self.forced or self.exception_cause

    @property
    def is_undisturbed(self) -> bool:
        """Whether a sys.exit(0) in this thread is certainly the job's own choice."""
        return not self.causes and (
            self.has_no_signal is None or threading.current_thread() is not threading.main_thread()
            or self.has_no_signal())

    def stop(self, cause: Cause) -> None:
        """Note a request, once. Any thread may call this."""
        if cause in self.causes or Cause.CANCELLED in self.causes:      # let it clean up
            return
        self.causes.append(cause)
        if cause in (Cause.CANCELLED, Cause.SOFT_LIMIT):
            self.pending[:] = [Cancelled("the job was cancelled") if cause is Cause.CANCELLED
                               else SoftTimeLimit("the job has exceeded its soft limit")]
            if (interrupt := self.interrupt) is not None:
                interrupt(self)

    def take(self) -> BaseException | None:
        """Return the pending exception. Only one caller gets it."""
        try:
            return self.pending.pop()
        except IndexError:
            return None

    def ending(self, message: LeasedMessage, error: BaseException | None) -> Ending:
        """Return how to settle the message of a job that has failed or was stopped."""
        if self.ending_without_start is not None and self.forced is not Cause.CANCELLED:
            return self.ending_without_start
        ending = ending_of(self.cause, error, self.policy, message.deliveries, message.delivery,
                           self.forgiven)
        if ending.verb == "nack" and ending.delay_s is None:
            return ending._replace(delay_s=self.queue_backoff_s)
        return ending


def control_of(message: LeasedMessage) -> Control:
    """Return the Control of a message's job."""
    if message._control is None:
        message._control = Control()
    return message._control
