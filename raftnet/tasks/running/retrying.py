"""The two cases in which a worker applies the queue's retry settings itself.

The nodes count every failed delivery. But a job that a worker cannot start must use no attempt, and
a workflow's count starts again with each stored step.
"""

import time

from raftnet.client import LeasedMessage, RaftnetError
from raftnet.client.calls.retrying import may_heal
from raftnet.client.values.endings import FULL_DELAY_S, Ending, ending_after
from raftnet.client.values.settings import Settings
from raftnet.client.values.unstarted import Unstarted
from raftnet.tasks.workflows.checkpoints import DAY_S
from raftnet.wire.reservedkeys import JobKeys

_DOUBLINGS_MAX = 63
_UNKNOWN_TASK_MARK = "raftnet_unknown_task"


def unknown_task_error(quoted_name: str) -> LookupError:
    """Return the error for a message whose task this worker does not have. It has a mark instead of
    a class of its own, because reasons and Django's records name the class."""
    error = LookupError(f"this worker has no task {quoted_name}")
    setattr(error, _UNKNOWN_TASK_MARK, True)
    return error


def is_unknown_task(error: BaseException) -> bool:
    return type(error) is LookupError and hasattr(error, _UNKNOWN_TASK_MARK)


def ending_without_start(message: LeasedMessage, error: BaseException) -> Ending | None:
    """Return how to settle a job that this worker cannot start, but another one may. It is released
    with the queue's backoff, up to the delivery limit. None means that the usual rules apply."""
    failure = ending_after(error, with_place=True)
    if failure.verb != "nack":
        return None
    try:
        return _count_unstarted(message, failure.reason)
    except RaftnetError as problem:
        if may_heal(problem):
            return Ending("release", FULL_DELAY_S, failure.reason)
        return None     # without a count, the job would never end


def _count_unstarted(message: LeasedMessage, reason: str) -> Ending:
    client = message.client
    key = JobKeys(message.queue, message.id).unstarted
    deliveries = Unstarted.of(client.kv_get(key)).deliveries + 1
    settings = client.queue(message.queue).describe().settings
    if 0 < settings["delivery_limit"] <= deliveries:
        client.execute([{"delete": key}])
        return Ending("reject", 0.0, reason)
    delay_s = _backoff_s(settings, deliveries)
    record = Unstarted(deliveries, reason, time.time() + delay_s)
    client.execute([{"put": key, "json": record._asdict(), "ttl": delay_s + DAY_S}])
    return Ending("release", delay_s, reason)


def queue_backoff_s(message: LeasedMessage, failures: int) -> float | None:
    """Return the queue's delay after so many failures, or None if it cannot be read."""
    try:
        return _backoff_s(message.client.queue(message.queue).describe().settings, failures)
    except RaftnetError:
        return None


def _backoff_s(settings: Settings, failures: int) -> float:
    doubled_s = settings["backoff"] * 2 ** min(failures - 1, _DOUBLINGS_MAX)
    return min(doubled_s, settings["backoff_max"])
