"""Jobs: submitting one, and waiting for its result.

The cluster stores a job's *outcome* in a key: the state "pending", "done" or "failed", with the
result or the reason. Without that key, the state is "unknown". A *watch* is a request that waits
for a key to change. Operations are generators that yield requests and are sent their results.
"""

import contextlib
import math
from collections.abc import Callable
from typing import Any, NamedTuple, NoReturn, Self

from raftnet.client.calls import cancelling, enqueues, keys, messages, sendrole, workflows
from raftnet.client.calls.operation import Command, Question, Steps
from raftnet.client.calls.state import CallerState
from raftnet.client.core.clocks import clock
from raftnet.client.values.arguments import check_callback, flag
from raftnet.client.values.checks import check_ids, milliseconds
from raftnet.client.values.events import event_data
from raftnet.client.values.messages import KeyItem
from raftnet.client.values.options import Delay, Tag
from raftnet.client.values.results import (
    JobOutcome,
    JobProgress,
    ParseFloat,
    read_result,
)
from raftnet.client.values.times import Time
from raftnet.client.values.unstarted import Unstarted
from raftnet.errors import (
    JobError,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.wire import jobs, listings
from raftnet.wire.auth import Role
from raftnet.wire.frames import Kind
from raftnet.wire.reservedkeys import JobKeys
from raftnet.wire.watches import WatchWhat, decode_watch_event, encode_watch

_PROGRESS_S = 1.0  # the time limit for reading a job's progress, which is added to a wait
_FIRST_WATCH_S = 1.0  # after this time without an event, a read checks the cluster
_REASON_SHOWN_MAX = 300
_NO_PROGRESS = JobProgress()


def submit(
    job: Callable[[int], Any],
    queue: bytes,
    message: str | bytes,
    priority: int,
    delay_s: Delay,
    ttl_s: Time,
    dedup: Tag | None,
    group: Tag | None,
    keep_s: Time,
) -> Command[Any]:
    """Enqueue a job whose result is kept for `keep_s`. The command's result is `job(id)`, the
    object that represents the job."""
    if not milliseconds(keep_s, "keep_s"):
        raise MalformedError("keep_s must be above 0: use enqueue for a message without a result")
    enqueue = enqueues.enqueue(queue, message, priority, delay_s, ttl_s, dedup, group, keep_s)
    return enqueue._replace(read=lambda status, payload: job(enqueue.read(status, payload)))


def deadline_after(timeout_s: Time | None) -> float:
    """Return the time by `clock()` at which a wait that begins now ends."""
    if timeout_s is None or timeout_s == math.inf:
        return math.inf
    return clock() + milliseconds(timeout_s, "timeout_s") / 1000


def can_only_send(client: Any) -> bool:
    """Return whether the client's token has the role send. This is false until it has connected."""
    return client._nodes.grant.role == Role.SEND


def job_error(
    queue: bytes, id: int, outcome: JobOutcome, progress: JobProgress = _NO_PROGRESS
) -> JobError:
    """Return the error for a job that has failed, is unknown or is still pending."""
    reason = outcome.data.decode("utf-8", "surrogateescape")
    text = f"failed: {reason[:_REASON_SHOWN_MAX]!r}"
    if outcome.state == "unknown":
        text = "is unknown: check its queue and id, or submit jobs with a longer keep time"
    elif outcome.state == "pending":
        reason = progress.reason
        text = f"is still pending: {progress.text or 'wait longer'}"
    name = queue.decode("utf-8", "surrogateescape")
    return JobError(f"job {id} of the queue {name!r} {text}", outcome.state, reason)


class JobBase:
    """The operations that Job and AsyncJob share."""

    def __init__(self, client: Any, queue: bytes, message_id: int) -> None:
        (self.id,) = check_ids([message_id])
        self._client = client
        self._queue = queue.decode("utf-8", "surrogateescape")  # the queue's name as text
        self._queue_bytes = queue
        self._key = jobs.job_key(queue, self.id)  # the key with the job's outcome

    def __repr__(self) -> str:
        return f"{type(self).__name__}(queue={self._queue!r}, id={self.id})"

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            f"cannot pickle {self!r}, because its client may hold a token: pass "
            "job.id instead, and call queue.job(id) in the other process"
        )

    def __copy__(self) -> Self:
        other = object.__new__(type(self))
        vars(other).update(vars(self))
        return other

    def __deepcopy__(self, memo: dict[int, Any]) -> Self:
        return self.__copy__()  # the copy uses the same client

    def _state(self) -> Steps[str]:
        outcome = yield from self._outcome(timeout_s=0)
        return outcome.state

    def _outcome(self, timeout_s: Time | None) -> Steps[JobOutcome]:
        """Wait until the job has ended, or until the time is up, and return its outcome."""
        return self._outcome_by(deadline_after(timeout_s))

    def _outcome_by(self, deadline: float) -> Steps[JobOutcome]:
        """Like `_outcome`, but wait until `clock()` reaches `deadline`.

        A short job needs only the first watch. After that, reads alternate with watches. Unlike a
        watch, a read follows a move to another shard, and raises an error if the cluster is
        unreachable.
        """
        seen = None  # the newest outcome that was read, with its log index
        first_wait_s = min(deadline - clock(), self._client.timeout_s, _FIRST_WATCH_S)
        if first_wait_s > 0:
            # From index 0, a watch returns as soon as the job is not pending.
            seen = yield _watch(self._key, from_index=0, wait_s=first_wait_s)
        if seen is None:  # there was no watch, or it has timed out
            seen = yield _read(self._key)
        while seen.outcome.state == "pending":
            left_s = deadline - clock()
            if left_s <= 0:
                break
            changed = yield _watch(self._key, seen.log_index, left_s)
            if changed is not None and changed.outcome.state != "pending":
                return changed.outcome
            if clock() < deadline:
                seen = yield _read(self._key)
        return seen.outcome

    def _result(self, timeout_s: Time | None, parse_float: ParseFloat) -> Steps[Any]:
        """Wait for the job, and return its decoded result. Raises JobError if the job has failed,
        is unknown, or is still pending after `timeout_s`."""
        check_callback(parse_float, "parse_float")
        outcome = yield from self._outcome(timeout_s)
        if outcome.state == "done":
            return read_result(outcome.data, parse_float or None)
        raise (yield from self._error(outcome))

    def _error(self, outcome: JobOutcome) -> Steps[JobError]:
        """Return the error for an outcome without a result, with the progress of a pending job."""
        progress = _NO_PROGRESS
        if outcome.state == "pending":
            progress = yield from self._progress()
        return job_error(self._queue_bytes, self.id, outcome, progress)

    def _progress(self) -> Steps[JobProgress]:
        """Return why the job is still pending: its attempt, its last failure, and a line of text.

        These come from the job's message. The result is empty if the message is gone, or cannot be
        read within _PROGRESS_S or with the client's token.
        """
        if can_only_send(self._client):
            return JobProgress()
        deadline = clock() + _PROGRESS_S
        query = listings.Query(self._queue_bytes, messages.STATES["all"], self.id, body_bytes_max=0)
        try:
            # The time limit is `timeout_s + wait_s`, so a negative `wait_s` cuts it to _PROGRESS_S.
            page = yield messages.read_page(
                query, wait_s=min(_PROGRESS_S - self._client.timeout_s, 0.0)
            )
        except NoAnswerError, RefusedError:
            return JobProgress()
        if not page.messages:
            return JobProgress()
        message = page.messages[0]
        progress = JobProgress.of(message, page.now_ms)
        if message.waiting:  # it was released with a delay
            # If a worker did that because it could not start the job, this key has its error.
            key = JobKeys(self._queue, self.id).unstarted
            item = yield from self._get_before(key, deadline)
            unstarted = Unstarted.of(item)
            if unstarted.is_current:  # the delay that this worker has set is not over yet
                # The line of text reads "it waits for a worker that can start it; ...".
                return JobProgress(progress.attempt, unstarted.reason, f"it {unstarted.text}")
        progress.running = message.state == "leased"
        return progress

    def _progress_with_value(self) -> Steps[JobProgress]:
        """Return the job's progress, with the value that it has last reported, if there is one."""
        deadline = clock() + _PROGRESS_S
        progress = yield from self._progress()
        if can_only_send(self._client):
            return progress
        # The key may be unreadable, or hold a value that raftnet has not written.
        with contextlib.suppress(RaftnetError, LookupError, TypeError):
            item = yield from self._get_before(JobKeys(self._queue, self.id).progress, deadline)
            if item:
                progress.value = item.json()["value"]
        return progress

    def _get_before(self, key: str, deadline: float) -> Steps[KeyItem | None]:
        """Read a key. Returns None if it is absent, or cannot be read before `clock()` reaches
        `deadline`."""
        with contextlib.suppress(RaftnetError):
            left_s = deadline - clock()
            if left_s > 0:
                # The time limit is `timeout_s + wait_s`. A negative `wait_s` cuts it to `left_s`.
                wait_s = min(left_s - self._client.timeout_s, 0.0)
                get = keys.get(key, local=None)  # from the leader
                return (yield get._replace(wait_s=wait_s))
        return None

    def _send(self, name: str, value: object, nonce: str) -> Steps[bool]:
        """Send a workflow job the event `name`, which it may be waiting for. Return whether the
        event was stored.

        A value that is bytes must be JSON already. Any other value is converted to JSON. `nonce` is
        a random text. If the job has no inbox key yet, `nonce` becomes the new inbox's unique id.
        """
        data = event_data(value)
        job = JobKeys(self._queue, self.id)
        return _send_event(self._client._caller, job, name, data, nonce)

    def _cancel(self, running: bool) -> Steps[bool]:
        """Cancel the job, and return whether that has succeeded. With `running`, a job that has
        started is asked to stop."""
        caller = self._client._caller
        if flag(running, "running"):
            outcomes = yield from cancelling.cancel_running(caller, self._queue, self.id)
        else:
            outcomes = yield from messages.cancel(caller, self._queue_bytes, self.id)
        uncancelled_ids = outcomes.failed
        return not uncancelled_ids


