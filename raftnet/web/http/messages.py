"""A request, a response, and a refusal, as whoever answers requests sees them."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import NamedTuple

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
BYTES = "application/octet-stream"
_PROBLEM = "application/problem+json"


class Request(NamedTuple):
    """Path and query are as they came, nothing decoded; only bytes that are no ASCII are written as
    %XX. Names of headers are in lower case; their values are Latin-1, with ", " between those of
    one that came several times."""

    method: str
    path: str
    query: str = ""  # without the question mark
    headers: Mapping[str, str] = {}  # nobody changes it
    body: bytes = b""


@dataclass(slots=True)
class Response:
    """A `body` that comes in pieces is sent as they come, and raises Problem where it can't go on.
    Headers that belong to the connection, and Content-Length, are the server's.

    `told`: awaited once, before the next request of the connection is read: True if the whole
    answer has reached the client's machine (arrival.py), False in every other case, also if the
    request was cancelled.
    """

    status: int = 200
    body: bytes | AsyncIterator[bytes] = b""
    headers: dict[str, str] = field(default_factory=dict)
    told: Callable[[bool], Awaitable[None]] | None = None


class Problem(Exception):
    """A refusal: `detail` is one line that says what to do next. It becomes problem+json
    (RFC 9457), with `more` as further members."""

    def __init__(
        self, status: int, detail: str, headers: dict[str, str] | None = None, **more: object
    ) -> None:
        super().__init__(detail)
        self.status = HTTPStatus(status)
        self.headers = headers or {}
        self.more = more

    def response(self) -> Response:
        """What the client gets."""
        members = {
            "type": "about:blank",
            "title": self.status.phrase,
            "status": self.status.value,
            "detail": str(self),
        } | self.more
        return Response(self.status, json_line(members), {"Content-Type": _PROBLEM} | self.headers)


Explain = Callable[[Problem], Response]


class Work(NamedTuple):
    """How a request is to be handled, known from its head alone: whoever serves gives it before the
    body is read, or raises Problem."""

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
    """Return the Work of a request that is refused because of its head."""

    async def answer(_: Request) -> Response:
        return explain(problem)

    return Work(answer, headers=headers, explain=explain, refusal=problem)


def json_line(value: object) -> bytes:
    """A document, with the line feed that a terminal wants. Text that is no UTF-8 is escaped."""
    text = json.dumps(value, ensure_ascii=False) + "\n"
    try:
        return text.encode()
    except UnicodeEncodeError:
        return (json.dumps(value) + "\n").encode()
