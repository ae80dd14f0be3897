"""What a route is, and finding the one of a request.

Rules: the path is split first and decoded then, once, so that a name may hold any bytes. One table
of routes (table.py) makes the routing, /openapi.json and the manual's table.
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

Schema = Mapping[str, object]           # of JSON, as OpenAPI has it; nobody changes it
IDEMPOTENCY_KEY = "Idempotency-Key"     # of routes that are one command
_PART = re.compile(r"\{(\w+)(\*?)\}")


class Parameter(NamedTuple):
    """Of the query. `read` raises MalformedError or RefusedError; `schema` is what OpenAPI says of
    the text."""

    name: str
    read: Callable[[str], Any]
    text: str                           # what it does, for the manual
    schema: Mapping[str, object] = {"type": "string"}   # nobody changes it
    body_bytes_max: int = 0             # where it is given, the body may have so much


class Answer(NamedTuple):
    """What a status means, the schema of its body by content type, and its headers."""

    text: str
    content: Mapping[str, Schema] = {}  # nobody changes it
    headers: tuple[str, ...] = ()


class Route(NamedTuple):
    """`path`: "/queues/{queue}/take"; a {part} is one part of the path, the last one may be a
    {rest*}, with slashes. Neither is ever empty."""

    method: str
    path: str
    answer: Callable[[Call], Awaitable[Response]]
    text: str                           # what it does, a short line for the manual
    answers: Mapping[int, Answer | str]     # what each status means, without those of all routes
    parameters: tuple[Parameter, ...] = ()
    headers: tuple[str, ...] = ()       # of the request, that change what it does
    body: str = ""                      # what the body is; "": none is wanted
    body_bytes_max: int = WireConfig().message_bytes_max
    ends_with_client: bool = False      # cancelled once the client has closed its side
    body_schema: Schema | None = None   # of a body that is JSON; None: it is any bytes
    takes: bool = False                 # no more than messages, so that it need not see others gone

    @property
    def words(self) -> tuple[str, ...]:
        """The parts of its path."""
        return tuple(self.path.split("/")[1:])


class Found(NamedTuple):
    """The route of a request, and the parts of its path, decoded."""

    route: Route
    names: dict[str, bytes]


class Router:
    """Finds the route of a request."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self.routes = tuple(routes)
        self._patterns: dict[str, list[tuple[re.Pattern[str], Route]]] = {}     # by the first word
        for route in self.routes:
            self._patterns.setdefault(route.words[0], []).append(
                (re.compile(_pattern(route.path)), route))

    def find(self, request: Request) -> Found:
        """Raises Problem: 404 for an unknown path, 405 for a method that the path does not have."""
        wanted = "GET" if request.method == "HEAD" else request.method
        allowed = []
        for route, match in self._matches(request.path):
            if route.method == wanted:
                return Found(route, {name: unquote_to_bytes(part)
                                     for name, part in match.groupdict().items()})
            allowed.append(route.method)
        if not allowed:
            raise Problem(404, f"there is nothing at {_shown(request.path)}"
                          f"{self._nearly(request.path)}: /openapi.json lists all paths")
        methods = ", ".join(sorted({*allowed, *(["HEAD"] if "GET" in allowed else [])}))
        raise Problem(405, f"{_shown(request.method)} does nothing at {_shown(request.path)}, which"
                      f" takes {methods}{self._nearly(request.path, wanted)}", {"Allow": methods})

    def _matches(self, path: str) -> Iterator[tuple[Route, re.Match[str]]]:
        for pattern, route in self._patterns.get(path.split("/", 2)[1] if path[:1] == "/" else "",
                                                 ()):
            match = pattern.fullmatch(path)
            if match is not None:
                yield route, match

    def _nearly(self, path: str, method: str = "") -> str:
        """What was meant, perhaps: a path with a name behind the slash, with or without the slash
        at its end, or with a word that is spelled a little differently."""
        words = path.split("/")[1:] or [path]
        if words[-1] == "" and any(
                len(route.words) == len(words) and route.words[:-1] == tuple(words[:-1])
                and route.words[-1][:1] == "{" and method in ("", route.method)
                for route in self.routes):
            return "; a name is missing behind its last slash"
        if method:
            return ""
        for other in (path.rstrip("/"), f"{path}/"):
            if other != path and any(self._matches(other)):
                return f"; did you mean {_shown(other)}?"
        for route in self.routes:
            wrong = [place for place, its in enumerate(route.words[:len(words)])
                     if its[:1] != "{" and words[place] != its]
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
        parts += [re.escape(path[end:match.start()]), f"(?P<{name}>{'.+' if rest else '[^/]+'})"]
        end = match.end()
    return "(?s:" + "".join(parts) + re.escape(path[end:]) + ")"


def _shown(text: str, most: int = 200) -> str:
    """For an error: in one line, and not too long."""
    text = text.encode("ascii", "backslashreplace").decode()
    return text if len(text) <= most else f"{text[:most]}..."


def read_query(route: Route, query: str) -> dict[str, Any]:
    """The parameters that were given, by name. Raises Problem for a value that does not fit, and,
    unless the request only reads, for a name that the route does not know."""
    given: dict[str, Any] = {}
    if not query:
        return given
    known = {parameter.name: parameter for parameter in route.parameters}
    for pair in filter(None, query.split("&")):
        name, _, value = (
            unquote_to_bytes(part.replace("+", " ")).decode("utf-8", "surrogateescape")
            for part in pair.partition("="))
        if name not in known:
            if route.method == "GET":
                continue
            raise Problem(400, f"there is no parameter {_shown(name)!r} here: it takes "
                          f"{', '.join(known) or 'none'}{did_you_mean(name, known)}")
        if name in given:
            raise Problem(400, f"the parameter {name} is given twice: leave one out")
        try:
            given[name] = known[name].read(value)
        except RaftnetError as error:
            error.args = (f"{name}: {error}",)
            raise problem_of(error) from error
    return given
