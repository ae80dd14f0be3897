"""Errors of the library as refusals of HTTP (raftnet/docs/http.md, Errors)."""

from typing import Any

from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
    StateRefusedError,
)
from raftnet.web.http.messages import Problem
from raftnet.web.http.room import RETRY
from raftnet.wire.commands import Status
from raftnet.wire.text.describevalues import describe_number

_UNAVAILABLE, _UNKNOWN_OUTCOME = 503, 504
# Of a request that was refused as a whole. Those of operators' requests are here as well.
OF_CODE: dict[int, int] = {
    ErrorCode.NOT_LEADER: 503,
    ErrorCode.LEADERSHIP_LOST: 504,
    ErrorCode.BUSY: 503,
    ErrorCode.OUT_OF_ORDER: 503,
    ErrorCode.SESSION_EXPIRED: 504,
    ErrorCode.ALREADY_ACKNOWLEDGED: 504,
    ErrorCode.BAD_FRAME: 502,
    ErrorCode.UNKNOWN_KIND: 501,
    ErrorCode.BAD_REQUEST: 400,
    ErrorCode.DISK_FULL: 507,
    ErrorCode.NOT_READY: 503,
    ErrorCode.WRONG_CLUSTER: 502,
    ErrorCode.ADDRESS_TAKEN: 409,
    ErrorCode.CHANGE_UNDER_WAY: 409,
    ErrorCode.TOO_LARGE: 400,
    ErrorCode.SESSION_LIMIT: 503,
    ErrorCode.WRONG_VERSION: 502,
    ErrorCode.GREETING_REQUIRED: 502,
    ErrorCode.OLD_COPY: 502,
    ErrorCode.REMOVED: 502,
    ErrorCode.NOT_A_MEMBER: 404,
    ErrorCode.QUORUM_AT_RISK: 409,
    ErrorCode.NOT_EMPTY: 409,
    ErrorCode.TRANSFER_FAILED: 503,
    ErrorCode.NO_SNAPSHOT: 404,
    ErrorCode.WATCH_GONE: 410,
    ErrorCode.FULL: 409,
    ErrorCode.UNAUTHENTICATED: 401,
    ErrorCode.FORBIDDEN: 403,
    ErrorCode.MOVED: 409,
}
# Of a command that was executed, and did nothing. The others are no errors.
OF_STATUS: dict[int, int] = {
    Status.MALFORMED: 400,
    Status.UNKNOWN: 501,
    Status.LIMIT: 400,
    Status.REPLY_FULL: 400,
    Status.STALE: 410,
    Status.FULL: 409,
    Status.CONFLICT: 409,
    Status.IN_USE: 409,
    Status.ABORTED: 409,
    Status.FORBIDDEN: 403,
    Status.WRONG_STATE: 409,
    Status.MOVED: 409,
}
_BODY_LIMITS = ("message_bytes_max", "request_bytes_max")  # passed by a body that is too large


def problem_of(error: RaftnetError, has_key: bool = False) -> Problem:
    """What the client is told of an error that a call of the library raised. `has_key`: the request
    has an Idempotency-Key."""
    if isinstance(error, StateRefusedError):
        return _of_state(error)
    if isinstance(error, RefusedError):
        if error.limit in _BODY_LIMITS:
            number = 413
        elif error.status is not None:
            number = OF_STATUS.get(error.status, 400)
        else:
            number = OF_CODE.get(error.code, 400)
        code = (
            describe_number(ErrorCode, error.code)
            if error.status is None
            else describe_number(Status, error.status)
        )
        more = {} if error.limit is None else {"limit": error.limit}
        return Problem(
            number, str(error), RETRY if number == _UNAVAILABLE else None, code=code.upper(), **more
        )
    if isinstance(error, NoAnswerError):
        return _of_no_answer(error, has_key)
    if isinstance(error, MalformedError):
        return Problem(400, str(error), code=Status.MALFORMED.name)
    return Problem(500, str(error))


def _of_state(error: StateRefusedError) -> Problem:
    """What the queues or keys hold forbids it."""
    status = error.status if error.reason is None else error.reason
    assert status is not None, "the library gives each of these one"
    more: dict[str, Any] = {"code": describe_number(Status, status).upper()}
    for name in ("position", "limit", "version"):
        if getattr(error, name) is not None:
            more[name] = getattr(error, name)
    if error.position is not None:  # of a list
        return Problem(OF_STATUS[Status.ABORTED], str(error), **more)
    if status == Status.CONFLICT:  # a header's condition
        return Problem(412, str(error), {"ETag": f'"{error.version}"'}, **more)
    return Problem(OF_STATUS.get(status, 409), str(error), **more)


def _of_no_answer(error: NoAnswerError, has_key: bool) -> Problem:
    if error.known:
        advice = "" if "retry later" in str(error) else "; retry later"
        return Problem(_UNAVAILABLE, f"{error}{advice}", RETRY)
    advice = (
        "retry with the same Idempotency-Key, and the request will not be executed twice"
        if has_key
        else "check whether the request took effect before you retry; an Idempotency-Key makes "
        "retries safe"
    )
    return Problem(_UNKNOWN_OUTCOME, f"{error}; {advice}", outcome="unknown")