def _send_event(
    caller: CallerState, job: JobKeys, name: str, data: bytes, nonce: str
) -> Steps[bool]:
    with sendrole.needs_write("an event"):
        return (yield from workflows.send_event(caller, job, name, data, nonce))


class _Seen(NamedTuple):
    """A job's outcome as of a log index."""

    outcome: JobOutcome
    log_index: int | None


def _read(key: bytes) -> Question[_Seen]:
    """Read a job's outcome from its key, together with the log index of the read."""
    get = keys.get(key, local=None)

    def read_reply(caller: CallerState, body: bytes) -> _Seen:
        item = get.read(caller, body)
        value = b""
        if item:
            value = item.value
        return _Seen(JobOutcome.of(value), caller.read_index)

    return Question(get.kind, get.body, get.reply_kind, read_reply)


def _watch(key: bytes, from_index: int, wait_s: float) -> Question[_Seen]:
    """Return the request that waits for a job's key to change after the log index `from_index`. The
    request's result is the job's new outcome.

    If `from_index` is 0, the watch begins with the key's current value, and ends at the first value
    that is not "pending". The result is None if `wait_s` ends first.
    """
    watch = encode_watch(False, WatchWhat.KEY, from_index, key)  # False: not a local watch
    while_value = None
    if not from_index:
        while_value = jobs.PENDING  # keep waiting while the key has this value
    return Question(
        Kind.WATCH, watch, Kind.WATCH_EVENT, _read_event, wait_s=wait_s, while_value=while_value
    )


def _read_event(_: CallerState, body: bytes) -> _Seen:
    """Return the job's outcome from a WATCH_EVENT, with the log index at which it holds.

    A watch from index 0 begins with an event for the key's current value. That event has no changes
    if the key is absent. A change has the log index of its own entry. `event_index` is the index up
    to which the node has reported all changes.
    """
    event_index, changes = decode_watch_event(body)
    if not changes:
        return _Seen(JobOutcome.of(b""), event_index)
    return _Seen(JobOutcome.of(changes[0].value), changes[0].index)
