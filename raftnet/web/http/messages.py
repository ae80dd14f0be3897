"""The types that request handlers use: Request, Response, Problem and Work.

A *Problem* is an error response that is raised. A request's *head* is its request line and headers.
A *Work* says how to handle one request, and is chosen from the head before the body is read.
"""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import NamedTuple

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
BYTES = "application/octet-stream"
_PROBLEM = "application/problem+json"
_CHARSET = re.compile(r';\s*charset="?([^\s;"]+)', re.IGNORECASE)  # in a Content-Type


class Request(NamedTuple):
    """An HTTP request.

    The path and the query are not decoded, but bytes outside ASCII are written as %XX. Header names
    are in lower case. Header values are Latin-1, and those of a repeated header are joined by ", ".
    """

    method: str
    path: str
    query: str = ""  # without the question mark
    headers: Mapping[str, str] = {}  # never modified
    body: bytes = b""

    @property
    def charset(self) -> str:
        """The encoding that the Content-Type names, or "" if it names none."""
        named = _CHARSET.search(self.headers.get("content-type", ""))
        return named[1] if named else ""


@dataclass(slots=True)
class Response:
    """An HTTP response. The server adds Content-Length and the headers of the connection.

    A `body` that is an iterator is streamed piece by piece. It raises Problem if it cannot
    continue.

    `told` is a callback that learns whether the response was delivered. It is awaited once, before
    the connection's next request is read. Its argument is True if the whole response has reached
    the client's machine (arrival.py), and False in every other case, also if the request was
    cancelled.
    """

    status: int = 200
    body: bytes | AsyncIterator[bytes] = b""
    headers: dict[str, str] = field(default_factory=dict)
    told: Callable[[bool], Awaitable[None]] | None = None


class Problem(Exception):
    """An error response in the form problem+json (RFC 9457). `detail` is one line that says what to
    do next, and `more` has further members of the JSON object."""

    def __init__(
        self, status: int, detail: str, headers: dict[str, str] | None = None, **more: object
    ) -> None:
        super().__init__(detail)
        self.status = HTTPStatus(status)
        self.headers = headers or {}
        self.more = more

    def response(self) -> Response:
        """Return the problem as a problem+json response."""
        members = {
            "type": "about:blank",
            "title": self.status.phrase,
            "status": self.status.value,
            "detail": str(self),
        } | self.more
        return Response(self.status, json_line(members), {"Content-Type": _PROBLEM} | self.headers)


Explain = Callable[[Problem], Response]


class Work(NamedTuple):
    """How to handle a request. The application decides that from the request's head alone, before
    the body is read, or raises Problem. `answer` is the handler."""

    answer: Callable[[Request], Awaitable[Response]]
    body_bytes_max: int = 0
    ends_with_client: bool = False  # `answer` is cancelled once the client closes its side
    headers: Mapping[str, str] = {}  # added to any answer, also to the server's own errors
    explain: Explain = Problem.response  # makes the answer to any Problem, also the server's own
    refusal: Problem | None = None  # the request is refused, and its body does not matter


Begin = Callable[[Request], Work | asyncio.Future[Work]]


def refusing(
    problem: Problem, headers: Mapping[str, str], explain: Explain = Problem.response
) -> Work:
    """Return a Work that refuses a request: its handler only answers with `problem`.

    `explain` converts the problem to a response, and `headers` are added to that.
    """

    async def answer(_: Request) -> Response:
        return explain(problem)

    return Work(answer, headers=headers, explain=explain, refusal=problem)


def json_line(value: object) -> bytes:
    """Encode a value as JSON in UTF-8, with a final line feed for terminals. If the value has text
    that UTF-8 cannot encode, everything outside ASCII is escaped."""
    text = json.dumps(value, ensure_ascii=False) + "\n"
    try:
        return text.encode()
    except UnicodeEncodeError:
        return (json.dumps(value) + "\n").encode()
