"""SQS's typed errors. SDKs show nothing of any other refusal, so every error is converted here."""

import html
import json

from raftnet.client.values.statuses import is_too_old
from raftnet.errors import ErrorCode, PinError, RaftnetError, RefusedError
from raftnet.web.api.problems import problem_of
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.commands import Status

CONTENT_TYPE = "application/x-amz-json-1.0"
NEEDS_SECRET = (
    "the cluster has a secret, and this web process cannot check SQS signatures "
    "without it: restart the web process with --secret FILE"
)
# Codes of the older Query protocol, which SDKs still show to programs, if they differ.
_QUERY_CODES = {
    "QueueDoesNotExist": "AWS.SimpleQueueService.NonExistentQueue",
    "QueueNameExists": "QueueAlreadyExists",
    **{
        code: f"AWS.SimpleQueueService.{code}"
        for code in (
            "BatchEntryIdsNotDistinct",
            "BatchRequestTooLong",
            "EmptyBatchRequest",
            "InvalidBatchEntryId",
            "TooManyEntriesInBatchRequest",
            "UnsupportedOperation",
        )
    },
}
_STATUSES = {
    "ResourceNotFoundException": 404,
    "AccessDenied": 403,
    "InvalidClientTokenId": 403,
    "InvalidSecurity": 403,
    "MissingAuthenticationToken": 403,
    "SignatureDoesNotMatch": 403,
    "RequestTimeout": 408,
    "InternalFailure": 500,
    "ServiceUnavailable": 503,
}  # SDKs retry the last three
_OF_HTTP_STATUS = {
    400: "InvalidParameterValue",
    401: "InvalidClientTokenId",
    403: "AccessDenied",
    408: "RequestTimeout",
    409: "OverLimit",
    413: "InvalidParameterValue",
    500: "InternalFailure",
    507: "OverLimit",
}
_SHOWN_MAX = 80


class SqsError(Problem):
    """A refusal with one of SQS's error codes."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(_STATUSES.get(code, 400), text)
        self.code = code
        self.query_code = _QUERY_CODES.get(code, code)

    def response(self) -> Response:
        """Return the error in the JSON protocol."""
        fault = "Sender" if self.status < 500 else "Receiver"
        body = json.dumps({"__type": f"com.amazonaws.sqs#{self.code}", "message": str(self)})
        return Response(
            self.status.value,
            body.encode(),
            {"Content-Type": CONTENT_TYPE, "x-amzn-query-error": f"{self.query_code};{fault}"},
        )


def invalid(text: str) -> SqsError:
    """Return the error for a parameter with a wrong value."""
    return SqsError("InvalidParameterValue", text)


def shown(value: object) -> str:
    """Return the start of a user's value, safe for any terminal."""
    if isinstance(value, list | dict):
        return "a list" if isinstance(value, list) else "an object"
    if isinstance(value, str) and len(value) > _SHOWN_MAX:
        return ascii(value[:_SHOWN_MAX]) + "..."
    return ascii(value) if isinstance(value, str) else json.dumps(value)[:_SHOWN_MAX]


def of_problem(problem: Problem) -> SqsError:
    """Convert a refusal of the HTTP server, the guard or the token check."""
    if isinstance(problem, SqsError):
        return problem
    return SqsError(_OF_HTTP_STATUS.get(problem.status, "ServiceUnavailable"), str(problem))


def of_library(error: RaftnetError, has_token: bool) -> SqsError:
    """Convert an error of the client library."""
    if not has_token and (
        isinstance(error, PinError)
        or (isinstance(error, RefusedError) and error.code == ErrorCode.UNAUTHENTICATED)
    ):
        return SqsError("InvalidSecurity", NEEDS_SECRET)
    if is_too_old(error):
        return SqsError("UnsupportedOperation", str(error))
    if isinstance(error, RefusedError) and error.status == Status.LIMIT:
        return SqsError("OverLimit", str(error))  # the request itself was checked before
    if isinstance(error, RefusedError) and error.code == ErrorCode.MOVED:
        return invalid(str(error))  # a RedrivePolicy names a queue of another shard
    problem = problem_of(error)
    if problem.status == 504:  # without the advice about an Idempotency-Key
        return SqsError("ServiceUnavailable", str(error))
    return of_problem(problem)


def query_response(problem: Problem) -> Response:
    """Return a refusal in XML, for a client that speaks the Query protocol."""
    error = of_problem(problem)
    body = (
        f'<?xml version="1.0"?><ErrorResponse><Error><Type>Sender</Type><Code>'
        f"{error.query_code}</Code><Message>{html.escape(str(error))}</Message></Error>"
        "</ErrorResponse>"
    )
    return Response(error.status.value, body.encode(), {"Content-Type": "text/xml"})
