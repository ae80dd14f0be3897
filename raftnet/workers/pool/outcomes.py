"""How the figures and the history count a job that has left its pool."""

from raftnet.client.values.endings import CANCELLED
from raftnet.wire.queueresults import Outcome
from raftnet.workers.activity.figures.tally import REASON_CHARACTERS_MAX, RETRY_AFTER_ERROR, Failure
from raftnet.workers.attempts import Cause
from raftnet.workers.core.jobs import Job

_TICK_FIELD = b', "tick": "'  # a schedule's message has this field near its end
_TICK_TAIL_BYTES = 40
_STATE_AFTER = {"nack": "retrying", "release": "waiting"}  # by the verb that settles a message
_SHUTDOWNS = (Cause.SHUTDOWN, Cause.INTERRUPTED)


def outcome_of(job: Job) -> str:
    """Return how the figures count the attempt of a job that has left the pool.

    done          The job has succeeded.
    failed        The job has failed, whether it is retried or becomes a dead letter.
    retry         The function has asked for a retry, for example by raising Retry.
    waiting       The job has released its message to continue later, as a workflow does.
    cancelled     Somebody has cancelled the job.
    interrupted   Something else has ended the attempt, such as a shutdown or an expired lease.

    `raise Retry from error` has the outcome RETRY_AFTER_ERROR.

    `job.outcome` is a different thing: the cluster's answer to settling the message. Its value DONE
    means that the command was executed, also for a nack.
    """
    assert job.ending is not None
    verb = job.ending.verb
    if job.ending == CANCELLED:
        return "cancelled"
    if job.is_cancelled and not job.is_acknowledged:
        return "cancelled"
    if job.outcome == Outcome.DEAD_LETTERED:
        return "failed"
    if job.outcome != Outcome.DONE:  # the lease has expired, or the request was refused
        return "interrupted"

    if verb == "ack":
        # The job has a traceback if the function acknowledged the message itself and then raised.
        # It has a failed result if its return value could not be stored.
        has_failed_result = job.result is not None and job.result.failed
        if job.trace or has_failed_result:
            return "failed"
        return "done"
    if verb == "nack":
        if job.cause in _SHUTDOWNS:
            return "interrupted"
        if job.chose_ending and job.trace:
            return RETRY_AFTER_ERROR
        if job.chose_ending:
            return "retry"
    # A release with a traceback is a failure: the worker could not start the job.
    if verb == "release" and not job.trace:
        if job.is_waiting:
            return "waiting"
        return "interrupted"
    # Mostly an ordinary nack after an exception, a crash or a time limit, so the job is retried.
    # A reject also ends here if the queue has no dead-letter queue.
    return "failed"


def reason_of(job: Job) -> str:
    """Return the text that says why a job has failed."""
    if job.result is not None and job.result.failed:
        return job.result.data.decode(errors="replace")
    if job.ending is not None and job.ending.reason:
        return job.ending.reason[:REASON_CHARACTERS_MAX]
    last_line = job.trace.rstrip().rpartition("\n")[2]
    return last_line[:REASON_CHARACTERS_MAX] or "no reason given"


def failure_of(job: Job) -> Failure:
    """Return the facts that the figures keep of a failed job."""
    message = job.message
    is_tick = bool(message.group) and _TICK_FIELD in message.data[-_TICK_TAIL_BYTES:]
    is_retried = job.outcome == Outcome.DONE
    return Failure(message.id, reason_of(job), is_tick and is_retried, _state_of(job))


def _state_of(job: Job) -> str:
    """Return the state in which a failure has left its job."""
    assert job.ending is not None
    if job.outcome == Outcome.DEAD_LETTERED:
        return "dead"
    return _STATE_AFTER.get(job.ending.verb, "finished")
