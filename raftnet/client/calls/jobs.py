"""Jobs: submitting one, and waiting for its result."""

import math
from collections.abc import Callable
from typing import Any

from raftnet.client.calls import enqueues, keys
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, Question, Steps
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import check_ids, milliseconds
from raftnet.client.values.results import JobOutcome, read_result
from raftnet.client.values.times import Time
from raftnet.errors import JobError, MalformedError
from raftnet.wire import jobs
from raftnet.wire.frames import Kind
from raftnet.wire.watches import WatchWhat, encode_watch

_ADVICE = {"pending": "is still pending: wait longer, or check that its queue has workers",
           "unknown": "is unknown: check its queue and id, or submit jobs with a longer keep time"}
_REASON_SHOWN_MAX = 300


def submit(job: Callable[[int], Any], queue: bytes, message: str | bytes, priority: int,
           delay_s: Time, ttl_s: Time, dedup: str | bytes | None, group: str | bytes | None,
           keep_s: Time) -> Command[Any]:
    """Enqueue a job, and return `job(id)`."""
    if not milliseconds(keep_s, "keep_s"):
        raise MalformedError("keep_s must be above 0: use enqueue for a message without a result")
    sent = enqueues.enqueue(queue, message, priority, delay_s, ttl_s, dedup, group, keep_s)
    return Command(sent.command, lambda status, payload: job(sent.read(status, payload)))


class JobBase:
    """The operations that Job and AsyncJob share."""

    def __init__(self, client: Any, queue: bytes, message_id: int) -> None:
        (self.id,) = check_ids([message_id])
        self._client = client
        self._queue = queue.decode("utf-8", "surrogateescape")
        self._key = jobs.job_key(queue, self.id)

    def __repr__(self) -> str:
        return f"{type(self).__name__}(queue={self._queue!r}, id={self.id})"

    def _state(self) -> Steps[str]:
        return (yield from self._outcome(0)).state

    def _outcome(self, timeout_s: Time | None) -> Steps[JobOutcome]:
        """Read the job's key. While the job is pending, watch the key from that read's index."""
        end = (math.inf if timeout_s is None or timeout_s == math.inf
               else clock() + milliseconds(timeout_s, "timeout_s") / 1000)
        while True:
            found, index = yield _read_with_index(self._key)
            if found.state == "pending" and (left_s := end - clock()) > 0:
                watch = encode_watch(False, WatchWhat.KEY, index, self._key)
                found = (yield Question(Kind.WATCH, watch, Kind.WATCH_EVENT, _read_change,
                                        wait_s=left_s)) or found
            if found.state != "pending" or clock() >= end:
                return found

    def _result(self, timeout_s: Time | None) -> Steps[Any]:
        state, data = yield from self._outcome(timeout_s)
        if state == "done":
            return read_result(data)
        reason = data.decode("utf-8", "surrogateescape")
        text = _ADVICE.get(state) or f"failed: {reason[:_REASON_SHOWN_MAX]!r}"
        raise JobError(f"job {self.id} of the queue {self._queue!r} {text}", state, reason)


def _read_with_index(key: bytes) -> Question[tuple[JobOutcome, int | None]]:
    get = keys.get(key, None)

    def read(caller: CallerState, body: bytes) -> tuple[JobOutcome, int | None]:
        item = get.read(caller, body)
        return JobOutcome.of(item.value if item else b""), caller.read_index

    return Question(get.kind, get.body, get.reply_kind, read)


def _read_change(_: CallerState, value: bytes) -> JobOutcome:
    return JobOutcome.of(value)
