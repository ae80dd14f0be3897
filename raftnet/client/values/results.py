"""The results of jobs: as a consumer sends them, and as the submitter reads them."""

from collections.abc import Callable
from typing import Any, NamedTuple, NoReturn

from raftnet.client.values.checks import reason_text
from raftnet.client.values.endings import reason_of
from raftnet.client.values.payloads import json_data
from raftnet.errors import ErrorCode, MalformedError, RaftnetError, RefusedError
from raftnet.input.jsonbounds import parse_json
from raftnet.limits import WireConfig
from raftnet.wire import jobs
from raftnet.wire.commands import Status
from raftnet.wire.listings import Listed
from raftnet.wire.queueresults import Reason
from raftnet.wire.text.describevalues import readable_duration

ParseFloat = Callable[[str], Any] | None
RESULT_BYTES_MAX = WireConfig().message_bytes_max - jobs.STATE_BYTES_MAX
# The events in a message's history that are failures, each with a text for when it has none.
_DEFAULT_REASONS: dict[int, str] = {
    Reason.NACKED: "no reason given",
    Reason.REJECTED: "rejected",
    Reason.LEASE_EXPIRED: "lease expired",
}


class JobResult(NamedTuple):
    """The result of a job, or the reason for its failure, as a worker pool sends it in the ack."""

    data: bytes
    failed: bool = False

    @classmethod
    def of(cls, value: object) -> JobResult:
        """Return the result for a function's return value, or a failure if it cannot be stored."""
        try:
            return cls(as_json(value))
        except RaftnetError as error:
            return cls.failure(str(error))
        except BaseException as error:  # noqa: BLE001  # from the value's own methods
            return cls.failure(f"the result is not JSON: {reason_of(error)}")

    @classmethod
    def failure(cls, reason: str) -> JobResult:
        """Return a failure with this reason, which is cut if it is too long."""
        return cls(reason_text(reason), failed=True)


class JobOutcome(NamedTuple):
    """The state of a job, with its result or the reason for its failure.

    `state`: "pending", "done", "failed", or "unknown" if the cluster stores nothing about the job.
    `data`: the result's bytes if the job is done, and the reason if it has failed.
    """

    state: str
    data: bytes

    @classmethod
    def of(cls, value: bytes) -> JobOutcome:
        """Decode the value of a job's key. An absent key has the value b"", and is "unknown"."""
        state, data = jobs.decode_job_value(value)
        if state not in (jobs.PENDING, jobs.DONE, jobs.FAILED):
            return cls("unknown", b"")
        return cls(state.decode(), data)


class _Progress(NamedTuple):
    attempt: int = 0
    reason: str = ""
    text: str = ""


class JobProgress(_Progress):
    """Why a job is pending: a tuple of `attempt`, `reason` and `text`.

    `attempt`: the number of the running attempt, or else of the last one; 0 before the first.
    `reason`: why the job last failed, or "" if it has not failed.
    `text`: the job's situation in one line, for people.

    Two further attributes are not items of the tuple:

    `value`: the task's newest `report`, or None.
    `running`: whether a worker pool or another consumer has the job.
    """

    value: Any = None
    running = False

    @classmethod
    def of(cls, message: Listed, now_ms: int) -> JobProgress:
        """Return the progress of the job with this message. `now_ms` is the cluster's time."""
        attempt = message.deliveries  # the running or last attempt; 0 before the first
        wait_ms = max(message.due_ms - now_ms, 0)
        wait = readable_duration((wait_ms + 999) // 1000 * 1000)  # rounded up to whole seconds
        texts_by_state = {
            "leased": f"attempt {attempt} is running",
            "delayed": f"attempt {attempt + 1} is due in {wait}",
            "behind": "it waits for earlier messages of its group",
            "ready": f"attempt {attempt + 1} is ready",
        }
        text = texts_by_state[message.state]

        # The keys of _DEFAULT_REASONS are the kinds of event that are failures.
        failures = [event for event in message.history if event.reason in _DEFAULT_REASONS]
        reason = ""
        if failures:
            last = failures[-1]
            reason = last.text.decode("utf-8", "replace") or _DEFAULT_REASONS[last.reason]
            text = f"attempt {last.deliveries} failed with {reason!r}, and {text}"
        elif message.state == "ready":
            text = "no worker has taken it; check that its queue has workers, and is not paused"
        if message.waiting:  # it was released with a delay, which is no failure
            text = f"it is waiting, and runs again within {wait}"
        return cls(attempt, reason, text)


def as_json(value: object) -> bytes:
    """Encode a result as JSON. Raises MalformedError, or RefusedError if it is too large."""
    try:
        return check_size(json_data(None, value))
    except MalformedError as error:
        raise MalformedError(
            f"the result is not JSON ({error.__cause__}): use only dicts, lists, "
            "strings, finite numbers, booleans and None"
        ) from error


def check_size(result: bytes) -> bytes:
    """Return the encoded result unchanged. Raises RefusedError if it is too large for a job's
    key."""
    if len(result) > RESULT_BYTES_MAX:
        raise RefusedError(
            ErrorCode.TOO_LARGE,
            f"the result is too large: {len(result)} bytes "
            f"(maximum: {RESULT_BYTES_MAX}); store it elsewhere, and return its "
            "location",
            status=Status.LIMIT,
            limit="message_bytes_max",
        )
    return result


def read_result(data: bytes, parse_float: ParseFloat = None) -> Any:
    """Decode a stored result as JSON.

    Returns None for an empty result, and the plain text for one that is not JSON. `parse_float` is
    as for `json.loads`; by default, numbers with a fraction become floats.
    """
    try:
        text = data.decode("utf-8", "surrogatepass")
        return parse_json(text, levels_max=None, parse_constant=_refuse, parse_float=parse_float)
    except ValueError:
        return data.decode("utf-8", "surrogateescape") or None


def _refuse(constant: str) -> NoReturn:
    """Raise ValueError for NaN and Infinity, which `json.loads` would accept."""
    raise ValueError(f"{constant} is not JSON")
