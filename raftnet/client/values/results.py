"""The results of jobs: as a consumer sends them, and as the submitter reads them."""

import json
from collections.abc import Callable
from typing import Any, NamedTuple, NoReturn

from raftnet.client.values.checks import reason_text
from raftnet.client.values.endings import reason_of
from raftnet.client.values.payloads import json_data
from raftnet.config import WireConfig
from raftnet.errors import ErrorCode, MalformedError, RaftnetError, RefusedError
from raftnet.wire import jobs
from raftnet.wire.commands import Status
from raftnet.wire.listings import Listed
from raftnet.wire.queueresults import Reason
from raftnet.wire.text.describevalues import readable_duration

ParseFloat = Callable[[str], Any] | None
RESULT_BYTES_MAX = WireConfig().message_bytes_max - jobs.STATE_BYTES_MAX
_FAILURES: dict[int, str] = {
    Reason.NACKED: "no reason given",
    Reason.REJECTED: "rejected",
    Reason.LEASE_EXPIRED: "lease expired",
}


class JobResult(NamedTuple):
    """The result of a job, or the reason for its failure, as a worker pool sends it in the ack."""

    data: bytes
    failed: bool = False

    @classmethod
    def of(cls, value: object) -> "JobResult":
        """Return the result for a function's return value, or a failure if it cannot be stored."""
        try:
            return cls(as_json(value))
        except RaftnetError as error:
            return cls.failure(str(error))
        except BaseException as error:  # noqa: BLE001  # from the value's own methods
            return cls.failure(f"the result is not JSON: {reason_of(error)}")

    @classmethod
    def failure(cls, reason: str) -> "JobResult":
        """Return a failure with a short reason."""
        return cls(reason_text(reason), True)


class JobOutcome(NamedTuple):
    """The `state` of a job: "pending", "done", "failed" or "unknown". `data` is the result if it is
    done, and the reason if it has failed."""

    state: str
    data: bytes

    @classmethod
    def of(cls, value: bytes) -> "JobOutcome":
        """Decode the value of a job's key. An absent key has the value b""."""
        state, data = jobs.decode_job_value(value)
        is_known = state in (jobs.PENDING, jobs.DONE, jobs.FAILED)
        return cls(state.decode(), data) if is_known else cls("unknown", b"")


class _Progress(NamedTuple):
    attempt: int = 0
    reason: str = ""
    text: str = ""


class JobProgress(_Progress):
    """Why a job is pending. `attempt` is the number of the running attempt, or else of the last
    one. `reason` is that of the last failure. `text` says both in one line.

    Two attributes are not items of the tuple: `value` is the task's newest `report`, or None, and
    `running` says whether a worker pool or another consumer has the job."""

    value: Any = None
    running = False

    @classmethod
    def of(cls, message: Listed, now_ms: int) -> "JobProgress":
        """Describe the job's message."""
        number, wait = (
            message.deliveries,
            readable_duration(
                -((now_ms - message.due_ms) // 1000) * 1000 if message.due_ms > now_ms else 0
            ),
        )
        text = {
            "leased": f"attempt {number} is running",
            "delayed": f"attempt {number + 1} is due in {wait}",
            "behind": "it waits for earlier messages of its group",
            "ready": f"attempt {number + 1} is ready",
        }[message.state]
        last = next(
            (event for event in reversed(message.history) if event.reason in _FAILURES), None
        )
        reason = last.text.decode("utf-8", "replace") or _FAILURES[last.reason] if last else ""
        if message.waiting:
            return cls(number, reason, f"it is waiting, and runs again within {wait}")
        if last is None:
            return cls(
                number,
                "",
                "no worker has taken it; check that its queue has workers, and is not paused"
                if message.state == "ready"
                else text,
            )
        return cls(number, reason, f"attempt {last.deliveries} failed with {reason!r}, and {text}")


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
    """Return an encoded result. Raises RefusedError if it does not fit into the job's key."""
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
    """Return the JSON value of a result: None if it is empty, and its text if it is not JSON."""
    try:
        return json.loads(
            data.decode("utf-8", "surrogatepass"), parse_constant=_refuse, parse_float=parse_float
        )
    except (ValueError, RecursionError):
        return data.decode("utf-8", "surrogateescape") or None


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")
