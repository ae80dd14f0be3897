"""Defines routes, and finds the route for a request.

The path is split first and then decoded once, so that a name may contain any bytes. The routing,
/openapi.json and the table in the manual all come from one table of routes (table.py).
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple
from urllib.parse import unquote_to_bytes

from raftnet.config import WireConfig
from raftnet.errors import RaftnetError
from raftnet.input.suggestions import did_you_mean
from raftnet.web.api.call import Call
from raftnet.web.api.problems import problem_of
from raftnet.web.http.messages import Problem, Request, Response

Schema = Mapping[str, object]  # a JSON Schema for OpenAPI; never modified
IDEMPOTENCY_KEY = "Idempotency-Key"  # for routes that send a single command
KEY_REUSED = "not executed: the Idempotency-Key was used for a different request"  # status 422
_PART = re.compile(r"\{(\w+)(\*?)\}")


class Parameter(NamedTuple):
    """A query parameter. `read` parses its value and raises MalformedError or RefusedError;
    `schema` describes the value in OpenAPI."""

    name: str
    read: Callable[[str], Any]
    text: str  # description for the manual
    schema: Mapping[str, object] = {"type": "string"}  # never modified
    body_bytes_max: int = 0  # body limit if this parameter is present
    is_required: bool = False  # for OpenAPI; the route's handler checks it


class Answer(NamedTuple):
    """The meaning of a status, the schema of its body by content type, and its headers."""

    text: str
    content: Mapping[str, Schema] = {}  # never modified
    headers: tuple[str, ...] = ()


class Route(NamedTuple):
    """An HTTP route. In a `path` such as "/queues/{queue}/take", {name} matches one segment, and a
    final {name*} matches the rest, slashes included. Neither matches an empty string."""

    method: str
    path: str
    answer: Callable[[Call], Awaitable[Response]]
    text: str  # one-line description for the manual
    answers: Mapping[int, Answer | str]  # by status, except statuses common to all routes
    parameters: tuple[Parameter, ...] = ()
    headers: tuple[str, ...] = ()  # request headers that affect the route
    body: str = ""  # description of the body; "" if it takes none
    body_bytes_max: int = WireConfig().message_bytes_max
    ends_with_client: bool = False  # cancelled once the client has closed its side
    body_schema: Schema | None = None  # for a JSON body; None if it may be any bytes
    takes: bool = False  # only takes messages, so pending acks need not go first

    @property
    def words(self) -> tuple[str, ...]:
        """Return the segments of the path."""
        return tuple(self.path.split("/")[1:])


class Found(NamedTuple):
    """The route of a request, and its decoded path parameters."""

    route: Route
    names: dict[str, bytes]


class Router:
    """A lookup from requests to routes."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self.routes = tuple(routes)
        self._patterns: dict[str, list[tuple[re.Pattern[str], Route]]] = {}  # by first segment
        for route in self.routes:
            self._patterns.setdefault(route.words[0], []).append(
                (re.compile(_pattern(route.path)), route)
            )

    def find(self, request: Request) -> Found:
        """Return the route. Raises Problem: 404 for an unknown path, 405 for a wrong method."""
        wanted = "GET" if request.method == "HEAD" else request.method
        allowed = []
        for route, match in self._matches(request.path):
            if route.method == wanted:
                return Found(
                    route,
                    {name: unquote_to_bytes(part) for name, part in match.groupdict().items()},
                )
            allowed.append(route.method)
        if not allowed:
            raise Problem(
                404,
                f"unknown path {_shown(request.path)} (/openapi.json lists all "
                f"paths){self._nearly(request.path)}",
            )
        methods = ", ".join(sorted({*allowed, *(["HEAD"] if "GET" in allowed else [])}))
        raise Problem(
            405,
            f"{_shown(request.method)} is not allowed for {_shown(request.path)}, "
            f"which accepts {methods}{self._nearly(request.path, wanted)}",
            {"Allow": methods},
        )

    def _matches(self, path: str) -> Iterator[tuple[Route, re.Match[str]]]:
        for pattern, route in self._patterns.get(
            path.split("/", 2)[1] if path[:1] == "/" else "", ()
        ):
            match = pattern.fullmatch(path)
            if match is not None:
                yield route, match

    def _nearly(self, path: str, method: str = "") -> str:
        """Return a hint if the path lacks a name after its last slash, has a trailing slash too
        many or too few, or has a misspelled word."""
        words = path.split("/")[1:] or [path]
        for route, _ in self._matches(f"{path}-") if words[-1] == "" else ():
            if len(route.words) == len(words) and method in ("", route.method):
                what = "an id" if route.words[-1] == "{id}" else "a name"
                return f"; {what} is missing after the last slash"
        if method:
            return ""
        for other in (path.rstrip("/"), f"{path}/"):
            if other != path and any(self._matches(other)):
                return f"; did you mean {_shown(other)}?"
        for route in self.routes:
            wrong = [
                place
                for place, its in enumerate(route.words[: len(words)])
                if its[:1] != "{" and words[place] != its
            ]
            if len(words) == len(route.words) and len(wrong) == 1:
                place = wrong[0]
                if did_you_mean(words[place], [route.words[place]]):
                    words[place] = route.words[place]
                    return f"; did you mean {_shown('/' + '/'.join(words))}?"
        return ""


def _pattern(path: str) -> str:
    parts, end = [], 0
    for match in _PART.finditer(path):
        name, rest = match.groups()
        parts += [re.escape(path[end : match.start()]), f"(?P<{name}>{'.+' if rest else '[^/]+'})"]
        end = match.end()
    return "(?s:" + "".join(parts) + re.escape(path[end:]) + ")"


def _shown(text: str, most: int = 200) -> str:
    """Escape and shorten a text for an error message."""
    text = text.encode("ascii", "backslashreplace").decode()
    return text if len(text) <= most else f"{text[:most]}..."


def read_query(route: Route, query: str) -> dict[str, Any]:
    """Parse the query parameters. Raises Problem for an invalid value and, except in a GET or HEAD
    request, for a name that the route does not know."""
    given: dict[str, Any] = {}
    if not query:
        return given
    known = {parameter.name: parameter for parameter in route.parameters}
    for pair in filter(None, query.split("&")):
        name, _, value = (
            unquote_to_bytes(part.replace("+", " ")).decode("utf-8", "surrogateescape")
            for part in pair.partition("=")
        )
        if name not in known:
            if route.method == "GET":
                continue
            raise Problem(
                400,
                f"unknown parameter {_shown(name)!r}: this route accepts "
                f"{', '.join(known) or 'no parameters'}{did_you_mean(name, known)}",
            )
        if name in given:
            raise Problem(400, f"the parameter {name} is given twice: remove one")
        try:
            given[name] = known[name].read(value)
        except RaftnetError as error:
            error.args = (f"{name}: {error}",)
            raise problem_of(error) from error
    return given
