"""Defines routes, and finds the route for a request.

The path is split first and then decoded once, so that a name may contain any bytes. The routing,
/openapi.json and the table in the manual all come from one table of routes (table.py).

A *Problem* is an HTTP error response that is raised. A route's `words` are the segments of its
path, such as ("queues", "{queue}", "take").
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
_PLACEHOLDER = re.compile(r"\{(\w+)(\*?)\}")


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
            pattern = re.compile(_path_regex(route.path))
            self._patterns.setdefault(route.words[0], []).append((pattern, route))

    def find(self, request: Request) -> Found:
        """Return the route. Raises Problem: 404 for an unknown path, 405 for a wrong method."""
        method = request.method
        if method == "HEAD":
            method = "GET"
        allowed = []  # the other methods that the path accepts
        for route, match in self._matches(request.path):
            if route.method == method:
                names = {name: unquote_to_bytes(part) for name, part in match.groupdict().items()}
                return Found(route, names)
            allowed.append(route.method)
        if not allowed:
            raise Problem(
                404,
                f"unknown path {_shown(request.path)} (/openapi.json lists all "
                f"paths){self._hint(request.path)}",
            )
        if "GET" in allowed:
            allowed.append("HEAD")
        methods = ", ".join(sorted(set(allowed)))
        raise Problem(
            405,
            f"{_shown(request.method)} is not allowed for {_shown(request.path)}, "
            f"which accepts {methods}{self._hint(request.path, method)}",
            {"Allow": methods},
        )

    def _matches(self, path: str) -> Iterator[tuple[Route, re.Match[str]]]:
        """Yield each route whose pattern matches the path, whatever its method, with the match."""
        first_segment = ""
        if path[:1] == "/":
            first_segment = path.split("/", 2)[1]
        for pattern, route in self._patterns.get(first_segment, ()):
            match = pattern.fullmatch(path)
            if match is not None:
                yield route, match

    def _hint(self, path: str, method: str = "") -> str:
        """Return a hint to append to the error for a path that is nearly right, or else "".

        Three mistakes are detected: a missing name after the last slash, an extra or missing
        trailing slash, and a misspelled segment. For a 405 error, pass the request's `method`. The
        path then exists, so only the first mistake is looked for.
        """
        segments = path.split("/")[1:] or [path]
        if segments[-1] == "":  # the path ends in a slash: would it match with a dummy name, "-"?
            for route, _ in self._matches(f"{path}-"):
                if len(route.words) == len(segments) and method in ("", route.method):
                    missing = "an id" if route.words[-1] == "{id}" else "a name"
                    return f"; {missing} is missing after the last slash"
        if method:
            return ""
        for other_path in (path.rstrip("/"), f"{path}/"):
            if other_path != path and any(self._matches(other_path)):
                return f"; did you mean {_shown(other_path)}?"
        return self._spelling_hint(segments)

    def _spelling_hint(self, segments: list[str]) -> str:
        """Return a hint if a path differs from a route by one misspelled segment, or else ""."""
        for route in self.routes:
            expected = route.words
            if len(segments) != len(expected):
                continue
            wrong_indexes = []
            for index, word in enumerate(expected):
                is_placeholder = word.startswith("{")
                if not is_placeholder and segments[index] != word:
                    wrong_indexes.append(index)
            if len(wrong_indexes) != 1:
                continue
            index = wrong_indexes[0]
            is_similar = did_you_mean(segments[index], [expected[index]]) != ""
            if is_similar:
                corrected = segments.copy()
                corrected[index] = expected[index]
                return f"; did you mean {_shown('/' + '/'.join(corrected))}?"
        return ""


def _path_regex(path: str) -> str:
    """Return the regular expression for a route's path, with a named group for each placeholder.

    {name} matches one segment, and {name*} matches the rest of the path, slashes included.
    """
    parts = []
    end = 0  # of the previous placeholder
    for match in _PLACEHOLDER.finditer(path):
        name, star = match.groups()
        parts.append(re.escape(path[end : match.start()]))
        if star:
            parts.append(f"(?P<{name}>.+)")
        else:
            parts.append(f"(?P<{name}>[^/]+)")
        end = match.end()
    parts.append(re.escape(path[end:]))
    return "(?s:" + "".join(parts) + ")"  # the flag s lets "." match any character


def _shown(text: str, length_max: int = 200) -> str:
    """Escape and shorten a text for an error message."""
    text = text.encode("ascii", "backslashreplace").decode()
    if len(text) <= length_max:
        return text
    return f"{text[:length_max]}..."


def _decode_query_part(text: str) -> str:
    """Decode a name or value of a query. Bytes that are not UTF-8 become surrogates."""
    return unquote_to_bytes(text.replace("+", " ")).decode("utf-8", "surrogateescape")


def read_query(route: Route, query: str) -> dict[str, Any]:
    """Return the parsed query parameters by name. Raises Problem for an invalid value.

    A name that the route does not know also raises Problem. Only a GET route, which changes
    nothing, ignores such a name.
    """
    given: dict[str, Any] = {}
    if not query:
        return given
    parameters = {parameter.name: parameter for parameter in route.parameters}
    for pair in query.split("&"):
        if not pair:
            continue
        encoded_name, _, encoded_value = pair.partition("=")
        name = _decode_query_part(encoded_name)
        value = _decode_query_part(encoded_value)
        if name not in parameters:
            if route.method == "GET":
                continue
            raise Problem(
                400,
                f"unknown parameter {_shown(name)!r}: this route accepts "
                f"{', '.join(parameters) or 'no parameters'}{did_you_mean(name, parameters)}",
            )
        if name in given:
            raise Problem(400, f"the parameter {name} is given twice: remove one")
        try:
            given[name] = parameters[name].read(value)
        except RaftnetError as error:
            error.args = (f"{name}: {error}",)
            raise problem_of(error) from error
    return given
