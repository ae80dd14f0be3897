"""Jobs: submitting one, and waiting for its result."""

import contextlib
import math
from collections.abc import Callable
from typing import Any, NamedTuple, NoReturn, Self

from raftnet.client.calls import cancelling, enqueues, keys, messages, workflows
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, Question, Steps
from raftnet.client.core.clocks import clock
from raftnet.client.values.arguments import check_callback, flag
from raftnet.client.values.checks import check_ids, message_data, milliseconds
from raftnet.client.values.messages import KeyItem
from raftnet.client.values.options import Delay, Tag
from raftnet.client.values.payloads import json_data, read_json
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
from raftnet.wire.frames import Kind
from raftnet.wire.reservedkeys import JobKeys
from raftnet.wire.watches import WatchWhat, decode_watch_event, encode_watch

_PROGRESS_S = 1.0  # the most that asking for it adds to a wait
_FIRST_WATCH_S = 1.0  # after this time without an event, a read checks the cluster
_REASON_SHOWN_MAX = 300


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
    """Enqueue a job, and return `job(id)`."""
    if not milliseconds(keep_s, "keep_s"):
        raise MalformedError("keep_s must be above 0: use enqueue for a message without a result")
    sent = enqueues.enqueue(queue, message, priority, delay_s, ttl_s, dedup, group, keep_s)
    return sent._replace(read=lambda status, payload: job(sent.read(status, payload)))


class JobBase:
    """The operations that Job and AsyncJob share."""

    def __init__(self, client: Any, queue: bytes, message_id: int) -> None:
        (self.id,) = check_ids([message_id])
        self._client = client
        self._queue = queue.decode("utf-8", "surrogateescape")
        self._name = queue
        self._key = jobs.job_key(queue, self.id)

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
        return (yield from self._outcome(0)).state

    def _outcome(self, timeout_s: Time | None) -> Steps[JobOutcome]:
        """Wait until the job is no longer pending, or until the time is up.

        A short job needs only the first watch. Unlike a watch, a read follows a move to another
        shard, and raises an error if the cluster is unreachable."""
        end = (
            math.inf
            if timeout_s is None or timeout_s == math.inf
            else clock() + milliseconds(timeout_s, "timeout_s") / 1000
        )
        seen = None
        first_wait_s = min(end - clock(), self._client.timeout_s, _FIRST_WATCH_S)
        if first_wait_s > 0:
            seen = yield _watch(self._key, 0, first_wait_s)
        if seen is None:
            seen = yield _read(self._key)
        while seen.outcome.state == "pending" and (left_s := end - clock()) > 0:
            changed = yield _watch(self._key, seen.log_index, left_s)
            if changed is not None and changed.outcome.state != "pending":
                return changed.outcome
            if clock() < end:
                seen = yield _read(self._key)
        return seen.outcome

    def _result(self, timeout_s: Time | None, parse_float: ParseFloat) -> Steps[Any]:
        check_callback(parse_float, "parse_float")
        state, data = yield from self._outcome(timeout_s)
        if state == "done":
            return read_result(data, parse_float)
        reason = data.decode("utf-8", "surrogateescape")
        text = f"failed: {reason[:_REASON_SHOWN_MAX]!r}"
        if state == "unknown":
            text = "is unknown: check its queue and id, or submit jobs with a longer keep time"
        elif state == "pending":
            _, reason, progress = yield from self._progress()
            text = f"is still pending: {progress or 'wait longer'}"
        raise JobError(f"job {self.id} of the queue {self._queue!r} {text}", state, reason)

    def _progress(self) -> Steps[JobProgress]:
        end = clock() + _PROGRESS_S
        query = listings.Query(self._name, messages.STATES["all"], self.id, body_bytes_max=0)
        try:
            page = yield from messages.read_page(
                query, wait_s=min(_PROGRESS_S - self._client.timeout_s, 0.0)
            )
        except (NoAnswerError, RefusedError):
            return JobProgress()
        if not page.messages:
            return JobProgress()
        progress = JobProgress.of(page.messages[0], page.now_ms)
        if page.messages[0].waiting:
            key = JobKeys(self._queue, self.id).unstarted
            unstarted = Unstarted.of((yield from self._get_before(key, end)))
            if unstarted.is_current:
                return JobProgress(progress.attempt, unstarted.reason, f"it {unstarted.text}")
        progress.running = page.messages[0].state == "leased"
        return progress

    def _progress_with_value(self) -> Steps[JobProgress]:
        end = clock() + _PROGRESS_S
        progress = yield from self._progress()
        with contextlib.suppress(RaftnetError, LookupError, TypeError):  # or a foreign value
            if item := (yield from self._get_before(JobKeys(self._queue, self.id).progress, end)):
                progress.value = item.json()["value"]
        return progress

    def _get_before(self, key: str, end: float) -> Steps[KeyItem | None]:
        """Read a key. Returns None if that fails, or would last beyond this time of `clock`."""
        with contextlib.suppress(RaftnetError):
            if (left_s := end - clock()) > 0:
                wait_s = min(left_s - self._client.timeout_s, 0.0)
                return (yield keys.get(key, None)._replace(wait_s=wait_s))
        return None

    def _send(self, name: str, value: object, nonce: str) -> Steps[bool]:
        data = message_data(value if isinstance(value, bytes) else json_data(None, value), "event")
        if data is value:
            json_data(None, read_json(data, "the event"))  # refuses NaN too
        return workflows.send_event(
            self._client._caller, JobKeys(self._queue, self.id), name, data, nonce
        )

    def _cancel(self, running: bool) -> Steps[bool]:
        caller = self._client._caller
        if flag(running, "running"):
            return not (yield from cancelling.cancel_running(caller, self._queue, self.id)).failed
        return not (yield from messages.cancel(caller, self._name, self.id)).failed


class _Seen(NamedTuple):
    """A job's outcome as of a log index."""

    outcome: JobOutcome
    log_index: int | None


def _read(key: bytes) -> Question[_Seen]:
    get = keys.get(key, None)

    def read_reply(caller: CallerState, body: bytes) -> _Seen:
        item = get.read(caller, body)
        return _Seen(JobOutcome.of(item.value if item else b""), caller.read_index)

    return Question(get.kind, get.body, get.reply_kind, read_reply)


def _watch(key: bytes, from_index: int, wait_s: float) -> Question[_Seen]:
    """Wait for a change after a log index. From index 0, wait while the job is pending."""
    watch = encode_watch(False, WatchWhat.KEY, from_index, key)
    return Question(
        Kind.WATCH,
        watch,
        Kind.WATCH_EVENT,
        _read_event,
        wait_s=wait_s,
        while_value=None if from_index else jobs.PENDING,
    )


def _read_event(_: CallerState, body: bytes) -> _Seen:
    index, changes = decode_watch_event(body)
    if not changes:
        return _Seen(JobOutcome.of(b""), index)
    return _Seen(JobOutcome.of(changes[0].value), changes[0].index)
