"""Converts the library's exceptions to HTTP error responses (see Errors in
raftnet/docs/reference/routes.md).

A *Problem* is an error response with a problem+json body. Its keyword arguments (`members`) become
further fields of that body. RETRY is the header Retry-After.
"""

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

_UNAVAILABLE = 503
_UNKNOWN_OUTCOME = 504
# The HTTP status for a request that the cluster refused as a whole, including an operator's.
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
    ErrorCode.DIFFERENT_REQUEST: 422,
}
# The HTTP status for a command that was executed but did nothing. Other statuses are not errors.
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
_BODY_LIMITS = ("message_bytes_max", "request_bytes_max")  # the limits that a body can exceed


def problem_of(error: RaftnetError, has_key: bool = False) -> Problem:
    """Return the Problem for an exception of the library. `has_key` says whether the request has an
    Idempotency-Key."""
    if isinstance(error, StateRefusedError):
        return _state_problem(error)
    if isinstance(error, RefusedError):
        return _refusal_problem(error)
    if isinstance(error, NoAnswerError):
        return _no_answer_problem(error, has_key)
    if isinstance(error, MalformedError):
        return Problem(400, str(error), code=Status.MALFORMED.name)
    return Problem(500, str(error))


def _refusal_problem(error: RefusedError) -> Problem:
    """Return the Problem for a refusal by the cluster.

    If a node refused the whole request, `error.code` has the reason. If the state machine refused
    the command in it, `error.status` has the reason. `error.limit` names any exceeded limit.
    """
    if error.status is None:
        http_status = OF_CODE.get(error.code, 400)
        code = describe_number(ErrorCode, error.code)
    else:
        http_status = OF_STATUS.get(error.status, 400)
        code = describe_number(Status, error.status)
    if error.limit in _BODY_LIMITS:
        http_status = 413
    headers = RETRY if http_status == _UNAVAILABLE else None
    members = {"code": code.upper()}
    if error.limit is not None:
        members["limit"] = error.limit
    return Problem(http_status, str(error), headers, **members)


def _state_problem(error: StateRefusedError) -> Problem:
    """Return the Problem for a command that the current state of a queue or key forbids."""
    # `status` is raftnet's own Status, which OF_STATUS maps to an HTTP status. If a transaction was
    # aborted, use the Status of the step that failed, which is in `error.reason`.
    status = error.reason
    if status is None:
        status = error.status
    assert status is not None, "the library gives each of these one"
    members: dict[str, Any] = {"code": describe_number(Status, status).upper()}
    for name in ("position", "limit", "version"):
        if getattr(error, name) is not None:
            members[name] = getattr(error, name)
    if error.position is not None:  # the index of the failed step, so this was a transaction
        return Problem(OF_STATUS[Status.ABORTED], str(error), **members)
    if status == Status.CONFLICT:  # the condition of If-Match or If-None-Match has failed
        return Problem(412, str(error), {"ETag": f'"{error.version}"'}, **members)
    return Problem(OF_STATUS.get(status, 409), str(error), **members)


def _no_answer_problem(error: NoAnswerError, has_key: bool) -> Problem:
    """Return 503 if the request was certainly not executed, and 504 if its outcome is unknown.
    `has_key` says whether the request has an Idempotency-Key."""
    if error.known:  # the outcome is known: the request was not executed
        text = str(error)
        if "retry later" not in text:
            text += "; retry later"
        return Problem(_UNAVAILABLE, text, RETRY)
    if has_key:
        advice = "retry with the same Idempotency-Key, and the request will not be executed twice"
    else:
        advice = (
            "check whether the request took effect before you retry; an Idempotency-Key makes "
            "retries safe"
        )
    return Problem(_UNKNOWN_OUTCOME, f"{error}; {advice}", outcome="unknown")
